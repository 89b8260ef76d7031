//! Requests about one user and database of an instance. Only the writable primary makes changes.

use std::time::Duration;

use bytes::Bytes;
use flynn_http_client::{ClientError, Download, path_segment};
use flynn_types::database::{DatabaseLimits, DatabaseUsage};
use flynn_types::rotation::DatabaseLogin;
use futures_util::Stream;
use http::{HeaderMap, Method};

use crate::Client;

/// A server builds the indexes after it has read the last byte of a dump.
const LOAD_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// A dump waits for the locks of an app's migration.
const DUMP_STALL_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Clone, Debug)]
pub struct TenantClient {
    http: flynn_http_client::Client,
    path: String,
}

impl Client {
    /// Takes a PostgreSQL primary with all its tenants to this major version. Returns before its standbys have followed.
    pub async fn change_version(&self, major: u32) -> Result<(), ClientError> {
        self.http.clone().with_timeout(LOAD_TIMEOUT).send(Method::PUT, &format!("/version/{major}")).await
    }

    pub fn tenant(&self, user: &str, database: &str) -> TenantClient {
        TenantClient {
            http: self.http.clone(),
            path: format!("/tenants/{}/{}", path_segment(user), path_segment(database)),
        }
    }
}

impl TenantClient {
    /// Creates whatever is missing of the tenant, and sets its password.
    pub async fn ensure(&self, password: &str) -> Result<(), ClientError> {
        self.http.clone().with_basic_auth(password).send(Method::PUT, &self.path).await
    }

    pub async fn remove(&self) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &self.path).await
    }

    /// Creates a further user of the tenant. A peer of an earlier release responds with 404.
    pub async fn ensure_login(&self, login: DatabaseLogin, password: &str) -> Result<(), ClientError> {
        self.http.clone().with_basic_auth(password).send(Method::PUT, &format!("{}/{login}", self.path)).await
    }

    /// Ends such a user with its connections. A peer of an earlier release has none.
    pub async fn remove_login(&self, login: DatabaseLogin) -> Result<(), ClientError> {
        match self.http.send(Method::DELETE, &format!("{}/{login}", self.path)).await {
            Err(err) if err.is_not_found() => Ok(()),
            removed => removed,
        }
    }

    pub async fn usage(&self) -> Result<DatabaseUsage, ClientError> {
        self.http.get_json(&self.path).await
    }

    pub async fn set_limits(&self, limits: &DatabaseLimits) -> Result<DatabaseUsage, ClientError> {
        self.http.send_json(Method::PUT, &format!("{}/limits", self.path), limits).await
    }

    /// The stream ends with an error unless the dump is complete.
    pub async fn dump(&self) -> Result<Download, ClientError> {
        self.dump_with_counts(false).await
    }

    /// PostgreSQL can count the rows of each table first, which reads the whole database once more.
    pub async fn dump_with_counts(&self, counts_rows: bool) -> Result<Download, ClientError> {
        let http = self.http.clone().with_timeout(LOAD_TIMEOUT).with_stall_limit(DUMP_STALL_TIMEOUT);
        http.open(&format!("{}/dump?count={counts_rows}", self.path), &HeaderMap::new()).await
    }

    /// Loads a dump into the tenant, which must be empty.
    pub async fn load(
        &self,
        password: &str,
        dump: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), ClientError> {
        let http = self.http.clone().with_basic_auth(password).with_stall_limit(LOAD_TIMEOUT);
        http.upload(Method::PUT, &format!("{}/dump", self.path), &HeaderMap::new(), dump).await.map(drop)
    }
}
