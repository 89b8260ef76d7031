//! Fetches layers over HTTP and from files.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use flynn_discoverd_client::Client as Discoverd;
use flynn_http::{Client, ClientError};
use flynn_types::secret::Secret;
use flynn_volume::{FileSource, LayerBody, LayerSource};
use futures_util::TryStreamExt as _;
use http::header::{HeaderMap, HeaderValue, RANGE};
use rand::seq::IndexedRandom as _;
use tokio_util::io::StreamReader;
use url::Url;

/// The DNS suffix of service names.
const DISCOVERD_ZONE: &str = ".discoverd";
/// How long another host may take to say whether it has a layer.
const HOST_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens `http://` and `file://` addresses. Host names of services are resolved through discoverd, since the node's own
/// resolver does not know them.
pub struct LayerFetcher {
    discoverd: Discoverd,
    host_key: Option<Secret>,
}

impl LayerFetcher {
    pub fn new(discoverd: Discoverd) -> Self {
        Self { discoverd, host_key: None }
    }

    /// Sets the key with which it asks other hosts.
    #[must_use]
    pub fn with_host_key(self, host_key: Option<Secret>) -> Self {
        Self { host_key, ..self }
    }

    /// The address with a service's name replaced by one of its instances.
    async fn resolve(&self, url: &str) -> io::Result<String> {
        let invalid = |err| io::Error::new(io::ErrorKind::Unsupported, format!("{url}: {err}"));
        let mut parsed = Url::parse(url).map_err(invalid)?;
        let Some(service) = parsed.host_str().and_then(|host| host.strip_suffix(DISCOVERD_ZONE)) else {
            return Ok(url.to_owned());
        };
        let service = service.to_owned();
        let instances = self
            .discoverd
            .instances(&service)
            .await
            .map_err(|err| io::Error::other(format!("ask discoverd for service {service}: {err}")))?;
        let instance = instances.choose(&mut rand::rng());
        let instance = instance.ok_or_else(|| io::Error::other(format!("service {service} has no instance")))?;
        let address: std::net::SocketAddr = instance.addr.parse().map_err(io::Error::other)?;
        let named_port = parsed.port();
        parsed.set_ip_host(address.ip()).map_err(|()| io::Error::other("address cannot be a host"))?;
        parsed.set_port(named_port.or(Some(address.port()))).map_err(|()| io::Error::other("port cannot be set"))?;
        Ok(parsed.into())
    }
}

#[async_trait]
impl LayerSource for LayerFetcher {
    async fn open(&self, url: &str, offset: u64) -> io::Result<LayerBody> {
        if url.starts_with("file:") {
            return FileSource.open(url, offset).await;
        }
        download(Client::new(""), &self.resolve(url).await?, offset).await
    }

    async fn open_on_other_host(&self, id: &str, offset: u64) -> Option<LayerBody> {
        for host in self.discoverd.instances("flynn-host").await.ok()? {
            let client = Client::new("").with_timeout(HOST_TIMEOUT);
            let client = self.host_key.iter().fold(client, |client, key| client.with_basic_auth(key.expose()));
            if let Ok(body) = download(client, &format!("http://{}/host/layers/{id}.squashfs", host.addr), offset).await
            {
                return Some(body);
            }
        }
        None
    }
}

async fn download(client: Client, url: &str, offset: u64) -> io::Result<LayerBody> {
    let mut headers = HeaderMap::new();
    if offset > 0 {
        headers.insert(RANGE, HeaderValue::from_str(&format!("bytes={offset}-")).map_err(io::Error::other)?);
    }
    let download = client.open(url, &headers).await.map_err(|err| io::Error::new(kind(&err), err))?;
    // Servers without range support respond with 200 and the whole file.
    let offset = if download.status == 206 { offset } else { 0 };
    let len = download.length.map(|rest| rest + offset);
    let reader = StreamReader::new(download.bytes.map_err(io::Error::other));
    Ok(LayerBody { reader: Box::pin(reader), offset, len })
}

/// Maps permanent failures to the error kinds that are not retried.
fn kind(err: &ClientError) -> io::ErrorKind {
    match (err, err.status()) {
        (_, Some(404 | 410)) => io::ErrorKind::NotFound,
        (_, Some(401 | 403)) => io::ErrorKind::PermissionDenied,
        (ClientError::Url(_), _) => io::ErrorKind::Unsupported,
        _ => io::ErrorKind::Other,
    }
}
