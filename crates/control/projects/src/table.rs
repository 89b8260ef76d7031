//! `projects` and `project_apps`.

use std::collections::{BTreeMap, BTreeSet};

use flynn_core::audit;
use flynn_core::auth::Caller;
use flynn_database::encryption::{decrypt_json, encrypt_json};
use flynn_project_file::AppSpec;
use flynn_project_plan::Goal;
use flynn_store::access::OwnedApp;
use flynn_store::{self as store, AppUuid, Error, Result};
use flynn_types::access::{Action, Role};
use flynn_types::error::ApiError;
use flynn_types::preview::PreviewSettings;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};
use uuid::Uuid;

#[derive(Default)]
pub struct StoredProject {
    pub id: Uuid,
    pub name: String,
    pub(crate) team: String,
    pub env: BTreeMap<String, String>,
    pub(crate) applied: Goal,
    /// The app and the id of the newest apply.
    pub operation: Option<(Uuid, Uuid)>,
    pub branch: Option<StoredBranch>,
    pub(crate) last_push: String,
    /// By their names in the file. A project without members counts as deleted, but returns with an undeleted app.
    pub members: BTreeMap<String, Member>,
}

pub struct Member {
    pub owned: OwnedApp,
    pub(crate) short_names: BTreeSet<String>,
}

/// The keyring knows the last three fields by their names, and encrypts them.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredBranch {
    pub url: String,
    pub(crate) branch: String,
    pub(crate) files: Vec<String>,
    /// Only a branch that an admin has chosen may deploy protected apps.
    pub is_from_admin: bool,
    /// The settings for previews that an admin has last set, and the service that has them.
    pub approved_previews: Option<(String, PreviewSettings)>,
    /// The repository's web address, at which previews show their states.
    pub status_url: String,
    pub(crate) deploy_key: String,
    pub(crate) private_key: String,
    pub(crate) signing_key: String,
    /// Stored under a name that the keyrings of earlier versions encrypt too.
    #[serde(rename = "account_key")]
    pub status_token: String,
}

impl StoredBranch {
    pub async fn lock(sql: &mut PgConnection, project_id: Uuid) -> Result<Option<Self>> {
        let select = sqlx::query("SELECT branch FROM projects WHERE id = $1 FOR UPDATE");
        Ok(decrypt_json(&select.bind(project_id).fetch_one(sql).await?, "branch")?)
    }

    pub async fn save(&self, sql: &mut PgConnection, project_id: Uuid) -> Result<()> {
        let update = sqlx::query("UPDATE projects SET branch = $2 WHERE id = $1");
        update.bind(project_id).bind(encrypt_json("branch", self)).execute(sql).await?;
        Ok(())
    }
}

/// Encrypts a whole document, as the one variable of an environment. Its commands and files may hold secrets too.
pub(crate) fn seal(document: &impl Serialize) -> Json<Value> {
    encrypt_json("", &json!({ "env": { "document": json!(document).to_string() } }))
}

/// Returns the default for NULL.
pub(crate) fn unseal<T: DeserializeOwned + Default>(row: &PgRow, column: &str) -> Result<T> {
    let sealed: Value = decrypt_json(row, column)?;
    let Some(text) = sealed["env"]["document"].as_str() else { return Ok(T::default()) };
    Ok(serde_json::from_str(text).map_err(|err| ApiError::internal(format!("cannot read the project: {err}")))?)
}

impl StoredProject {
    /// Returns a project that is stored with its first member.
    pub fn new(name: String, team: String) -> Self {
        Self { id: Uuid::new_v4(), name, team, ..Self::default() }
    }

    pub async fn find(sql: &mut PgConnection, name: &str) -> Result<Option<Self>> {
        match sqlx::query("SELECT * FROM projects WHERE name = $1").bind(name).fetch_optional(&mut *sql).await? {
            Some(row) => Self::load(sql, row).await.map(Some),
            None => Ok(None),
        }
    }

    pub async fn get(sql: &mut PgConnection, id: Uuid) -> Result<Self> {
        let row = sqlx::query("SELECT * FROM projects WHERE id = $1").bind(id).fetch_optional(&mut *sql).await?;
        Self::load(sql, row.ok_or(Error::NotFound)?).await
    }

    /// Returns a project if the caller may do this to all of its apps.
    pub(crate) async fn authorized(
        sql: &mut PgConnection,
        caller: &Caller,
        action: Action,
        name: &str,
    ) -> Result<Self> {
        let project = Self::find(sql, name).await?.filter(|project| !project.members.is_empty());
        let project = project.ok_or_else(|| Error::NotFound.naming("project", name))?;
        project.require(sql, caller, action).await.map_err(|err| err.naming("project", name))?;
        Ok(project)
    }

