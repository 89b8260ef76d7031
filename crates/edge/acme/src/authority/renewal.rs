//! Fetches the certificate authority's suggested renewal window (RFC 9773).

use std::time::Duration;

use chrono::DateTime;
use instant_acme::{Error, RenewalInfo};

use super::account::account;
use super::order::Context;
use super::{OrderError, Transport};
use crate::chain;
use crate::record::{IssuedCertificate, RenewalWindow};

/// Bounds on the polling interval that the server suggests (RFC 9773 section 4.3).
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(60);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Returns the renewal window, if the server provides one, and the delay until the next check.
pub(crate) async fn renewal_window(
    context: &Context<'_>,
    transport: &Transport,
    issued: &IssuedCertificate,
) -> Result<(Option<RenewalWindow>, Duration), OrderError> {
    let Some(certificate) = chain::identifier(&issued.chain) else { return Ok((None, MAX_POLL_INTERVAL)) };
    match account(context, transport).await?.renewal_info(&certificate).await {
        Ok((info, delay)) => Ok((window(info), delay.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL))),
        Err(Error::Unsupported(_)) => Ok((None, MAX_POLL_INTERVAL)),
        Err(err) => Err(OrderError::at("get the renewal window", &issued.directory, err)),
    }
}

fn window(info: RenewalInfo) -> Option<RenewalWindow> {
    let RenewalInfo { suggested_window: window, explanation_url: explanation } = info;
    let [start, end] = [window.start, window.end].map(|time| DateTime::from_timestamp(time.unix_timestamp(), 0));
    Some(RenewalWindow { start: start?, end: end?, explanation })
}
