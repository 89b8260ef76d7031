//! Loads the keys of an encrypted pool. Neither an import nor the units of ZFS do that at boot.

use std::collections::BTreeSet;

use tracing::info;

use super::run;
use crate::error::VolumeError;
use crate::provider::ProviderError;

/// The datasets that the provider keeps in a pool. Others belong to the operator, and may stay locked.
const OWN_DATASETS: [&str; 3] = ["data", "layers", "scratch"];

/// Loads each missing key from its `keylocation`. Fails for a key that a person must type.
pub(super) fn load(pool: &str) -> Result<(), VolumeError> {
    let columns = "name,keystatus,encryptionroot";
    let listing = run("zfs", ["list", "-H", "-d", "1", "-t", "filesystem", "-o", columns, pool])?;

    for dataset in locked_roots(&listing, pool) {
        info!(dataset, "loading the encryption key");
        let locked = |err: VolumeError| ProviderError::Locked { dataset: dataset.to_owned(), reason: err.to_string() };
        run("zfs", ["load-key", dataset]).map_err(locked)?;
    }
    Ok(())
}

/// Returns the datasets whose keys the provider lacks.
fn locked_roots<'a>(listing: &'a str, pool: &str) -> BTreeSet<&'a str> {
    let is_own = |name: &str| name == pool || OWN_DATASETS.iter().any(|own| name == format!("{pool}/{own}"));
    let rows = listing.lines().filter_map(|line| line.split_once("\tunavailable\t"));

    rows.filter(|(name, _)| is_own(name)).map(|(_, root)| root).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_keys_of_the_providers_datasets_are_loaded() {
        for (listing, expected) in [
            ("p\t-\t-\np/data\t-\t-\n", &[][..]),
            ("p\tavailable\tp\np/data\tavailable\tp\n", &[]),
            ("p\tunavailable\tp\np/data\tunavailable\tp\n", &["p"]),
            ("p\t-\t-\np/data\tunavailable\tp/data\np/private\tunavailable\tp/private\n", &["p/data"]),
        ] {
            assert_eq!(Vec::from_iter(locked_roots(listing, "p")), expected, "{listing}");
        }
    }
}
