//! Pending ACME challenges, indexed for requests and handshakes.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use flynn_acme::challenge::HTTP_PATH;
use flynn_acme::{Challenge, ChallengeKind};
use rustls::sign::CertifiedKey;
use tracing::error;

use super::certificate::unchecked_key_pair;

/// The responses to all pending challenges, by domain.
#[derive(Clone, Debug, Default)]
pub(crate) struct Challenges {
    texts: HashMap<Box<str>, HttpChallenge>,
    certificates: HashMap<Box<str>, Arc<CertifiedKey>>,
}

#[derive(Clone, Debug)]
struct HttpChallenge {
    token: Box<str>,
    body: Bytes,
}

impl Challenges {
    pub(crate) fn new<'a>(pending: impl IntoIterator<Item = &'a Challenge>) -> Self {
        let mut this = Self::default();
        for challenge in pending {
            let domain = challenge.domain.as_str().into();
            match challenge.kind {
                ChallengeKind::Http01 => {
                    let body = Bytes::from(challenge.key_authorization.clone());
                    this.texts.insert(domain, HttpChallenge { token: (*challenge.token).into(), body });
                }
                ChallengeKind::TlsAlpn01 => match challenge_certificate(challenge) {
                    Ok(certificate) => drop(this.certificates.insert(domain, Arc::new(certificate))),
                    Err(reason) => error!(%challenge.domain, reason, "challenge cannot be answered"),
                },
                ChallengeKind::Dns01 => {}
            }
        }
        this
    }

    /// Returns the response body if the request is for a pending HTTP-01 challenge.
    pub(crate) fn text(&self, host: &str, path: &str) -> Option<&Bytes> {
        if self.texts.is_empty() {
            return None;
        }
        let token = path.strip_prefix(HTTP_PATH)?;
        self.texts.get(host).filter(|text| *text.token == *token).map(|text| &text.body)
    }

    /// The certificate for a handshake that is a challenge.
    pub(crate) fn certificate(&self, name: &str) -> Option<&Arc<CertifiedKey>> {
        self.certificates.get(name)
    }
}

fn challenge_certificate(challenge: &Challenge) -> Result<CertifiedKey, String> {
    let (chain, key) = challenge.certificate().map_err(|err| err.to_string())?;
    unchecked_key_pair(&chain, key.expose()).map_err(|err| err.to_string())
}
