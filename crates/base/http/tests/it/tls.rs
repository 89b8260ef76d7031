//! HTTPS.

use rustls::ServerConfig;
use rustls_pki_types::PrivateKeyDer;
use sha2::{Digest as _, Sha256};
use tokio_rustls::TlsAcceptor;

use super::*;

#[tokio::test]
async fn servers_are_trusted_by_their_certificates_alone() {
    let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let certificate = generated.cert.der().clone();
    let key = PrivateKeyDer::Pkcs8(generated.signing_key.serialize_der().into());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.clone()], key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            let mut request = [0; 1024];
            // A client that rejects the certificate sends no request.
            if !stream.read(&mut request).await.is_ok_and(|length| length > 0) {
                continue;
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n7").await.unwrap();
        }
    });
    let fetch = async |host: &str, trusts: bool| {
        let base = format!("https://{host}:{port}");
        let client = if trusts { Client::with_roots(&base, [certificate.clone()]) } else { Client::new(&base) };
        client.get_json::<u8>("/").await
    };
    assert_eq!(fetch("localhost", true).await.unwrap(), 7);
    assert!(matches!(fetch("localhost", false).await, Err(ClientError::Connect { .. })), "an unknown authority");
    assert!(matches!(fetch("127.0.0.1", true).await, Err(ClientError::Connect { .. })), "another name");
    // With a pin, name and issuer are ignored, and a different certificate is rejected without a retry.
    let pin = <[u8; 32]>::from(Sha256::digest(&certificate));
    let pinned = async |pin: [u8; 32]| {
        let client = Client::with_pin(&format!("https://any.localhost:{port}"), pin);
        client.with_connect_retry_timeout(Duration::from_secs(25)).get_json::<u8>("/").await
    };
    assert_eq!(pinned(pin).await.unwrap(), 7);
    let begin = std::time::Instant::now();
    let refused = pinned([0; 32]).await.unwrap_err().to_string();
    assert!(refused.ends_with("pinned: the peer leaf certificate did not match the provided pin"), "{refused}");
    assert!(begin.elapsed() < Duration::from_secs(20), "it was tried again");
    assert_eq!(
        flynn_http::certificate_of(&format!("https://any.localhost:{port}")).await.unwrap(),
        certificate.to_vec()
    );
    server.abort();
}
