//! Adds and removes a TXT record at the provider of a zone.

use std::time::Duration;

use dns_update::{DnsRecord, DnsRecordType};
use flynn_types::setup::DnsZone;

use crate::providers;

/// For all requests of one change together.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(25);
/// The shortest that every provider of the list accepts. Certificate authorities ask the name servers themselves, so a long one
/// delays nothing.
const TTL_SECONDS: u32 = 3600;

#[derive(Clone, Copy)]
pub(crate) enum Edit {
    Add,
    Remove,
}

/// Changes one value, and keeps the other values of that name: a domain and its wildcard have their challenges at the same name.
///
/// The error is a sentence without the zone's secrets, because the members of a team can read it.
pub(crate) async fn edit(zone: &DnsZone, edit: Edit, name: &str, value: &str) -> Result<(), String> {
    let provider = providers::all().into_iter().find(|provider| provider.name == zone.provider);
    let provider = provider.ok_or_else(|| format!("{} is not a DNS provider of this version", zone.provider))?;
    let values = providers::values(&provider, &zone.env)?;

    let editing = async {
        let updater = providers::connect(&provider.name, &values).await?;
        let (records, origin) = (vec![DnsRecord::TXT(value.to_owned())], zone.name.as_str());
        let edited = match edit {
            Edit::Add => updater.add_to_rrset(name, DnsRecordType::TXT, TTL_SECONDS, records, origin).await,
            Edit::Remove => updater.remove_from_rrset(name, DnsRecordType::TXT, records, origin).await,
        };
        edited.map_err(|err| err.to_string())
    };
    let result = tokio::time::timeout(CHANGE_TIMEOUT, Box::pin(editing)).await;
    let Err(mut reason) = result.unwrap_or_else(|_| Err("it does not answer".to_owned())) else { return Ok(()) };

    for (_, secret) in provider.settings.iter().zip(values).filter(|(setting, _)| setting.is_secret) {
        reason = reason.replace(secret, "(hidden)");
    }
    Err(format!("cannot change {name} with {}: {reason}", provider.name))
}
