//! The way to outside servers from a network with a proxy or its own certificate authority.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use http::{Request, Uri, header};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

/// Returns the reason for which an address must not be reached.
type Gate = Arc<dyn Fn(SocketAddr) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Proxies and certificate authorities. The default connects directly and trusts the system's authorities.
#[derive(Clone, Default)]
pub struct Egress {
    proxies: Option<Arc<Matcher>>,
    gate: Option<Gate>,
    pub(super) roots: Vec<CertificateDer<'static>>,
}

/// Omits the proxies, whose URLs may have passwords.
impl std::fmt::Debug for Egress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Egress").field("roots", &self.roots.len()).finish_non_exhaustive()
    }
}

impl Egress {
    /// Uses HTTP proxies, with the values that `http_proxy`, `https_proxy` and `no_proxy` have for curl.
    #[must_use]
    pub fn with_proxies(mut self, http: &str, https: &str, exceptions: &str) -> Self {
        self.proxies = Some(Arc::new(Matcher::builder().http(http).https(https).no(exceptions).build_lossy()));
        self
    }

    /// Trusts these authorities in addition to the system's.
    #[must_use]
    pub fn with_roots(mut self, roots: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        self.roots.extend(roots);
        self
    }

    /// Like [`Self::with_roots`], for the readable certificates of a PEM file.
    #[must_use]
    pub fn with_pem_roots(self, pem: &str) -> Self {
        self.with_roots(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten())
    }

    /// Asks `gate` before each direct connection. It gets the resolved address, so neither DNS nor a redirect leads around it.
    #[must_use]
    pub fn with_gate<F>(mut self, gate: impl Fn(SocketAddr) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        self.gate = Some(Arc::new(move |address| Box::pin(gate(address))));
        self
    }

    /// Returns the addresses that the gate admits.
    ///
    /// # Errors
    /// Fails with the gate's reason if it admits none of them.
    pub async fn admit(&self, addresses: Vec<SocketAddr>) -> Result<Vec<SocketAddr>, String> {
        let Some(gate) = &self.gate else { return Ok(addresses) };
        let (mut admitted, mut refusal) = (Vec::new(), None);
        for address in addresses {
            match gate(address).await {
                Ok(()) => admitted.push(address),
                Err(reason) => refusal = Some(reason),
            }
        }
        refusal.filter(|_| admitted.is_empty()).map_or(Ok(admitted), Err)
    }

    pub(super) fn proxy_for(&self, uri: &Uri) -> Option<Intercept> {
        self.proxies.as_ref()?.intercept(uri)
    }

    /// Adds the proxy's credentials to a request that the proxy reads. Encrypted requests pass through a tunnel instead.
    pub(super) fn authorize<B>(&self, mut request: Request<B>) -> Request<B> {
        if request.uri().scheme_str() == Some("http")
            && let Some(credentials) = self.proxy_for(request.uri()).and_then(|proxy| proxy.basic_auth().cloned())
        {
            request.headers_mut().insert(header::PROXY_AUTHORIZATION, credentials);
        }
        request
    }
}
