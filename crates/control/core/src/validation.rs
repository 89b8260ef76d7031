//! Checks of values that both rules and request bodies need.

use flynn_store::{Result, invalid};
use flynn_types::controller::Strategy;

/// Names of all strategies.
pub const STRATEGIES: [&str; 6] = {
    let mut names = [""; 6];
    let mut position = 0;
    while position < names.len() {
        names[position] = match Strategy::ALL[position] {
            Strategy::AllAtOnce => "all-at-once",
            Strategy::OneByOne => "one-by-one",
            Strategy::OneDownOneUp => "one-down-one-up",
            Strategy::InBatches => "in-batches",
            Strategy::Sirenia => "sirenia",
            Strategy::DiscoverdMeta => "discoverd-meta",
        };
        position += 1;
    }
    names
};

/// Fails unless `value` is allowed, with the message that existing clients know.
pub fn one_of(field: &str, value: &str, allowed: &[&str]) -> Result<()> {
    if allowed.contains(&value) {
        return Ok(());
    }
    let allowed = allowed.join(" ");
    Err(invalid(field, format!("Enum error. The data must be equal to one of these values [{allowed}].")))
}
