//! The roles of a tenant beside its owner: one with the owner's rights for a rotation, and one that only reads.

use flynn_sirenia::tenants::Tenant;
use flynn_types::rotation::DatabaseLogin;
use flynn_types::secret::Secret;
use tracing::warn;

use crate::database::Postgres;
use crate::error::PostgresError;
use crate::sql::{Sql, SqlError};

const GRANT_READING: &str = include_str!("grant_reading.sql");
const REVOKE_GUESTS: &str = include_str!("revoke_guests.sql");
/// Matches the owners of databases and their further roles, but none of the platform's roles.
const TENANT_ROLES: &str = "^([a-z]+_)?[0-9a-f]{28,32}$";

pub(crate) async fn has_role(sql: &mut Sql, role: &str) -> Result<bool, SqlError> {
    sql.query_bool(&format!("SELECT to_regrole('\"{role}\"') IS NOT NULL")).await
}

/// `sql` waits for the sync, so its last statement also confirms the grants.
pub(crate) async fn ensure(
    server: &Postgres,
    sql: &mut Sql,
    tenant: &Tenant,
    login: DatabaseLogin,
    password: &Secret,
) -> Result<(), PostgresError> {
    let Tenant { user: owner, database } = tenant;
    let role = login.user(owner);
    if !has_role(sql, &role).await? {
        sql.change_catalog(&format!(r#"CREATE ROLE "{role}""#)).await?;
    }

    let own_settings = match login {
        // Tables that an app creates meanwhile must belong to the owner.
        DatabaseLogin::Interim => format!(r#"GRANT "{owner}" TO "{role}"; ALTER ROLE "{role}" SET role = '{owner}'"#),
        DatabaseLogin::ReadOnly => {
            let mut in_database = server.sql_in_app_database(database).await?;
            in_database.execute(format!("SET flynn.owner = '{owner}'; SET flynn.reader = '{role}'")).await?;
            in_database.change_catalog(GRANT_READING).await?;
            in_database.close().await;
            format!(
                r#"GRANT CONNECT ON DATABASE "{database}" TO "{role}";
                   ALTER ROLE "{role}" SET default_transaction_read_only = on"#
            )
        }
    };

    // A session gets the settings of the role that logs in, such as the app's search path and its limit of temporary files.
    let connections = format!("SELECT rolconnlimit::text FROM pg_roles WHERE rolname = '{owner}'");
    let connections = sql.query_text(&connections).await?.unwrap_or_default();
    sql.change_catalog(&format!(
        r#"DELETE FROM pg_db_role_setting WHERE setrole = '"{role}"'::regrole;
           INSERT INTO pg_db_role_setting
             SELECT setdatabase, '"{role}"'::regrole, setconfig FROM pg_db_role_setting WHERE setrole = '"{owner}"'::regrole;
           {own_settings};
           ALTER ROLE "{role}" LOGIN CONNECTION LIMIT {connections} PASSWORD '{}'"#,
        password.expose()
    ))
    .await?;
    Ok(())
}

/// Ends the access that the owner has granted to other tenants, which would outlast any change of the owner's password.
pub(crate) async fn remove_guests(sql: &mut Sql, Tenant { user: owner, database }: &Tenant) -> Result<(), SqlError> {
    let further: Vec<_> = DatabaseLogin::ALL.iter().map(|login| login.user(owner)).collect();
    let own = format!("^({owner}|{})$", further.join("|"));

    sql.execute(format!(
        "SET flynn.database = '{database}'; SET flynn.tenants = '{TENANT_ROLES}'; SET flynn.own = '{own}'"
    ))
    .await?;
    sql.change_catalog(REVOKE_GUESTS).await?;
    sql.execute(format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
         WHERE datname = '{database}' AND usename ~ '{TENANT_ROLES}' AND usename !~ '{own}'"
    ))
    .await
}

/// Drops a role that can no longer log in. The owner gets whatever the role has created.
pub(crate) async fn drop_role(server: &Postgres, sql: &mut Sql, tenant: &Tenant, role: &str) {
    let dropping = async {
        if sql.has_database(&tenant.database).await? {
            let mut in_database = server.sql_in_app_database(&tenant.database).await?;
            let owner = &tenant.user;
            in_database
                .change_catalog(&format!(r#"REASSIGN OWNED BY "{role}" TO "{owner}"; DROP OWNED BY "{role}""#))
                .await?;
            in_database.close().await;
        }
        sql.change_catalog(&format!(r#"DROP ROLE IF EXISTS "{role}""#)).await?;
        Ok::<_, PostgresError>(())
    };

    // A migration may hold a lock, or a restore may have left grants in a replaced database.
    if let Err(err) = dropping.await {
        warn!(role, err = flynn_types::error::with_causes(&err), "a role stays, but cannot log in");
    }
}
