//! Replaces the credentials that a rotation has ended, wherever a release has them. Pure.
//!
//! Stored releases keep old passwords, both in their copies of a resource's variables and in values that people have written,
//! such as a URL with added options. Names and passwords have 32 random digits, so they occur nowhere by chance.

use std::collections::BTreeMap;

use flynn_store::attachment::StoredAttachment;
use flynn_types::controller::Release;
use flynn_types::rotation::DatabaseLogin;

use super::owner::Owner;

/// Pairs of a text and its replacement.
#[derive(Default)]
pub(super) struct Replacements(Vec<(String, String)>);

impl Replacements {
    /// Leads from every earlier credential of a resource to the present one.
    pub(super) fn add_to_present(&mut self, stored: &StoredAttachment) {
        let Some(owner) = Owner::of(&stored.attachment.provider_name, &stored.attachment.resource) else { return };
        let credentials = &stored.credentials;

        for old in credentials.retired.iter().chain([&credentials.interim]) {
            self.add(old, owner.password);
        }
        if !credentials.retired.is_empty() || !credentials.interim.is_empty() {
            self.add(&DatabaseLogin::Interim.user(owner.user), owner.user);
        }
        for old in &credentials.retired_read_only {
            self.add(old, &credentials.read_only);
        }
    }

    /// Leads from the owner to the interim user, while a rotation changes the owner's password.
    pub(super) fn add_to_interim(&mut self, stored: &StoredAttachment) {
        let owner = Owner::of(&stored.attachment.provider_name, &stored.attachment.resource);
        if let Some(owner) = owner.filter(|_| stored.credentials.is_on_interim) {
            self.add(owner.password, &stored.credentials.interim);
            self.add(owner.user, &DatabaseLogin::Interim.user(owner.user));
        }
    }

    fn add(&mut self, old: &str, new: &str) {
        if !old.is_empty() && !new.is_empty() {
            self.0.push((old.to_owned(), new.to_owned()));
        }
    }

    pub(super) fn apply(&self, env: &mut BTreeMap<String, String>) {
        for (old, new) in &self.0 {
            for value in env.values_mut().filter(|value| value.contains(old)) {
                *value = value.replace(old, new);
            }
        }
    }

    pub(super) fn apply_to_release(&self, release: &mut Release) {
        self.apply(&mut release.env);
        for process in release.processes.values_mut() {
            self.apply(&mut process.env);
        }
    }
}
