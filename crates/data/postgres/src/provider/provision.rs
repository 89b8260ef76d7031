//! Creates and removes a database together with its role.

use flynn_types::secret::Secret;
use rand::RngExt as _;
use tracing::warn;

use crate::logins::has_role;
use crate::quota::DEFAULT_APP_CONNECTIONS;
use crate::sql::{Sql, SqlError};

/// An app's credentials. Each part has 32 hexadecimal digits, so it is safe in SQL and URLs.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Credentials {
    pub(super) user: String,
    pub(super) password: Secret,
    pub(super) database: String,
}

/// Names a resource: `/databases/<user>:<database>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ResourceId {
    pub(super) user: String,
    database: String,
}

impl Credentials {
    pub(super) fn random() -> Self {
        let name = || hex::encode(rand::rng().random::<[u8; 16]>());
        Self { user: name(), password: name().into(), database: name() }
    }

    pub(super) fn id(&self) -> ResourceId {
        ResourceId { user: self.user.clone(), database: self.database.clone() }
    }
}

impl std::fmt::Display for ResourceId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "/databases/{}:{}", self.user, self.database)
    }
}

impl ResourceId {
    /// Existing clusters have names of other lengths, but only with these characters.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (user, database) = text.strip_prefix("/databases/").unwrap_or(text).split_once(':')?;
        let name = |text: &str| is_plain(text).then(|| text.to_owned());
        Some(Self { user: name(user)?, database: name(database)? })
    }
}

/// Whether a name or a password is safe between quotes in SQL.
pub(super) fn is_plain(text: &str) -> bool {
    let has_plain_characters = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-');
    has_plain_characters && (1..=63).contains(&text.len())
}

/// Lets a role without a database log in with this password. Both must be plain.
pub(super) async fn ensure_login(sql: &mut Sql, role: &str, password: &Secret) -> Result<(), SqlError> {
    let verb = if has_role(sql, role).await? { "ALTER" } else { "CREATE" };
    sql.change_catalog(&format!("{verb} ROLE \"{role}\" LOGIN PASSWORD '{}'", password.expose())).await
}

/// Creates the role and the database. Rolls back if a step fails.
pub(super) async fn create(sql: &mut Sql, credentials: &Credentials) -> Result<(), SqlError> {
    let Credentials { user, password, database } = credentials;
    let steps = [
        format!(
            "CREATE ROLE \"{user}\" LOGIN CONNECTION LIMIT {DEFAULT_APP_CONNECTIONS} PASSWORD '{}'",
            password.expose()
        ),
        // An empty record of limits stands for the cluster's defaults, which the primary's peer applies in a moment.
        format!("COMMENT ON ROLE \"{user}\" IS '{{}}'"),
        format!("CREATE DATABASE \"{database}\" OWNER \"{user}\""),
        format!("REVOKE CONNECT ON DATABASE \"{database}\" FROM PUBLIC"),
        format!("GRANT ALL ON DATABASE \"{database}\" TO \"{user}\""),
    ];
    for step in steps {
        if let Err(err) = sql.execute(step).await {
            if let Err(cause) = remove(sql, &credentials.id()).await {
                warn!(id = %credentials.id(), err = &cause as &dyn std::error::Error, "cannot roll back a new database");
            }
            return Err(err);
        }
    }
    Ok(())
}

/// Removes the database and the role, closing their connections. Idempotent, because the response to an earlier request
/// may have been lost.
pub(super) async fn remove(sql: &mut Sql, id: &ResourceId) -> Result<(), SqlError> {
    let ResourceId { user, database } = id;
    sql.execute(format!("DROP DATABASE IF EXISTS \"{database}\" WITH (FORCE)")).await?;
    for login in flynn_types::rotation::DatabaseLogin::ALL {
        sql.change_catalog(&format!("DROP ROLE IF EXISTS \"{}\"", login.user(user))).await?;
    }
    sql.change_catalog(&format!("DROP ROLE IF EXISTS \"{user}\"")).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_two_names_that_need_no_quotes() {
        let credentials = Credentials::random();
        let id = credentials.id().to_string();
        assert_eq!(ResourceId::parse(&id), Some(credentials.id()));
        let digits = |text: &str| text.len() == 32 && text.bytes().all(|b| b.is_ascii_hexdigit());
        assert!(
            [&credentials.user, credentials.password.expose(), &credentials.database].iter().all(|text| digits(text))
        );
        for wrong in ["", "x", "/databases/x", "/databases/x:", ":y", "a:b:c", "a\"b:c", "a:b c", "/other/a:b"] {
            assert_eq!(ResourceId::parse(wrong), None, "{wrong:?}");
        }
    }
}
