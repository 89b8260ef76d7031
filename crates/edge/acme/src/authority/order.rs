//! Places an order, or resumes one from any step.
//!
//! State is stored before each step that depends on it: the key before finalization, the order's URL before validation,
//! and the challenge before it is reported as ready.

use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use instant_acme::{
    AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType, Error, Identifier, NewOrder, Order,
    OrderStatus, Problem, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256};
use tracing::debug;

use super::account::account;
use super::{OrderError, Transport, dns};
use crate::chain;
use crate::challenge::{Challenge, ChallengeKind};
use crate::domain::Domain;
use crate::record::{CertificateRecord, IssuedCertificate, KeyPem, OpenOrder};
use crate::settings::Settings;
use crate::store::Lease;

/// The dependencies of an order.
pub(crate) struct Context<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) lease: &'a Arc<dyn Lease>,
    /// How long a challenge takes to reach all routers.
    pub(crate) propagation: Duration,
    /// Held while the account is read or created.
    pub(crate) accounts: &'a tokio::sync::Mutex<()>,
}

impl Context<'_> {
    fn failed(&self, what: &'static str) -> impl FnOnce(Error) -> OrderError {
        let directory = self.settings.directory.clone();
        move |err| OrderError::at(what, &directory, err)
    }

    /// Returns the back-off and timeout for polling an order.
    fn polling(&self) -> RetryPolicy {
        let first = Duration::from_millis(250);
        RetryPolicy::new().initial_delay(first).backoff(1.5).timeout(self.settings.timing.order_timeout)
    }
}

/// Places an order and stores it in the record.
pub(crate) async fn place(
    context: &Context<'_>,
    transport: &Transport,
    managed: &mut CertificateRecord,
    kind: ChallengeKind,
) -> Result<OpenOrder, OrderError> {
    let account = account(context, transport).await?;
    let identifiers = [Identifier::Dns(managed.domain.to_string())];
    let order = || NewOrder::new(&identifiers);
    let placed = match replaced(managed, context.settings) {
        // Orders that name the certificate they replace are exempt from rate limits.
        Some(certificate) => match account.new_order(&order().replaces(certificate)).await {
            Err(err) if is_about_replacing(&err) => {
                debug!(domain = %managed.domain, %err, "the order does not say which certificate it replaces");
                account.new_order(&order()).await
            }
            placed => placed,
        },
        None => account.new_order(&order()).await,
    };
    let placed = placed.map_err(context.failed("place an order"))?;
    let (url, _state) = placed.into_parts();
    let key = KeyPem::new(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?.serialize_pem());
    let order = OpenOrder { directory: context.settings.directory.clone(), url, key, challenge: kind };
    managed.order = Some(order.clone());
    managed.updated_at = Utc::now();
    context.lease.put(managed).await?;
    Ok(order)
}

/// Identifies the certificate being replaced, if the same certificate authority issued it.
fn replaced(managed: &CertificateRecord, settings: &Settings) -> Option<CertificateIdentifier<'static>> {
    let issued = managed.issued.as_ref().filter(|issued| issued.directory == settings.directory)?;
    chain::identifier(&issued.chain)
}

/// Whether the order might succeed without `replaces`: the server does not know the field or the certificate, or
/// another order has replaced it (RFC 9773 section 5).
fn is_about_replacing(err: &Error) -> bool {
    match err {
        Error::Unsupported(_) => true,
        Error::Api(problem) => {
            let kind = problem.r#type.as_deref().unwrap_or_default();
            ["alreadyReplaced", "malformed", "unauthorized"].iter().any(|name| kind.ends_with(name))
        }
        Error::Other(err) => !err.is::<flynn_http::ClientError>(),
        _ => false,
    }
}

/// Validates and finalizes an order, and downloads its certificate.
pub(crate) async fn finish(
    context: &Context<'_>,
    transport: &Transport,
    domain: &Domain,
    open: &OpenOrder,
) -> Result<IssuedCertificate, OrderError> {
    let account = account(context, transport).await?;
    let mut order = account.order(open.url.clone()).await.map_err(context.failed("find the order"))?;
    let mut kind = open.challenge;
    if order.state().status == OrderStatus::Pending {
        let mut dns_values = Vec::new();
        let validated = validate(context, &mut order, domain, kind, &mut dns_values).await;

        // The authority may still be looking for the record of an order that will be resumed.
        if !validated.as_ref().is_err_and(OrderError::is_resumable) {
            for value in &dns_values {
                dns::withdraw(context.lease, domain, value).await;
            }
        }
        kind = validated?;
    }
    match order.state().status {
        OrderStatus::Ready => {
            let request = request(domain, &open.key)?;
            order.finalize_csr(&request).await.map_err(context.failed("issue the certificate"))?;
        }
        OrderStatus::Processing | OrderStatus::Valid => {}
        OrderStatus::Pending => return Err(OrderError::Slow { what: "the verification" }),
        OrderStatus::Invalid => {
            check_challenges(&mut order, domain, kind).await?;
            return Err(OrderError::Refused { what: "fulfil the order", problem: failure(&mut order) });
        }
    }
    let polled = order.poll_certificate(&context.polling()).await;
    let chain = polled.map_err(context.failed("issue the certificate"))?;
    let validity = chain::check(&chain, &open.key, domain, Utc::now())?;
    Ok(IssuedCertificate {
        chain,
        key: open.key.clone(),
        not_before: validity.not_before,
        not_after: validity.not_after,
        directory: open.directory.clone(),
        challenge: kind,
    })
}

