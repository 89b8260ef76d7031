//! Slows down the guessing of passwords and codes.
//!
//! Each attempt counts as a failure before it is checked, so parallel requests gain nothing. After some free attempts, the
//! pause doubles with each failure. A stranger cannot lock anybody out: an address that has not failed always gets an attempt,
//! and a browser in which the person has logged in before counts only its own failures.
//!
//! Behind a load balancer that hides their addresses, all strangers look alike. Their failures then count against the
//! account alone, so they pause only the new browsers of the account that they guess at.

use std::net::{IpAddr, Ipv6Addr};

use flynn_core::audit;
use flynn_store::Result;
use flynn_types::error::{ApiError, ErrorCode};
use sqlx::PgConnection;
use tokio::sync::Semaphore;

const FREE_ATTEMPTS: i32 = 5;
/// Across all accounts. An office shares one address.
const FREE_ATTEMPTS_OF_ADDRESS: i32 = 30;
/// After this many failures from anywhere, each address has a single free attempt at the account.
const FAILURES_OF_ATTACKED_ACCOUNT: i32 = 20;
const MAX_PAUSE_SECONDS: i32 = 900;

/// No limit of an address holds back the strangers behind a load balancer. Their passwords are checked one at a time, so that
/// a flood leaves room for the known browsers.
pub(super) static BEHIND_BALANCER: Semaphore = Semaphore::const_new(1);

/// An attempt that counts as failed until it has succeeded.
pub(super) struct Attempt {
    /// Success resets this counter.
    own: String,
    /// Success takes only this attempt off these, or an attacker could reset them with an account of their own.
    shared: Vec<String>,
}

impl Attempt {
    /// For a caller who has already proved something, such as the password before a code.
    pub(super) async fn of_subject(sql: &mut PgConnection, subject: String) -> Result<Self> {
        count(sql, &subject, FREE_ATTEMPTS).await?;
        Ok(Self { own: subject, shared: Vec::new() })
    }

    pub(super) async fn of_stranger(sql: &mut PgConnection, email: &str) -> Result<Self> {
        let network = network(&audit::with(|draft| draft.entry.address.clone()));
        let (address, account) = (format!("address {network}"), format!("account {email}"));
        let own = format!("{account} {address}");

        count(sql, &address, FREE_ATTEMPTS_OF_ADDRESS).await?;
        let is_attacked = count(sql, &account, i32::MAX).await? > FAILURES_OF_ATTACKED_ACCOUNT;
        count(sql, &own, if is_attacked { 1 } else { FREE_ATTEMPTS }).await?;
        Ok(Self { own, shared: vec![address, account] })
    }

    pub(super) async fn behind_balancer(sql: &mut PgConnection, email: &str) -> Result<Self> {
        // A load balancer may have many addresses, which must not multiply the free attempts.
        Self::of_subject(sql, format!("account {email} behind a load balancer")).await
    }

    pub(super) async fn succeed(self, sql: &mut PgConnection) -> Result<()> {
        let update = "UPDATE login_failures SET count = CASE WHEN subject = $1 THEN 0 ELSE count - 1 END
                      WHERE subject = $1 OR subject = ANY($2)";
        sqlx::query(update).bind(self.own).bind(self.shared).execute(sql).await?;
        Ok(())
    }
}

/// One machine has a whole /64 of IPv6 addresses.
pub(super) fn network(address: &str) -> String {
    match address.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(IpAddr::V6(address)) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).to_string(),
        _ => address.to_owned(),
    }
}

/// Returns the number of failures with this one, or fails if the pause after the last one is not over.
async fn count(sql: &mut PgConnection, subject: &str, free_attempts: i32) -> Result<i32> {
    let upsert = sqlx::query_scalar(
        "INSERT INTO login_failures AS f VALUES ($1, 1, now()) ON CONFLICT (subject) DO UPDATE
         SET count = CASE WHEN f.last_at < now() - interval '4 hours' THEN 1 ELSE f.count + 1 END, last_at = now()
         WHERE f.count < $2 OR f.last_at + least(15 << least(greatest(f.count, $2) - $2, 10), $3) * interval '1 second' <= now()
         RETURNING count",
    );
    let counted = upsert.bind(subject).bind(free_attempts).bind(MAX_PAUSE_SECONDS).fetch_optional(sql).await?;
    Ok(counted.ok_or_else(|| {
        ApiError::new(ErrorCode::RateLimited, "too many attempts have failed: try again in a few minutes")
    })?)
}
