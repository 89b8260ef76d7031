//! The user and the password with which apps log in to a database of this cluster.

use flynn_types::controller::Resource;
use flynn_types::engine::Engine;

/// A shorter name or password could occur in another variable by chance. This cluster's providers choose 32 digits.
const MIN_CREDENTIAL_LEN: usize = 16;

pub struct Owner<'a> {
    pub engine: &'static Engine,
    pub user: &'a str,
    pub password: &'a str,
}

impl<'a> Owner<'a> {
    /// Returns `None` for a resource whose credentials cannot be recognised in other variables.
    pub fn of(provider_name: &str, resource: &'a Resource) -> Option<Self> {
        let engine = Engine::of_provider(provider_name)?;
        let password = resource.env.get(engine.password_variable)?;

        // Both an instance and the platform's server end their ids with `USER:DATABASE`.
        let (user, _) = resource.external_id.rsplit('/').next()?.split_once(':')?;
        (user.len().min(password.len()) >= MIN_CREDENTIAL_LEN).then_some(Self { engine, user, password })
    }
}

/// Replaces a credential in all of a resource's variables.
pub fn replace_credential(resource: &mut Resource, old: &str, new: &str) {
    for value in resource.env.values_mut() {
        *value = value.replace(old, new);
    }
}
