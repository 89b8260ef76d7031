//! The TLS handshake: selects the certificate by SNI, and sends an alert for names without a route.

use std::fmt;
use std::io;
use std::sync::Arc;

use flynn_acme::challenge::ALPN;
use flynn_types::discoverd::CONTROLLER_SERVICE;
use rustls::client::verify_server_name;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ProducesTickets, ResolvesServerCert, WantsServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ConfigBuilder, NamedGroup, ServerConfig};
use tokio::io::AsyncWriteExt as _;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::proxy_protocol_stream::PeekableStream;
use crate::shared_state::Shared;
use crate::table::host_name;

/// Unencrypted fatal alerts (RFC 8446 section 6).
const PROTOCOL_VERSION: &[u8] = &[0x15, 0x03, 0x03, 0x00, 0x02, 0x02, 70];
const UNRECOGNIZED_NAME: &[u8] = &[0x15, 0x03, 0x03, 0x00, 0x02, 0x02, 112];
/// Bytes of a ClientHello up to the end of its version.
const HELLO_VERSION_END: usize = 11;

/// The TLS side of one port.
#[derive(Clone)]
pub(crate) struct Acceptor {
    certificates: Arc<Certificates>,
    config: Arc<ServerConfig>,
    /// rustls prefers P-384 to X25519 and P-256, whatever the client prefers. That exchange is several times slower, and costs a
    /// round trip if the client has sent no key for it. So only the clients that prefer P-384 get a configuration with it.
    config_with_p384: Arc<ServerConfig>,
}

impl Acceptor {
    /// `tickets` are those of the whole router: a client resumes its session on any port and worker.
    pub(crate) fn new(shared: Arc<Shared>, port_key: u16, tickets: Arc<dyn ProducesTickets>) -> Self {
        let certificates = Arc::new(Certificates { shared, port_key });
        let config_with_p384 = site_config(default_provider(), &certificates, &tickets);

        let mut without_p384 = default_provider();
        without_p384.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
        let config = site_config(without_p384, &certificates, &tickets);
        Self { certificates, config, config_with_p384 }
    }

    /// Chooses by the first of the client's key exchange groups that the router knows.
    fn config_for(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let known = &self.config_with_p384.crypto_provider().kx_groups;
        let offered = hello.named_groups().unwrap_or_default();
        let preferred = offered.iter().find(|name| known.iter().any(|group| group.name() == **name));

        match preferred {
            Some(NamedGroup::secp384r1) => Arc::clone(&self.config_with_p384),
            _ => Arc::clone(&self.config),
        }
    }
}

fn site_config(
    provider: CryptoProvider,
    certificates: &Arc<Certificates>,
    tickets: &Arc<dyn ProducesTickets>,
) -> Arc<ServerConfig> {
    let mut config = builder(provider).with_cert_resolver(Arc::clone(certificates) as _);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    config.ticketer = Arc::clone(tickets);
    Arc::new(config)
}

/// Performs the handshake. Clients that ask for an unknown name or an old TLS version get a specific alert.
pub(crate) async fn handshake(
    acceptor: &Acceptor,
    mut stream: PeekableStream,
) -> io::Result<TlsStream<PeekableStream>> {
    // rustls would instead complain about a missing extension, which such clients never send.
    if is_before_tls12(stream.peek(HELLO_VERSION_END).await?) {
        return refuse(&mut stream, PROTOCOL_VERSION, "the client knows only versions before TLS 1.2").await;
    }
    let mut start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
    if let Some(certificate) = acceptor.certificates.challenge(&start.client_hello()) {
        start.into_stream(Arc::new(challenge_config(certificate))).await?.shutdown().await?;
        return Err(io::Error::other("a challenge was answered"));
    }
    if acceptor.certificates.choose(start.client_hello().server_name()).is_none() {
        let reason = "no certificate for the name that the client asks for";
        return refuse(&mut start.io, UNRECOGNIZED_NAME, reason).await;
    }
    let config = acceptor.config_for(&start.client_hello());
    start.into_stream(config).await
}

/// Returns the configuration for a TLS-ALPN-01 challenge (RFC 8737 section 3), which closes after the handshake.
fn challenge_config(certificate: Arc<CertifiedKey>) -> ServerConfig {
    let mut config = builder(default_provider()).with_cert_resolver(Arc::new(SingleCertAndKey::from(certificate)));
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.send_tls13_tickets = 0;
    config
}

fn builder(provider: CryptoProvider) -> ConfigBuilder<ServerConfig, WantsServerCert> {
    ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .expect("the provider knows TLS 1.2 and 1.3")
        .with_no_client_auth()
}

/// Sends an alert and fails. Best effort: the connection closes either way.
async fn refuse<T>(stream: &mut PeekableStream, alert: &[u8], reason: &str) -> io::Result<T> {
    let _ = stream.write_all(alert).await;
    let _ = stream.shutdown().await;
    Err(io::Error::other(reason))
}

/// Whether a connection begins with the ClientHello of a version that is too old. Newer ones all say 1.2 here.
fn is_before_tls12(first: &[u8]) -> bool {
    matches!(first, [0x16, 3, _, _, _, 1, _, _, _, 3, minor] if *minor < 3)
}

/// Finds certificates in the current routes.
struct Certificates {
    shared: Arc<Shared>,
    port_key: u16,
}

impl Certificates {
    /// Returns the certificate of a pending TLS-ALPN-01 challenge, if the client asks for one.
    fn challenge(&self, hello: &ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // A certificate authority offers this protocol and no other.
        if !hello.alpn()?.eq([ALPN]) {
            return None;
        }
        let snapshot = self.shared.snapshot.load();
        snapshot.challenges.certificate(&host_name(hello.server_name()?)).cloned()
    }

    /// The certificate of the `/` route of the name's domain, or the default one where that has none.
    fn choose(&self, name: Option<&str>) -> Option<Arc<CertifiedKey>> {
        let default = || self.shared.settings.default_certificate.as_ref().map(|default| Arc::clone(&default.0));
        let snapshot = self.shared.snapshot.load();
        let Some(name) = name else {
            // Clients send no name for an address, and behind NAT the connection does not show which one they mean.
            let address = snapshot.dashboard_addresses.values().next_back();
            let route = address.and_then(|address| snapshot.table.domain(self.port_key, &host_name(address)));
            return route.and_then(|route| route.certificate.clone()).or_else(default);
        };
        let name = host_name(name);
        let route = snapshot.table.domain(self.port_key, &name)?;
        route.certificate.clone().or_else(|| {
            let default = default()?;
            Some(self.of_former_domain(&name, &default).unwrap_or(default))
        })
    }

    /// The default certificate follows the cluster to a new domain. The API's route in the former domain keeps the one for its names.
    fn of_former_domain(&self, name: &str, default: &CertifiedKey) -> Option<Arc<CertifiedKey>> {
        let (_, domain) = name.split_once('.')?;
        let snapshot = self.shared.snapshot.load();
        let api = snapshot.table.domain(self.port_key, &format!("controller.{domain}"))?;

        let former = api.certificate.as_ref().filter(|_| *api.service.name == *CONTROLLER_SERVICE)?;
        (former.cert != default.cert && is_valid_for(former, name) && !is_valid_for(default, name))
            .then(|| Arc::clone(former))
    }
}

fn is_valid_for(certificate: &CertifiedKey, name: &str) -> bool {
    let parsed = certificate.cert.first().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
    parsed.zip(ServerName::try_from(name).ok()).is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok())
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(hello.server_name())
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").field("port_key", &self.port_key).finish_non_exhaustive()
    }
}
