//! The things that Coolify and Dokploy add to a Compose file.

pub(crate) mod coolify;
pub(crate) mod dokploy;

use crate::description::Domain;

const LOWER_CASE: &str = "abcdefghijklmnopqrstuvwxyz";
const LETTERS_AND_DIGITS: &str = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";

/// The addresses that a template gives its services, each with the service's name.
pub(crate) type Addresses = Vec<(String, Domain)>;
