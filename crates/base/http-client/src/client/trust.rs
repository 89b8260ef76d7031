//! Which servers are trusted.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use sha2::{Digest as _, Sha256};
use tokio_rustls::TlsConnector;

use super::ClientError;
use super::resolver::Resolver;

/// How a server's certificate is verified.
#[derive(Clone, Debug)]
pub(super) enum Trust {
    /// By name, against the system's certificate authorities and these.
    System(Arc<[CertificateDer<'static>]>),
    /// By name, against these certificate authorities.
    Roots(Arc<[CertificateDer<'static>]>),
    /// By its SHA-256 alone.
    Pin([u8; 32]),
}

impl Trust {
    /// Reads the system's authorities from disk unless others are given.
    pub(super) fn configuration(&self) -> Result<Arc<ClientConfig>, rustls::Error> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config =
            ClientConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions()?;
        let mut store = RootCertStore::empty();
        match self {
            Self::Pin(_) => {
                let any = Arc::new(AnyCertificate::of(&provider));
                let config = config.dangerous().with_custom_certificate_verifier(any);
                return Ok(Arc::new(config.with_no_client_auth()));
            }
            Self::Roots(roots) => {
                for root in roots.iter() {
                    store.add(root.clone())?;
                }
            }
            Self::System(roots) => {
                // Unreadable ones are left out: a server that needs them is refused with a clear error.
                let system = rustls_native_certs::load_native_certs().certs;
                store.add_parsable_certificates(system.into_iter().chain(roots.iter().cloned()));
            }
        }
        Ok(Arc::new(config.with_root_certificates(store).with_no_client_auth()))
    }

    /// Verifies the pin. Call it after the handshake and before sending anything.
    pub(super) fn check(&self, connection: &ClientConnection) -> Result<(), TlsRejection> {
        let Self::Pin(pin) = self else { return Ok(()) };
        let leaf = connection.peer_certificates().and_then(|chain| chain.first());
        if leaf.is_some_and(|leaf| Sha256::digest(leaf)[..] == pin[..]) { Ok(()) } else { Err(TlsRejection::Pin) }
    }
}

/// Why a server was rejected during TLS setup. Retrying does not help.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsRejection {
    /// The message matches existing clients.
    #[error("pinned: the peer leaf certificate did not match the provided pin")]
    Pin,
    #[error("{0}")]
    Tls(rustls::Error),
}

impl TlsRejection {
    /// Separates TLS errors from I/O errors of the connection.
    pub(super) fn of_handshake(err: io::Error) -> Box<dyn std::error::Error + Send + Sync> {
        match err.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(inner) => Box::new(Self::Tls(inner.clone())),
            None => Box::new(err),
        }
    }

    /// Whether the error or one of its sources has this type.
    pub(super) fn is_in(err: &(dyn std::error::Error + 'static)) -> bool {
        std::iter::successors(Some(err), |err| err.source()).any(|err| err.is::<Self>())
    }
}

/// Returns a server's certificate in DER without verifying it, so that the user can decide whether to trust it.
///
/// # Errors
/// Fails if the connection or the TLS handshake fails.
pub async fn certificate_of(url: &str) -> Result<Vec<u8>, ClientError> {
    certificate_at(url, None).await
}

/// Like [`certificate_of`]. An address takes the place of DNS.
///
/// # Errors
/// Fails if the connection or the TLS handshake fails.
pub async fn certificate_at(url: &str, address: Option<IpAddr>) -> Result<Vec<u8>, ClientError> {
    let resolver = address.map_or_else(Resolver::default, |address| Resolver::fixed(url, address));
    let invalid = || ClientError::Url(url.to_owned());
    let parsed = url::Url::parse(url).map_err(|_| invalid())?;
    let (host, port) = parsed.host_str().zip(parsed.port_or_known_default()).ok_or_else(invalid)?;
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| invalid())?;
    let handshake = async {
        let to_error = |err: rustls::Error| io::Error::other(err);
        let config = Trust::Pin([0; 32]).configuration().map_err(to_error)?;
        let addresses = resolver.addresses(host.trim_matches(['[', ']']), Some(port), true).await?;
        let stream = super::dial::connect(addresses).await?;
        TlsConnector::from(config).connect(name, stream).await
    };
    let failed = |reason: String| ClientError::Connect { url: url.to_owned(), reason };
    let limit = super::connector::HANDSHAKE_TIMEOUT;
    let handshake = tokio::time::timeout(limit, handshake).await;
    let handshake = handshake.map_err(|_| ClientError::Timeout { url: url.to_owned(), after: limit })?;
    let stream = handshake.map_err(|err| failed(err.to_string()))?;
    let leaf = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    leaf.map(|leaf| leaf.to_vec()).ok_or_else(|| failed("the server has no certificate".to_owned()))
}

/// Accepts any certificate whose key the server holds. Use it if a pin is checked afterwards, or the user has disabled
/// verification.
#[derive(Debug)]
pub struct AnyCertificate(WebPkiSupportedAlgorithms);

impl AnyCertificate {
    /// Uses the signature algorithms of `provider`.
    #[must_use]
    pub fn of(provider: &CryptoProvider) -> Self {
        Self(provider.signature_verification_algorithms)
    }
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
