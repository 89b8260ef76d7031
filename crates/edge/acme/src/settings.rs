//! How certificates are ordered.

use std::time::Duration;

use rustls_pki_types::CertificateDer;

use crate::challenge::ChallengeKind;

/// The directory of Let's Encrypt.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// The certificate authority and how to order from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// URL of the authority's directory (RFC 8555 section 7.1.1).
    pub directory: String,
    /// The account's contact address.
    pub email: Option<String>,
    /// Root certificates to trust for the ACME server; `None` uses the system's.
    pub roots: Option<Vec<CertificateDer<'static>>>,
    /// Challenges that the routers can serve, the preferred one first.
    pub challenges: Vec<ChallengeKind>,
    pub timing: Timing,
}

/// Retry delays, timeouts and concurrency of orders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Delay after the first failure. It doubles with each further one.
    pub min_retry_delay: Duration,
    pub max_retry_delay: Duration,
    /// Longest wait that a server may ask for by `Retry-After`.
    pub max_retry_after: Duration,
    /// A certificate is renewed this long before it expires, or when a third of its lifetime is left, whichever is
    /// later.
    pub renew_before: Duration,
    /// How long one order may take.
    pub order_timeout: Duration,
    /// Maximum number of concurrent orders.
    pub max_concurrent_orders: usize,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            min_retry_delay: Duration::from_secs(5 * 60),
            max_retry_delay: Duration::from_secs(24 * 3600),
            // Let's Encrypt's rate limits span a week.
            max_retry_after: Duration::from_secs(7 * 24 * 3600),
            renew_before: Duration::from_secs(30 * 24 * 3600),
            order_timeout: Duration::from_secs(5 * 60),
            max_concurrent_orders: 4,
        }
    }
}
