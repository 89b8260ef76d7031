//! Keys of the controller.

use flynn_types::access::component_key;
use flynn_types::secret::Secret;

/// The accepted keys, each with its name in logs.
#[derive(Clone, Debug, Default)]
pub struct Keys(Vec<(Secret, String)>);

impl Keys {
    /// From two lists separated by commas; the names count only if there are as many as keys.
    pub fn new(keys: &str, ids: &str) -> Self {
        let keys: Vec<_> = keys.split(',').filter(|key| !key.is_empty()).collect();
        let ids: Vec<_> = ids.split(',').collect();
        let id = |position: usize| if ids.len() == keys.len() { ids[position] } else { "" };
        Self(keys.iter().enumerate().map(|(position, key)| (Secret::from(*key), id(position).to_owned())).collect())
    }

    /// Returns the key for the controller's own calls. Other components accept any single key of the list.
    pub fn first(&self) -> Option<&str> {
        self.0.first().map(|(key, _)| key.expose().as_str())
    }

    /// Returns the name of the component whose key this is. Compares in constant time.
    pub fn component_of<'a>(&self, key: &'a str) -> Option<&'a str> {
        let (name, _) = key.split_once('.')?;
        let derived = self.0.iter().map(|(accepted, _)| (component_key(accepted.expose(), name).into(), String::new()));
        Self(derived.collect()).id_of(key).map(|_| name)
    }

    /// Returns the name of a key if it is accepted. Compares in constant time.
    pub fn id_of(&self, key: &str) -> Option<String> {
        if key.is_empty() {
            return None;
        }
        let matching = self.0.iter().fold(None, |found, (accepted, id)| {
            let same =
                aws_lc_rs::constant_time::verify_slices_are_equal(accepted.expose().as_bytes(), key.as_bytes()).is_ok();
            if same { Some(id) } else { found }
        });
        matching.cloned()
    }
}

/// The name of all callers with the cluster's key.
pub const CLUSTER_KEY: &str = "cluster key";