/// Has the authority verify the domain. Returns the kind of challenge that was used, and notes the records that it has published.
async fn validate(
    context: &Context<'_>,
    order: &mut Order,
    domain: &Domain,
    preferred: ChallengeKind,
    dns_values: &mut Vec<String>,
) -> Result<ChallengeKind, OrderError> {
    let responded = respond_to_challenges(context, order, domain, preferred, dns_values).await;
    // A quick authority has failed the challenge by the time it responds, which looks like a refused request.
    if matches!(responded, Err(OrderError::Refused { .. })) && order.refresh().await.is_ok() {
        check_challenges(order, domain, preferred).await?;
    }
    let kind = responded?;

    let polled = order.poll_ready(&context.polling()).await;
    let outcome = check_challenges(order, domain, kind).await;
    let _ = context.lease.remove_challenge(domain).await; // the engine removes what is left
    outcome?;
    polled.map_err(context.failed("verify the domain"))?;
    Ok(kind)
}

/// Responds to the order's pending challenges. Returns the kind of challenge that was used.
async fn respond_to_challenges(
    context: &Context<'_>,
    order: &mut Order,
    domain: &Domain,
    preferred: ChallengeKind,
    dns_values: &mut Vec<String>,
) -> Result<ChallengeKind, OrderError> {
    let mut used = preferred;
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization.map_err(context.failed("get the challenges"))?;
        match authorization.status {
            AuthorizationStatus::Pending => {}
            // The domain was validated recently, or the order's status will show the failure.
            _ => continue,
        }
        let offers = |kind| authorization.challenges.iter().any(|challenge| kind_of(&challenge.r#type) == Some(kind));
        let supported =
            [preferred].into_iter().chain(context.settings.challenges.iter().copied()).find(|kind| offers(*kind));
        let Some(kind) = supported else {
            let offered: Vec<_> =
                authorization.challenges.iter().map(|challenge| format!("{:?}", challenge.r#type)).collect();
            return Err(OrderError::NoChallenge { domain: domain.clone(), offered: offered.join(", ") });
        };
        used = kind;
        let mut challenge = authorization.challenge(type_of(kind)).expect("it was found just now");
        if challenge.status != ChallengeStatus::Pending {
            // Reported as ready before an interruption. Publish the response again, because it may have been removed.
            debug!(%domain, "challenge was announced before");
        }
        if kind == ChallengeKind::Dns01 {
            let value = challenge.key_authorization().dns_value();
            dns_values.push(value.clone());
            dns::publish(context.lease, domain, &value).await?;
        } else {
            let key_authorization = challenge.key_authorization().as_str().to_owned();
            let token = challenge.token.clone();
            let pending = Challenge { domain: domain.clone(), kind, token, key_authorization };
            context.lease.put_challenge(&pending).await?;
        }
        tokio::time::sleep(context.propagation).await;
        if challenge.status == ChallengeStatus::Pending {
            challenge.set_ready().await.map_err(context.failed("begin the verification"))?;
        }
    }
    Ok(used)
}

fn kind_of(kind: &ChallengeType) -> Option<ChallengeKind> {
    match kind {
        ChallengeType::Http01 => Some(ChallengeKind::Http01),
        ChallengeType::TlsAlpn01 => Some(ChallengeKind::TlsAlpn01),
        ChallengeType::Dns01 => Some(ChallengeKind::Dns01),
        _ => None,
    }
}

fn type_of(kind: ChallengeKind) -> ChallengeType {
    match kind {
        ChallengeKind::Http01 => ChallengeType::Http01,
        ChallengeKind::TlsAlpn01 => ChallengeType::TlsAlpn01,
        ChallengeKind::Dns01 => ChallengeType::Dns01,
    }
}

/// Fails with the error of a failed challenge, which the order itself does not contain.
async fn check_challenges(order: &mut Order, domain: &Domain, used: ChallengeKind) -> Result<(), OrderError> {
    if order.state().status != OrderStatus::Invalid {
        return Ok(());
    }
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        if authorization.refresh().await.is_err() {
            continue;
        }
        let failed = authorization.challenges.iter().find_map(|challenge| {
            let problem = challenge.error.clone()?;
            Some((kind_of(&challenge.r#type).unwrap_or(used), problem))
        });
        if let Some((kind, problem)) = failed {
            return Err(OrderError::Unverified { domain: domain.clone(), kind, problem });
        }
    }
    Ok(())
}

/// Returns the order's own error.
fn failure(order: &mut Order) -> Problem {
    let unknown = || Problem {
        r#type: None,
        detail: Some("the authority gives no reason".to_owned()),
        status: None,
        subproblems: Vec::new(),
    };
    order.state().error.clone().unwrap_or_else(unknown)
}

/// Builds the certificate signing request. The domain is a subject alternative name, as browsers require.
fn request(domain: &Domain, key: &KeyPem) -> Result<Vec<u8>, OrderError> {
    let mut params = CertificateParams::new(vec![domain.to_string()])?;
    params.distinguished_name = DistinguishedName::new();
    let key = KeyPair::from_pem(key.expose())?;
    Ok(params.serialize_request(&key)?.der().to_vec())
}
