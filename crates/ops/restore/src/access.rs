//! Copies teams, people, roles and tokens, with the names that their apps and teams have in the running cluster.

use std::collections::BTreeMap;

use flynn_controller_client::{Client, ClientError};
use serde_json::Value;

use crate::error::{Result, ResultExt as _};

/// The names in the running cluster.
pub(crate) struct Names<'a> {
    /// By the team's name in the backup.
    pub(crate) teams: &'a BTreeMap<String, String>,
    /// By the app's id in the backup. Has only the apps that were restored.
    pub(crate) apps: BTreeMap<String, String>,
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
    fn roles_tokens_and_repositories_follow_the_restored_app_and_never_its_namesake() {
        let teams = BTreeMap::from([("web".to_owned(), "web-0a1b".to_owned())]);
        let names = Names { teams: &teams, apps: [("1".to_owned(), "store".to_owned())].into() };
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
