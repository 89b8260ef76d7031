//! Copies teams, people, roles, tokens, reserved domains, the audit log, connected repositories, SSH host keys, projects and notification
//! channels from the controller of a backup to that of a running cluster.
//!
//! Rows name their apps and teams. The restore job puts in the names that these have in the running cluster, and leaves out the
//! apps that it has not restored. A row never replaces an existing one, and never comes back after it was removed.
//! Projects are the exception, because they go back in time with their apps.
//!
//! A deleted app comes back with a new id, while its rows still have the old one. The restored app takes those rows over. Copies
//! with new ids would not do: `removed_access` knows a row by its id, so a second restore would undo their removal.

use flynn_database::encryption::{decrypt_json, encrypt_json};
use serde_json::Value;
use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use crate::columns::all;
use crate::error::{Error, Result};

/// Small enough for the body of a request, even with the longest descriptions.
const PAGE_SIZE: i64 = 100;

struct Table {
    name: &'static str,
    /// Selects the rows to copy.
    export: &'static str,
    /// Inserts from `saved`, which has the table's columns, and the whole exported row as `source`.
    import: &'static str,
}

const TABLES: [Table; 13] = [
    Table {
        name: "projects",
        export: "SELECT id, name, team, env, applied, branch FROM projects",
        // The restored data needs the passwords that were generated for it. Another team's project of that name is left alone.
        import: "(id, name, team, env, applied, branch) SELECT id, name, team, env, applied, branch FROM saved
            ON CONFLICT (name) DO UPDATE SET env = projects.env || excluded.env, applied = excluded.applied
            WHERE projects.team = excluded.team AND EXISTS (SELECT FROM saved WHERE source ? 'replaces')",
    },
    Table {
        name: "project_apps",
        export: "SELECT m.*, p.name AS project FROM project_members m JOIN projects p ON p.id = m.project_id",
        import: "SELECT s.id, p.id, service, short_names FROM saved s JOIN apps a ON a.app_id = s.id
            JOIN projects p ON p.name = source->>'project' AND p.team = a.team
            WHERE NOT EXISTS (SELECT FROM project_apps m WHERE m.id = s.id AND (m.project_id, m.service) <> (p.id, s.service))
            ON CONFLICT (project_id, service) DO UPDATE SET id = excluded.id, short_names = excluded.short_names
            WHERE project_apps.id NOT IN (SELECT id FROM project_members)
               OR (project_apps.id = excluded.id AND project_apps.short_names = '{}')",
    },
    Table {
        name: "catalogues",
        export: "TABLE catalogues",
        import: "SELECT id, name, url, branch FROM saved ON CONFLICT DO NOTHING",
    },
    Table {
        name: "repositories",
        export: "SELECT r.*, a.name AS app FROM repositories r JOIN apps a USING (app_id) WHERE a.deleted_at IS NULL",
        // The row of a deleted app has the webhook's id, which the restored app takes over.
        import: "(id, app_id, settings, is_from_admin, deploy_key, private_key, signing_key, status_url, account_key, approved_previews)
            SELECT id, a.app_id, settings, is_from_admin, deploy_key, private_key, signing_key,
              status_url, account_key, approved_previews FROM saved
            JOIN apps a ON a.name = source->>'app' AND a.deleted_at IS NULL WHERE a.app_id NOT IN (SELECT app_id FROM repositories)
            ON CONFLICT (id) DO UPDATE SET app_id = excluded.app_id
            WHERE repositories.app_id IN (SELECT app_id FROM apps WHERE deleted_at IS NOT NULL)",
    },
    Table {
        name: "notification_channels",
        export: "TABLE notification_channels",
        import: "SELECT (jsonb_populate_record(NULL::notification_channels, source)).* FROM saved ON CONFLICT DO NOTHING",
    },
    Table {
        name: "notification_settings",
        export: "TABLE notification_settings",
        import: "SELECT id, settings FROM saved ON CONFLICT DO NOTHING",
    },
    Table {
        name: "teams",
        export: "TABLE teams",
        // Every cluster has the default team.
        import: "(name, id, quota, limits, login_rule) SELECT name, id, quota, limits, login_rule FROM saved
            ON CONFLICT (name) DO UPDATE SET quota = excluded.quota, limits = excluded.limits, login_rule = excluded.login_rule
            WHERE teams.id <> excluded.id AND (teams.quota, teams.limits, teams.login_rule) = ('{}', '{}', 'any')",
    },
    Table {
        name: "team_domains",
        export: "TABLE team_domains",
        import: "SELECT id, domain, team FROM saved ON CONFLICT DO NOTHING",
    },
    Table {
        name: "host_keys",
        export: "SELECT k.*, a.name AS app FROM host_keys k JOIN apps a USING (app_id) WHERE a.deleted_at IS NULL",
        import: "(id, app_id, host, algorithm, public) SELECT id, a.app_id, host, algorithm, public FROM saved
            JOIN apps a ON a.name = source->>'app' AND a.deleted_at IS NULL
            WHERE (a.app_id, host) NOT IN (SELECT app_id, host FROM host_keys)
            ON CONFLICT (id) DO UPDATE SET app_id = excluded.app_id
            WHERE host_keys.app_id IN (SELECT app_id FROM apps WHERE deleted_at IS NOT NULL)",
    },
    Table {
        name: "users",
        export: "TABLE users",
        import: "SELECT (jsonb_populate_record(NULL::users, source)).* FROM saved ON CONFLICT DO NOTHING",
    },
    Table {
        name: "grants",
        export: "SELECT g.*, a.name AS app FROM grants g LEFT JOIN apps a USING (app_id) WHERE a.deleted_at IS NULL",
        import: "(id, email, role, team, app_id, is_from_group)
            SELECT s.id, email, role, s.team, a.app_id, is_from_group FROM saved s JOIN users USING (email)
            LEFT JOIN apps a ON a.name = source->>'app' AND a.deleted_at IS NULL
            WHERE (s.team IS NOT NULL OR a.app_id IS NOT NULL)
              AND NOT EXISTS (SELECT FROM grants g WHERE g.email = s.email AND (g.team = s.team OR g.app_id = a.app_id))
            ON CONFLICT (id) DO UPDATE SET app_id = excluded.app_id
            WHERE grants.app_id IN (SELECT app_id FROM apps WHERE deleted_at IS NOT NULL)",
    },
    Table {
        name: "tokens",
        export: "SELECT *, ARRAY(SELECT name FROM apps WHERE app_id = ANY(app_ids) AND deleted_at IS NULL) AS apps
            FROM tokens WHERE kind IN ('api', 'team')",
        // Nothing takes an app from a token, so adding the restored apps to an existing token undoes no removal.
        import: "(id, hash, kind, email, team, is_from_sso, name, app_ids, actions, data, expires_at, last_used_at, created_at)
            SELECT id, hash, CASE WHEN saved.team IS NULL THEN 'api' ELSE 'team' END, email, saved.team, is_from_sso, name, ids,
              actions, coalesce(data, 'null'), expires_at, last_used_at, created_at FROM saved,
              LATERAL (SELECT array_agg(app_id) AS ids FROM apps a WHERE source->'apps' ? a.name AND deleted_at IS NULL) found
            WHERE (app_ids IS NULL OR ids IS NOT NULL) AND (email IS NULL OR email IN (SELECT email FROM users))
            ON CONFLICT (id) DO UPDATE SET app_ids = ARRAY(SELECT DISTINCT unnest(tokens.app_ids || excluded.app_ids))
            WHERE NOT tokens.app_ids @> excluded.app_ids",
    },
    Table {
        name: "audit_log",
        export: "SELECT *, team_id IN (SELECT id FROM teams) AS has_team FROM audit_log",
        import: "(id, created_at, kind, actor, token, address, request, team, team_id, app, app_id, description)
            SELECT s.id, created_at, kind, actor, token, address, request, team, t.id, app, app_id, description
            FROM saved s LEFT JOIN teams t ON t.name = s.team AND source->>'has_team' = 'true' ON CONFLICT DO NOTHING",
    },
];

