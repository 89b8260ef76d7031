//! Brings a database to the schema that this version works with.

use sqlx::{PgConnection, Row as _};

/// The last migration of the Go implementation; the baseline stands for all up to it.
const BASELINE: i64 = 49;

/// Ours, in order. Ids up to 99 belong to the Go implementation and its forks.
const MIGRATIONS: [(i64, &str); 35] = [
    (1000, include_str!("../migrations/1000_managed_certificates.sql")),
    (1001, include_str!("../migrations/1001_events_in_commit_order.sql")),
    (1002, include_str!("../migrations/1002_limits.sql")),
    (1003, include_str!("../migrations/1003_deployments.sql")),
    (1010, include_str!("../migrations/1010_acme.sql")),
    (1011, include_str!("../migrations/1011_acme_config_events.sql")),
    (1012, include_str!("../migrations/1012_acme_external_account.sql")),
    (1013, include_str!("../migrations/1013_route_options.sql")),
    (1020, include_str!("../migrations/1020_encryption.sql")),
    (1030, include_str!("../migrations/1030_app_data.sql")),
    (1031, include_str!("../migrations/1031_schedules.sql")),
    (1040, include_str!("../migrations/1040_people.sql")),
    (1050, include_str!("../migrations/1050_builds.sql")),
    (1051, include_str!("../migrations/1051_notifications.sql")),
    (1060, include_str!("../migrations/1060_instances.sql")),
    (1070, include_str!("../migrations/1070_backups.sql")),
    (1071, include_str!("../migrations/1071_deleted_objects.sql")),
    (1080, include_str!("../migrations/1080_indexes_by_app.sql")),
    (1090, include_str!("../migrations/1090_operations.sql")),
    (1100, include_str!("../migrations/1100_backup_copies.sql")),
    (1110, include_str!("../migrations/1110_archive_gaps.sql")),
    (1120, include_str!("../migrations/1120_replay_proofs.sql")),
    (1130, include_str!("../migrations/1130_lost_tenants.sql")),
    (1140, include_str!("../migrations/1140_restic_snapshots.sql")),
    (1160, include_str!("../migrations/1160_lost_log_objects.sql")),
    (1200, include_str!("../migrations/1200_pending_changes.sql")),
    (1210, include_str!("../migrations/1210_access.sql")),
    (1220, include_str!("../migrations/1220_worker_role.sql")),
    (1230, include_str!("../migrations/1230_dns_zones.sql")),
    (1240, include_str!("../migrations/1240_projects.sql")),
    (1250, include_str!("../migrations/1250_udp_routes.sql")),
    (1260, include_str!("../migrations/1260_autoscaling.sql")),
    (1270, include_str!("../migrations/1270_previews.sql")),
    (1280, include_str!("../migrations/1280_former_resource_names.sql")),
    (1290, include_str!("../migrations/1290_indexes_for_removal.sql")),
];

/// Why a database cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    #[error(
        "the database is at migration {0} of the Go implementation: bring it to {BASELINE} with the last Go version first"
    )]
    TooOld(i64),
    #[error("apply migration {id}")]
    Apply {
        id: i64,
        #[source]
        err: sqlx::Error,
    },
    #[error("read which migrations the database has")]
    Read(#[from] sqlx::Error),
}

/// Applies missing migrations, each in its own transaction. Safe to run from several processes at once.
pub async fn migrate(connection: &mut PgConnection) -> Result<(), MigrateError> {
    flynn_database::migrate_alone(connection, async |connection| {
        let row = sqlx::query("SELECT count(*), coalesce(max(id), 0) FROM schema_migrations WHERE id <= $1");
        let row = row.bind(BASELINE).fetch_one(&mut *connection).await?;
        match (row.get::<i64, _>(0), row.get::<i64, _>(1)) {
            (BASELINE, _) => {}
            // The Go implementation's schema for an empty database.
            (0, _) => {
                let sql = include_str!("../migrations/0049_baseline.sql");
                let applied = flynn_database::apply_migration(&mut *connection, 1..=BASELINE, sql).await;
                applied.map_err(|err| MigrateError::Apply { id: BASELINE, err })?;
            }
            (_, newest) => return Err(MigrateError::TooOld(newest)),
        }
        for (id, sql) in MIGRATIONS {
            let applied = flynn_database::apply_migration(&mut *connection, id..=id, sql).await;
            applied.map_err(|err| MigrateError::Apply { id, err })?;
        }
        Ok(())
    })
    .await
}
