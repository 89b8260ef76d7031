//! Connections, plain or encrypted.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use flynn_tcp::MonitoredStream;
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tower_service::Service;

use super::dial;
use super::egress::Egress;
use super::resolver::Resolver;
use super::trust::{TlsRejection, Trust};

pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone, Debug)]
pub(crate) struct Connector {
    resolver: Resolver,
    trust: Trust,
    pub(super) egress: Egress,
    /// Built lazily, because few clients use TLS.
    tls: Arc<OnceLock<Arc<ClientConfig>>>,
}

impl Connector {
    pub(super) fn new(resolver: Resolver, trust: Trust) -> Self {
        Self { resolver, trust, egress: Egress::default(), tls: Arc::default() }
    }

    pub(super) fn through(self, egress: Egress) -> Self {
        Self { egress, ..self }
    }
}

impl Service<Uri> for Connector {
    type Response = Io;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<Io, Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let resolver = self.resolver.clone();
        let trust = self.trust.clone();
        let tls = Arc::clone(&self.tls);
        let proxy = self.egress.proxy_for(&uri);
        // The operator has chosen the proxy, so no gate stands before it.
        let egress = if proxy.is_some() { Egress::default() } else { self.egress.clone() };
        Box::pin(async move {
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
            let is_https = uri.scheme_str() == Some("https");
            let mut dialer = Dialer(resolver, egress);
            let stream = match &proxy {
                Some(proxy) if proxy.uri().scheme_str() != Some("http") => {
                    return Err(format!("the proxy {} is not supported: only http:// is", proxy.uri()).into());
                }
                Some(proxy) if is_https => {
                    let mut tunnel = Tunnel::new(proxy.uri().clone(), dialer);
                    if let Some(credentials) = proxy.basic_auth() {
                        tunnel = tunnel.with_auth(credentials.clone());
                    }
                    tunnel.call(uri.clone()).await?
                }
                Some(proxy) => dialer.call(proxy.uri().clone()).await?,
                None => dialer.call(uri.clone()).await?,
            };
            let stream = stream.into_inner();
            if !is_https {
                return Ok(Io(TokioIo::new(Either::Left(stream)), proxy.is_some()));
            }
            let name = ServerName::try_from(host.to_owned())?;
            let config = match tls.get() {
                Some(config) => Arc::clone(config),
                None => {
                    let trust = trust.clone();
                    let config = flynn_tasks::blocking(move || trust.configuration()).await??;
                    Arc::clone(tls.get_or_init(|| config))
                }
            };
            let handshake = TlsConnector::from(config).connect(name, stream);
            let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake)
                .await
                .map_err(|_| format!("no TLS handshake within {} s", HANDSHAKE_TIMEOUT.as_secs()))?
                .map_err(TlsRejection::of_handshake)?;
            trust.check(stream.get_ref().1)?;
            Ok(Io(TokioIo::new(Either::Right(Box::new(stream))), false))
        })
    }
}

/// Opens TCP connections.
struct Dialer(Resolver, Egress);

impl Service<Uri> for Dialer {
    type Response = TokioIo<MonitoredStream>;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (resolver, egress) = (self.0.clone(), self.1.clone());
        Box::pin(async move {
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
            let addresses = resolver.addresses(host, uri.port_u16(), uri.scheme_str() == Some("https")).await?;
            Ok(TokioIo::new(dial::connect(egress.admit(addresses).await?).await?))
        })
    }
}

/// A connection, and whether it ends at a proxy.
pub(crate) struct Io(TokioIo<Either<MonitoredStream, Box<TlsStream<MonitoredStream>>>>, bool);

impl Connection for Io {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.1)
    }
}

impl Read for Io {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl Write for Io {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, bufs)
    }
}