fn table(name: &str) -> Result<&'static Table> {
    TABLES.iter().find(|table| table.name == name).ok_or(Error::NotFound)
}

/// Returns the page of rows whose ids follow `after`.
pub async fn export(sql: &mut PgConnection, name: &str, after: Uuid) -> Result<Vec<Value>> {
    let rows = table(name)?.export;
    let query = format!("SELECT to_jsonb(r) AS source FROM ({rows}) r WHERE id > $1 ORDER BY id LIMIT {PAGE_SIZE}");
    let rows = sqlx::query(AssertSqlSafe(query)).bind(after).fetch_all(sql).await?;
    Ok(all(&rows, |row| decrypt_json(row, "source"))?)
}

pub async fn import(sql: &mut PgConnection, name: &str, rows: &[Value]) -> Result<()> {
    let Table { name, import, .. } = table(name)?;
    let query = format!(
        "WITH saved AS (SELECT source, r.* FROM jsonb_array_elements($1) source, jsonb_populate_record(NULL::{name}, source) r
                        WHERE NOT EXISTS (SELECT FROM removed_access WHERE id = r.id))
         INSERT INTO {name} {import}"
    );
    sqlx::query(AssertSqlSafe(query)).bind(encrypt_json("rows", rows)).execute(sql).await?;
    Ok(())
}
