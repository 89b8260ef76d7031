//! Copies teams, people, roles and tokens, with the names that their apps and teams have in the running cluster.

use std::collections::{BTreeMap, BTreeSet};

use flynn_controller_client::{Client, ClientError};
use flynn_types::team::LoginRule;
use serde_json::Value;

use crate::error::{Result, ResultExt as _};
use crate::report;

/// The names in the running cluster.
pub(crate) struct Names<'a> {
    /// By the team's name in the backup.
    pub(crate) teams: &'a BTreeMap<String, String>,
    /// By the app's id in the backup. Has only the apps that were restored.
    pub(crate) apps: BTreeMap<String, String>,
    /// The teams that keep their own rules and limits, because they are in use.
    pub(crate) settled_teams: BTreeSet<String>,
    /// The restore of one app must not admit anybody to the others.
    pub(crate) is_one_app: bool,
}

/// Returns the id of each team, by its name.
pub(crate) async fn team_ids(client: &Client) -> Result<BTreeMap<String, String>, ClientError> {
    let mut ids = BTreeMap::new();
    let mut after: Option<String> = None;
    loop {
        let rows = client.access_records("teams", after.as_deref()).await?;
        let Some(last) = rows.last() else { return Ok(ids) };
        after = Some(text(last, "id"));
        ids.extend(rows.iter().map(|row| (text(row, "name"), text(row, "id"))));
    }
}

/// A restore does not bring the settings of single sign-on, without which the members of such a team have no roles.
pub(crate) async fn warn_of_missing_provider(client: &Client) -> Result<(), ClientError> {
    for team in team_ids(client).await?.keys() {
        if client.team_rules(team).await?.is_some_and(|rules| rules.login_rule == LoginRule::SingleSignOn) {
            report(&format!(
                "Warning: the team {team} requires single sign-on, which this cluster lacks. Set it up, or run \
                 `flynn team require {team} nothing`."
            ));
        }
    }
    Ok(())
}

pub(crate) async fn copy(from: &Client, to: &Client, tables: &[&str], names: &Names<'_>) -> Result<()> {
    for table in tables {
        copy_table(from, to, table, names).await.with_context(|| format!("restore the {table}"))?;
    }
    Ok(())
}

async fn copy_table(from: &Client, to: &Client, table: &str, names: &Names<'_>) -> Result<(), ClientError> {
    let mut after: Option<String> = None;
    loop {
        let rows = from.access_records(table, after.as_deref()).await?;
        let Some(last) = rows.last() else { return Ok(()) };
        after = Some(text(last, "id"));

        let rows: Vec<_> = rows.into_iter().filter_map(|row| names.translate(table, row)).collect();
        to.add_access_records(table, &rows).await?;
    }
}

fn text(row: &Value, column: &str) -> String {
    row[column].as_str().unwrap_or_default().to_owned()
}

impl Names<'_> {
    /// Returns `None` for the row of an app that was not restored, because another app may have its name.
    fn translate(&self, table: &str, mut row: Value) -> Option<Value> {
        let team_column = if table == "teams" { "name" } else { "team" };
        if let Some(team) = self.teams.get(&text(&row, team_column)) {
            row[team_column] = team.as_str().into();
        }

        match table {
            "grants" | "repositories" | "host_keys" if row["app_id"].is_string() => {
                row["app"] = self.apps.get(&text(&row, "app_id"))?.as_str().into();
            }
            "tokens" if row["app_ids"].is_array() => {
                let ids = row["app_ids"].as_array()?.iter().filter_map(Value::as_str);
                let names: Vec<_> = ids.filter_map(|id| self.apps.get(id).cloned()).collect();
                row["apps"] = Some(names).filter(|names| !names.is_empty())?.into();
            }
            "tokens" if self.is_one_app => return None,
            "teams" if self.settled_teams.contains(&text(&row, "name")) => return None,
            _ => {}
        }
        Some(row)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn one_app_of_another_cluster_changes_no_team_and_brings_no_token_for_all_apps() {
        let (teams, apps) = (BTreeMap::new(), [("1".to_owned(), "shop".to_owned())].into());
        let names = Names { teams: &teams, apps, settled_teams: ["web".to_owned()].into(), is_one_app: true };

        for (table, saved, is_copied) in [
            ("teams", json!({"name": "web", "login_rule": "single-sign-on"}), false),
            ("teams", json!({"name": "new"}), true),
            ("tokens", json!({"team": "web", "app_ids": null}), false),
            ("tokens", json!({"team": "web", "app_ids": ["1"]}), true),
        ] {
            assert_eq!(names.translate(table, saved.clone()).is_some(), is_copied, "{saved}");
        }
    }

    #[test]
    fn roles_tokens_and_repositories_follow_the_restored_app_and_never_its_namesake() {
        let teams = BTreeMap::from([("web".to_owned(), "web-0a1b".to_owned())]);
        let apps = [("1".to_owned(), "store".to_owned())].into();
        let names = Names { teams: &teams, apps, settled_teams: BTreeSet::new(), is_one_app: false };
        for (table, saved, expected) in [
            ("grants", json!({"app_id": "1", "app": "shop"}), Some(json!({"app_id": "1", "app": "store"}))),
            ("grants", json!({"app_id": "2", "app": "blog"}), None),
            ("grants", json!({"app_id": null, "team": "web"}), Some(json!({"app_id": null, "team": "web-0a1b"}))),
            ("repositories", json!({"app_id": "2", "app": "blog"}), None),
            ("host_keys", json!({"app_id": "2", "app": "blog"}), None),
            ("teams", json!({"name": "web"}), Some(json!({"name": "web-0a1b"}))),
            ("tokens", json!({"app_ids": ["2"], "apps": ["blog"]}), None),
            ("tokens", json!({"app_ids": null, "apps": []}), Some(json!({"app_ids": null, "apps": []}))),
            (
                "tokens",
                json!({"app_ids": ["1", "2"], "apps": ["shop", "blog"]}),
                Some(json!({"app_ids": ["1", "2"], "apps": ["store"]})),
            ),
        ] {
            assert_eq!(names.translate(table, saved), expected, "{table}");
        }
    }
}
