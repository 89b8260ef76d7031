//! Chooses the cluster's domain. Without one of its own, a cluster gets a name that a public wildcard DNS service resolves to its address.

use std::net::Ipv4Addr;

use flynn_backup::BackupFile;
use flynn_types::setup::{DEFAULT_WILDCARD_DNS, address_of_domain, domain_of_address};
use serde::{Deserialize, Serialize};

use crate::backup;
use crate::context::EnvLookup;
use crate::error::{Result, failure};
use crate::state::State;

const DOMAIN_VARIABLE: &str = "CLUSTER_DOMAIN";
/// The address at which people reach a cluster without a domain. It is empty for all other clusters.
const ADDRESS_VARIABLE: &str = "CLUSTER_ADDRESS";
const SERVICE_VARIABLE: &str = "WILDCARD_DNS";
/// The key of the choice in the state file.
const PLAN: &str = "cluster-domain";

/// The values that the manifest's templates see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterDomain {
    name: String,
    address: Option<Ipv4Addr>,
}

impl ClusterDomain {
    /// A repeated bootstrap needs no variables, because it finds the choice of the first one.
    pub(crate) fn choose(state: &State, backup: Option<&BackupFile>, var: &EnvLookup, host_ip: &str) -> Result<Self> {
        let var = |name: &str| var(name).filter(|value| !value.is_empty());
        let address = || {
            let text = var(ADDRESS_VARIABLE).unwrap_or_else(|| host_ip.to_owned());
            text.parse::<Ipv4Addr>().map_err(|_| failure(format!("the cluster's address must be IPv4, not {text:?}")))
        };

        // A restored cluster keeps the old domain, which its routes and certificates use. Its dashboard moves to the new address.
        let of_backup = |name| backup.and_then(|backup| backup::controller_env(backup, name));
        if let Some(name) = of_backup("DEFAULT_ROUTE_DOMAIN") {
            let is_trial = of_backup("DASHBOARD_ADDRESS").is_some() && address_of_domain(&name).is_some();
            return Ok(Self { address: is_trial.then(address).transpose()?, name });
        }

        match (var(DOMAIN_VARIABLE), state.planned::<Self>(PLAN)?) {
            (Some(name), Some(planned)) if name != planned.name && planned.address.is_some() => Err(failure(format!(
                "this cluster has begun with the domain {}: finish the bootstrap without {DOMAIN_VARIABLE}, and then type \
                 flynn cluster migrate-domain {name}",
                planned.name
            ))),
            (Some(name), Some(planned)) if name == planned.name => Ok(planned),
            (Some(name), _) => Ok(Self { name, address: None }),
            (None, Some(planned)) => Ok(planned),
            // An earlier release has begun, with a domain that it did not record. The manifest asks for it.
            (None, None) if !state.is_new() => Ok(Self { name: String::new(), address: None }),
            (None, None) => {
                let service = var(SERVICE_VARIABLE).unwrap_or_else(|| DEFAULT_WILDCARD_DNS.to_owned());
                let address = address()?;
                Ok(Self { name: domain_of_address(address, &service.to_ascii_lowercase()), address: Some(address) })
            }
        }
    }

    pub(crate) fn save(&self, state: &mut State) -> Result<()> {
        if self.name.is_empty() { Ok(()) } else { state.save_plan(PLAN, self) }
    }

    /// Returns the value that replaces a variable of the environment.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        match name {
            DOMAIN_VARIABLE => Some(self.name.clone()),
            ADDRESS_VARIABLE => Some(self.address.map(|address| address.to_string()).unwrap_or_default()),
            _ => None,
        }
    }

    /// Returns a paragraph for the operator of a cluster without a domain.
    pub(crate) fn notice(&self) -> Option<String> {
        let (name, address) = (&self.name, self.address?);
        let service = name.split_once('.')?.1;
        if address_of_domain(name) != Some(address) {
            let new = domain_of_address(address, service);
            return Some(format!(
                "\nThe dashboard is now at https://{address}, but the apps' names still lead to the old server.\n\
                 First connect the client with the last command below, and add --force if it knows this cluster already.\n\
                 Then type: flynn cluster migrate-domain {new}"
            ));
        }

        let mut text = format!(
            "\nThe cluster has no domain of its own yet, so apps get names such as shop.{name}. The dashboard can move them to one."
        );
        if address.is_private() {
            text.push_str(&format!(
                "\n{address} is a private address. If people reach this server at another one, such as 203.0.113.7, \
                 type: flynn cluster migrate-domain 203-0-113-7.{service}"
            ));
        }
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::error_chain;

    fn choose(state: &State, vars: &'static [(&str, &str)]) -> Result<ClusterDomain, String> {
        let var = |name: &str| vars.iter().find(|(it, _)| *it == name).map(|(_, value)| (*value).to_owned());
        ClusterDomain::choose(state, None, &var, "10.0.0.1").map_err(|err| error_chain(&err))
    }

    #[test]
    fn a_cluster_without_a_domain_is_named_after_its_address_and_keeps_that_name() {
        let dir = tempfile::tempdir().unwrap();
        let mut state = State::open(&dir.path().join("state.json")).unwrap();
        assert_eq!(choose(&state, &[]).unwrap().name, "10-0-0-1.sslip.io");
        assert_eq!(choose(&state, &[(DOMAIN_VARIABLE, "example.com")]).unwrap().address, None);

        let behind_nat = choose(&state, &[(ADDRESS_VARIABLE, "192.0.2.1"), (SERVICE_VARIABLE, "nip.io")]).unwrap();
        behind_nat.save(&mut state).unwrap();

        assert_eq!(behind_nat.name, "192-0-2-1.nip.io");
        assert_eq!(choose(&state, &[]), Ok(behind_nat));
        assert!(
            choose(&state, &[(DOMAIN_VARIABLE, "example.com")]).unwrap_err().contains("migrate-domain example.com")
        );
    }

    #[test]
    fn the_bootstrap_of_an_earlier_release_never_continues_with_another_domain() {
        let dir = tempfile::tempdir().unwrap();
        let mut state = State::open(&dir.path().join("state.json")).unwrap();
        state.finish("require-env", serde_json::Value::Null).unwrap();

        assert_eq!(choose(&state, &[]).unwrap().variable(DOMAIN_VARIABLE).as_deref(), Some(""));
    }
}
