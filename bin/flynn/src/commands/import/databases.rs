//! Creates the databases of an imported app. No variable of the copy may lead to a database of the original.

use std::collections::BTreeMap;

use flynn_backup::redirect::Redirect;
use flynn_types::controller::{Release, Resource};

use super::Import;
use crate::commands::databases::ARCHIVED_DATABASES;
use crate::failure::Failure;
use crate::progress::ProgressIo;

type Env = BTreeMap<String, String>;

impl Import<'_> {
    /// Provisions and restores the databases, and adds their environment to the release. Returns their number.
    pub(super) async fn databases(&self, release: &mut Release) -> Result<usize, Failure> {
        let mut provisioned = 0;
        for database in ARCHIVED_DATABASES {
            let Some(dump) = self.archive.member(database.member) else { continue };
            self.provision(database.provider, release).await?;
            let length = dump.length();
            let dump = Box::new(ProgressIo::new(dump, self.quiet).with_total(length));
            database.restore(self.controller, &self.app.name, &release.env, dump, self.jobs).await?;
            provisioned += 1;
        }
        // Older archives have no data of Redis.
        if release.env.contains_key("FLYNN_REDIS") && self.archive.member("redis.dump").is_none() {
            self.provision("redis", release).await?;
            provisioned += 1;
        }
        Ok(provisioned)
    }

    /// Provisions and restores the databases beside the main ones. Returns their number.
    pub(super) async fn named_databases(&self, release: &mut Release) -> Result<usize, Failure> {
        let (controller, app) = (self.controller, &self.app.name);
        let mut provisioned = 0;
        for saved in &self.contents.extras.named_resources {
            let Some(database) = ARCHIVED_DATABASES.iter().find(|database| database.is_in(&saved.resource.env)) else {
                continue;
            };
            let attached = controller.attachments(app).await?;
            let attached =
                attached.ok_or_else(|| Failure::new("the app has named databases: update the cluster first"))?;
            if let Some(main) =
                attached.iter().find(|it| saved.is_main && it.is_main && it.provider_name == database.provider)
            {
                controller.attach_resource(app, &main.resource, &saved.name, true).await?;
                continue;
            }

            let member = format!("{}.{}", saved.name, database.member);
            let dump = self.archive.member(&member).ok_or_else(|| Failure::new(format!("missing {member}")))?;
            let resource = self.add_resource(database.provider, &saved.name).await?;
            self.redirect(release, saved.resource.env.clone(), &resource.env);
            database
                .restore(controller, app, &resource.env, Box::new(ProgressIo::new(dump, self.quiet)), self.jobs)
                .await?;
            provisioned += 1;
        }
        Ok(provisioned)
    }

    /// Adds the main database of a provider, and puts its variables into the release.
    async fn provision(&self, provider: &str, release: &mut Release) -> Result<(), Failure> {
        let new = self.add_resource(provider, "").await?.env;
        let mut old = release.env.clone();
        old.retain(|name, _| new.contains_key(name));

        self.redirect(release, old, &new);
        release.env.extend(new);
        Ok(())
    }

    /// Adds a resource with the options that the exported one had. A main resource has no `name`.
    async fn add_resource(&self, provider: &str, name: &str) -> Result<Resource, Failure> {
        let key = if name.is_empty() { provider } else { name };
        let options = self.contents.extras.resource_options.get(key).cloned().unwrap_or_default();

        let added = self.controller.with_all_secrets().add_resource_with(&self.app.id, provider, name, &options).await;
        added.map_err(|err| match err.is_not_found() {
            true => Failure::new(format!("the app has a database of {provider}, and the cluster has no such provider")),
            false => err.into(),
        })
    }

    /// Leads the user's own variables from the database with the variables `old` to that with `new`.
    fn redirect(&self, release: &mut Release, mut old: Env, new: &Env) {
        // An archive has the password of a Redis only in its URL.
        let redis_url = old.get("REDIS_URL").and_then(|url| url::Url::parse(url).ok());
        if let Some(password) = redis_url.as_ref().and_then(url::Url::password) {
            old.entry("REDIS_PASSWORD".to_owned()).or_insert_with(|| password.to_owned());
        }

        let is_alone_in_server = self.is_alone_in_server(&old);
        let of_processes = release.processes.values_mut().flat_map(|process| process.env.values_mut());
        for value in release.env.values_mut().chain(of_processes) {
            // An address with a login may lead to the database of another app in the same server.
            let is_meant = is_alone_in_server && !value.contains('@');
            *value = Redirect { old: &old, new }.credentials(value, is_meant);
        }
    }

    /// Whether the exported app had no other database in the server of this one.
    fn is_alone_in_server(&self, database: &Env) -> bool {
        let Some((name, host)) = database.iter().find(|(name, _)| name.ends_with("HOST")) else { return false };

        let of_main = self.contents.release.iter().map(|release| &release.env);
        let further = self.contents.extras.named_resources.iter().filter(|attachment| !attachment.is_main);
        let all = of_main.chain(further.map(|attachment| &attachment.resource.env));
        all.filter(|env| env.get(name) == Some(host)).count() == 1
    }
}