    async fn load(sql: &mut PgConnection, row: PgRow) -> Result<Self> {
        let id = row.try_get("id")?;
        let select = sqlx::query_as("SELECT id, service, short_names FROM project_members WHERE project_id = $1");
        let rows: Vec<(Uuid, String, Vec<String>)> = select.bind(id).fetch_all(&mut *sql).await?;
        let ids: Vec<_> = rows.iter().map(|(id, ..)| AppUuid(*id)).collect();
        let apps = store::access::get_all(sql, &ids).await?;

        let mut members = BTreeMap::new();
        for (id, service, names) in rows {
            let Some(owned) = apps.iter().find(|owned| owned.id.0 == id) else { continue };
            members.insert(service, Member { owned: owned.clone(), short_names: names.into_iter().collect() });
        }
        Ok(Self {
            id,
            name: row.try_get("name")?,
            team: row.try_get("team")?,
            env: decrypt_json(&row, "env")?,
            applied: if members.is_empty() { Goal::default() } else { unseal(&row, "applied")? },
            operation: Option::zip(row.try_get("operation_app_id")?, row.try_get("operation_id")?),
            branch: decrypt_json(&row, "branch")?,
            last_push: row.try_get("last_push")?,
            members,
        })
    }

    pub(crate) async fn require(&self, sql: &mut PgConnection, caller: &Caller, action: Action) -> Result<()> {
        for member in self.members.values() {
            caller.require_on(sql, action, &member.owned).await?;
        }
        audit::concerns_team(&self.team);
        if !self.members.is_empty() {
            return Ok(());
        }

        // The project still has the secrets of its deleted apps.
        let select = sqlx::query_scalar("SELECT id FROM project_apps WHERE project_id = $1").bind(self.id);
        let ids: Vec<Uuid> = select.fetch_all(&mut *sql).await?;
        for id in ids {
            caller.require(sql, action, &id.to_string()).await?;
        }
        caller.require_in_team(sql, Role::Developer, &self.team).await
    }

    pub(crate) fn member(&self, service: &str) -> Result<&Member> {
        Ok(self.members.get(service).ok_or_else(|| ApiError::conflict(format!("the app of {service} was deleted")))?)
    }

    pub async fn add_member(&mut self, sql: &mut PgConnection, service: &str, app_id: AppUuid) -> Result<()> {
        let insert =
            sqlx::query("INSERT INTO projects (id, name, team) VALUES ($1, $2, $3) ON CONFLICT (id) DO NOTHING");
        insert.bind(self.id).bind(&self.name).bind(&self.team).execute(&mut *sql).await?;
        let insert = sqlx::query(
            "INSERT INTO project_apps VALUES ($1, $2, $3) ON CONFLICT (project_id, service) DO UPDATE SET id = $1, short_names = '{}'",
        );
        insert.bind(app_id).bind(self.id).bind(service).execute(&mut *sql).await?;

        let owned = store::access::get(sql, app_id).await?;
        self.members.insert(service.to_owned(), Member { owned, short_names: BTreeSet::new() });
        Ok(())
    }

    pub(crate) fn has_code_for(&self, service: &str) -> bool {
        self.applied.description.apps.get(service).is_some_and(AppSpec::has_source)
    }

    /// Returns the apps whose previews come from the project's repository, by their names in the file.
    pub async fn preview_parents(&self, sql: &mut PgConnection) -> Result<BTreeMap<&str, &OwnedApp>> {
        let mut parents = BTreeMap::new();
        for (service, Member { owned, .. }) in &self.members {
            let is_on = self.has_code_for(service) && PreviewSettings::of(&owned.app.meta).is_some();
            if is_on && store::repository::of_app(sql, owned.id).await?.is_none() {
                parents.insert(service.as_str(), owned);
            }
        }
        Ok(parents)
    }

    /// All apps of a preview are purged at its end, so no app may join or leave it by hand.
    pub(crate) async fn check_is_no_preview(&self, sql: &mut PgConnection) -> Result<()> {
        let Some((parent, preview)) = store::preview::of_project(sql, self.id).await? else { return Ok(()) };
        let advice = format!("a commit changes it, and `flynn -a {parent} preview delete {preview}` deletes it");
        Err(ApiError::conflict(format!("the project {} is a preview: {advice}", self.name)).into())
    }

    /// Fails while an apply runs.
    pub(crate) async fn check_idle(&self, sql: &mut PgConnection) -> Result<()> {
        if flynn_operations::holder_of(sql, self.id).await?.is_none() {
            return Ok(());
        }
        let advice =
            format!("`flynn project wait {0}` follows it, and `flynn project cancel {0}` undoes it", self.name);
        Err(ApiError::conflict(format!("another apply is running: {advice}")).into())
    }
}

pub(crate) async fn set_applied(
    sql: &mut PgConnection,
    id: Uuid,
    goal: &Goal,
    env: &BTreeMap<String, String>,
) -> Result<()> {
    let update = sqlx::query("UPDATE projects SET applied = $2, env = $3, pending = NULL WHERE id = $1");
    update.bind(id).bind(seal(goal)).bind(encrypt_json("env", env)).execute(sql).await?;
    Ok(())
}

pub(crate) async fn set_short_names(sql: &mut PgConnection, app_id: AppUuid, names: &BTreeSet<String>) -> Result<()> {
    let update = sqlx::query("UPDATE project_apps SET short_names = $2 WHERE id = $1");
    update.bind(app_id).bind(Vec::from_iter(names.iter().cloned())).execute(sql).await?;
    Ok(())
}
