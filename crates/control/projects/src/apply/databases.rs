//! Creates and attaches the managed databases. They stay after a failed apply, because a migration may have written to them.

use flynn_core::resources;
use flynn_project_plan::attachment_name;
use flynn_store::attachment::Link;
use flynn_store::{self as store, HasUuid as _, Result};
use flynn_types::controller::{EventType, ResourceReq};

use super::step::Step;

impl Step<'_> {
    pub(super) async fn attach_databases(&mut self) -> Result<()> {
        let description = self.order.goal.description.clone();
        let mut cluster = self.cluster().await?;
        for (service, spec) in &description.apps {
            for name in &spec.databases {
                let attachment = attachment_name(name);
                let app = self.app(service).await?;
                if cluster.apps[service].databases.contains_key(&attachment) {
                    continue;
                }

                self.save().await?;
                let provider = description.databases[name].engine.provider();
                if let Some(existing) = cluster.database(service, name) {
                    resources::attach(self.api, &self.caller, &app, provider, &existing.id, &attachment, false).await?;
                } else {
                    let request = ResourceReq { apps: vec![app.id], config: None };
                    let provisioning = flynn_instances::provision(
                        self.api,
                        &self.caller,
                        provider,
                        request,
                        &attachment,
                        flynn_backups::dump_of,
                    );
                    Box::pin(provisioning).await?;
                }
                cluster = self.cluster().await?;
            }

            // An app's only database of an engine also gives it the usual variables, such as `DATABASE_URL`.
            let Some(live) =
                cluster.apps.get(service).filter(|_| self.notes.apps.get(service).is_some_and(|it| it.releases))
            else {
                continue;
            };
            for name in &spec.databases {
                let Some(database) = live.databases.get(&attachment_name(name)) else { continue };
                if live.databases.values().filter(|other| other.provider == database.provider).count() == 1 {
                    self.promote(service, &database.provider, &database.id).await?;
                }
            }
        }
        Ok(())
    }

    async fn promote(&mut self, service: &str, provider: &str, id: &str) -> Result<()> {
        let app = self.app(service).await?;
        let stored = store::attachment::of_apps(&mut *self.api.sql().await?, &[app.uuid()?]).await?;
        if stored.iter().any(|it| it.attachment.resource.id == id && it.attachment.is_main) {
            return Ok(());
        }

        self.notes_of(service).promoted.insert(id.to_owned());
        self.save().await?;
        resources::attach(self.api, &self.caller, &app, provider, id, "", true).await.map(drop)
    }

    /// The jobs of an old release must not get the address of a new, empty database.
    pub(super) async fn demote_databases(&mut self) -> Result<()> {
        let mut change = self.api.change().await?;
        for (service, notes) in self.notes.apps.iter_mut().filter(|(_, notes)| !notes.promoted.is_empty()) {
            let app_id = self.project.member(service)?.owned.id;
            for mut stored in store::attachment::of_apps(change.sql(), &[app_id]).await? {
                if stored.link != Link::Detached && notes.promoted.remove(&stored.attachment.resource.id) {
                    stored.attachment.is_main = false;
                    store::attachment::save(change.sql(), app_id, &stored.attachment).await?;
                    resources::emit(&mut change, EventType::Resource, &stored.attachment.resource, &[stored.app_id]);
                }
            }
        }
        self.commit(change).await
    }
}
