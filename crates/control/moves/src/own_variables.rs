//! Finds the variables that people have set themselves and that lead to a resource, such as a URL with added options.
//!
//! A switch replaces only the variables that the resource provides. Through any other, the app would keep using the old database.

use std::collections::BTreeMap;

use flynn_backup::redirect::Redirect;
use flynn_core::app_data::AppData;
use flynn_store::{self as store, HasUuid as _, Result};
use flynn_types::controller::{App, Release, ResourceAttachment};
use flynn_types::engine::Engine;
use sqlx::PgConnection;

type Env = BTreeMap<String, String>;

/// A release of the app, without the variables that one of its resources provides.
pub(crate) struct OwnVariables<'a> {
    pub(crate) release: Release,
    attachment: &'a ResourceAttachment,
}

impl<'a> OwnVariables<'a> {
    /// Takes the app's current release.
    pub(crate) async fn of(sql: &mut PgConnection, app: &App, attachment: &'a ResourceAttachment) -> Result<Self> {
        // The variables that would outlast a detachment also outlast a switch.
        let stored = store::release::current_of(sql, app).await?.unwrap_or_default();
        let release = AppData::of(sql, app).await?.without_resource(&attachment.resource.id).add_to(stored);
        Ok(Self { release, attachment })
    }

    /// Takes only the variables that wait for the app's next deployment.
    pub(crate) async fn pending(sql: &mut PgConnection, app: &App, attachment: &'a ResourceAttachment) -> Result<Self> {
        let mut release = Release::default();
        for (_, change) in store::pending_change::of_app(sql, app.uuid()?).await? {
            match change.process_type.as_str() {
                "" => release.env.extend(change.env),
                kind => release.processes.entry(kind.to_owned()).or_default().env.extend(change.env),
            }
        }
        let release = AppData::of(sql, app).await?.with_present_passwords(release);
        Ok(Self { release, attachment })
    }

    /// The caller has removed the resource's variables from the release.
    pub(crate) fn in_release(release: Release, attachment: &'a ResourceAttachment) -> Self {
        Self { release, attachment }
    }

    /// Returns the names of those that lead to the resource as a list for a sentence, or `None` if there are none.
    pub(crate) fn names(&self) -> Option<String> {
        self.names_with(password_of(self.attachment)?)
    }

    /// Returns the names of those that contain a password, which every way to reach its database needs.
    pub(crate) fn names_with(&self, password: &str) -> Option<String> {
        let mut names = Vec::new();
        for (name, _) in self.release.env.iter().filter(|(_, value)| value.contains(password)) {
            names.push(name.clone());
        }
        for (kind, process) in &self.release.processes {
            for (name, _) in process.env.iter().filter(|(_, value)| value.contains(password)) {
                names.push(format!("{name} (of {kind})"));
            }
        }
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Points the URLs of the resource at the copy that has these variables. Their schemes and added options stay.
    ///
    /// A lone password stays too, because nothing says which other variables have the host and the user that go with it.
    pub(crate) fn redirect_urls(&mut self, copy: &Env) {
        let redirect = Redirect { old: &self.attachment.resource.env, new: copy };
        let of_processes = self.release.processes.values_mut().flat_map(|process| process.env.values_mut());
        for value in self.release.env.values_mut().chain(of_processes) {
            *value = redirect.urls(value);
        }
    }

    /// Like [`Self::names`], without those that [`Self::redirect_urls`] can change.
    pub(crate) fn names_without_urls(mut self) -> Option<String> {
        let placeholders = self.attachment.resource.env.keys().map(|name| (name.clone(), "://".to_owned()));
        self.redirect_urls(&placeholders.collect());
        self.names()
    }
}

fn password_of(attachment: &ResourceAttachment) -> Option<&str> {
    let engine = Engine::of_provider(&attachment.provider_name)?;
    attachment.resource.env.get(engine.password_variable).map(String::as_str).filter(|password| !password.is_empty())
}
