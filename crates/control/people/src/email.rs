//! E-mail addresses, which identify people.

use flynn_store::{Result, invalid};

/// Returns the form in which an address is stored. Addresses appear in suggested commands, so they hold no spaces, and
/// nothing that a shell would expand.
pub(crate) fn normalize_email(text: &str) -> Result<String> {
    let email = text.trim().to_lowercase();
    let is_plain = |part: &str| !part.is_empty() && part.chars().all(|c| c.is_alphanumeric() || ".-_+%='".contains(c));
    match email.split_once('@') {
        Some((name, domain)) if is_plain(name) && is_plain(domain) && email.len() <= 254 => Ok(email),
        _ => Err(invalid("email", "must be an address such as name@example.com")),
    }
}
