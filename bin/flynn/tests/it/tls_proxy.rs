//! TLS termination for plain test servers.

use std::sync::Arc;

use base64::Engine as _;
use rustls::ServerConfig;
use rustls_pki_types::PrivateKeyDer;
use sha2::{Digest as _, Sha256};
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;

use crate::rig::listen;

/// A TLS proxy with a self-signed certificate.
pub(crate) struct TlsProxy {
    pub(crate) port: u16,
    pub(crate) pin: String,
    /// The certificate, which is its own authority, in PEM.
    pub(crate) certificate: String,
    _serving: AbortOnDropHandle<()>,
}

impl TlsProxy {
    /// Starts a proxy for the server at `url`, with a certificate for `name`.
    pub(crate) async fn start(url: &str, name: &str) -> Self {
        let generated = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(generated.signing_key.serialize_der().into());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let config = config.with_no_client_auth().with_single_cert(vec![generated.cert.der().clone()], key).unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let (listener, _) = listen().await;
        let port = listener.local_addr().unwrap().port();
        let server = url.trim_start_matches("http://").to_owned();
        let serving = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let acceptor = acceptor.clone();
                let server = server.clone();
                tokio::spawn(async move {
                    let Ok(mut stream) = acceptor.accept(stream).await else { return };
                    let mut backend = TcpStream::connect(server).await.unwrap();
                    let _ = copy_bidirectional(&mut stream, &mut backend).await;
                });
            }
        });
        let pin = base64::prelude::BASE64_STANDARD.encode(Sha256::digest(generated.cert.der()));
        Self { port, pin, certificate: generated.cert.pem(), _serving: AbortOnDropHandle::new(serving) }
    }
}
