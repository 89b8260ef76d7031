//! The part of a peer's API through which the controller creates, copies and limits the databases of apps.
//!
//! A *tenant* is one user with one database. The caller chooses names and password, so it can repeat every request.

use std::io;
use std::process::Stdio;
use std::sync::Arc;

use async_trait::async_trait;
use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::{FromRequestParts, Path, RawQuery, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use flynn_http::{Authorization, Failure};
use flynn_identity::{Allow, Endpoints, Right};
use flynn_types::backup::DumpHeader;
use flynn_types::database::{DatabaseLimits, DatabaseUsage};
use flynn_types::error::ApiError;
use flynn_types::rotation::DatabaseLogin;
use flynn_types::secret::Secret;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio_util::io::{ReaderStream, StreamReader};
use tokio_util::task::AbortOnDropHandle;

const MAX_MESSAGE_BYTES: u64 = 4 << 10;
const MAX_HEADER_BYTES: u64 = 64 << 20;

/// Both names, like the password, have only letters, digits, `_` and `-`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tenant {
    pub user: String,
    pub database: String,
}

/// An engine's way to manage tenants.
///
/// Usage and dumps need only a running server, so that the last peer of an instance can be backed up. For everything else, a peer
/// that is not the writable primary fails with [`ApiError::unavailable`].
#[async_trait]
pub trait Tenants: Send + Sync + 'static {
    /// Creates whatever is missing of the tenant, and sets its password. A new password closes the tenant's connections.
    async fn ensure(&self, tenant: &Tenant, password: &Secret) -> Result<(), ApiError>;

    /// Removes the tenant with its data and its connections. Succeeds if there is no such tenant.
    async fn remove(&self, tenant: &Tenant) -> Result<(), ApiError>;

    /// Creates whatever is missing of a further user of the tenant, and sets its password. Its connections stay.
    async fn ensure_login(&self, tenant: &Tenant, login: DatabaseLogin, password: &Secret) -> Result<(), ApiError>;

    /// Ends such a user with its connections. Succeeds if there is none.
    async fn remove_login(&self, tenant: &Tenant, login: DatabaseLogin) -> Result<(), ApiError>;

    async fn usage(&self, tenant: &Tenant) -> Result<DatabaseUsage, ApiError>;

    async fn set_limits(&self, tenant: &Tenant, limits: DatabaseLimits) -> Result<(), ApiError>;

    /// Returns a command that writes a consistent dump, which a tenant with other names can load.
    async fn dump_command(&self, tenant: &Tenant) -> Result<Command, ApiError>;

    /// Returns a command that reads such a dump into an empty tenant, with no more than the tenant's own rights.
    async fn load_command(&self, tenant: &Tenant, password: &Secret) -> Result<Command, ApiError>;

    /// An engine may put a [`DumpHeader`] before the output of its command.
    async fn dump(&self, tenant: &Tenant, _counts_rows: bool) -> Result<Body, Failure> {
        stream_output(self.dump_command(tenant).await?)
    }

    /// Gets that header after the rest of the dump was loaded.
    async fn apply_header(&self, _tenant: &Tenant, _header: DumpHeader) -> Result<(), ApiError> {
        Ok(())
    }
}

type Engine = State<Arc<dyn Tenants>>;

/// Requests that need the tenant's password carry it as Basic authentication.
pub fn endpoints() -> Endpoints<Arc<dyn Tenants>> {
    const MANAGERS: Allow = Allow::HostsAnd(Right::ManageDatabases);
    Endpoints::default()
        .route(Method::PUT, "/tenants/{user}/{database}", MANAGERS, ensure)
        .route(Method::DELETE, "/tenants/{user}/{database}", MANAGERS, remove)
        .route(Method::GET, "/tenants/{user}/{database}", MANAGERS, usage)
        .route(Method::PUT, "/tenants/{user}/{database}/limits", MANAGERS, set_limits)
        .route(Method::PUT, "/tenants/{user}/{database}/interim", MANAGERS, ensure_interim)
        .route(Method::DELETE, "/tenants/{user}/{database}/interim", MANAGERS, remove_interim)
        .route(Method::PUT, "/tenants/{user}/{database}/read-only", MANAGERS, ensure_read_only)
        .route(Method::DELETE, "/tenants/{user}/{database}/read-only", MANAGERS, remove_read_only)
        .route(Method::GET, "/tenants/{user}/{database}/dump", MANAGERS, dump)
        .route(Method::PUT, "/tenants/{user}/{database}/dump", MANAGERS, load)
}

pub(crate) fn is_plain(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && !text.starts_with('-')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
}

impl<S: Send + Sync> FromRequestParts<S> for Tenant {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        match Path::<(String, String)>::from_request_parts(parts, state).await {
            Ok(Path((user, database))) if is_plain(&user) && is_plain(&database) => Ok(Self { user, database }),
            _ => Err(ApiError::validation("", "the name of the user or of the database is invalid").into()),
        }
    }
}

fn password(headers: &HeaderMap) -> Result<Secret, ApiError> {
    let password = Authorization::basic_password(headers).filter(|password| is_plain(password));
    password.map(Secret::new).ok_or_else(|| ApiError::validation("", "the password is missing or invalid"))
}

async fn ensure(State(engine): Engine, tenant: Tenant, headers: HeaderMap) -> Result<(), Failure> {
    Ok(engine.ensure(&tenant, &password(&headers)?).await?)
}

async fn remove(State(engine): Engine, tenant: Tenant) -> Result<(), Failure> {
    Ok(engine.remove(&tenant).await?)
}

async fn ensure_interim(State(engine): Engine, tenant: Tenant, headers: HeaderMap) -> Result<(), Failure> {
    Ok(engine.ensure_login(&tenant, DatabaseLogin::Interim, &password(&headers)?).await?)
}

async fn remove_interim(State(engine): Engine, tenant: Tenant) -> Result<(), Failure> {
    Ok(engine.remove_login(&tenant, DatabaseLogin::Interim).await?)
}

async fn ensure_read_only(State(engine): Engine, tenant: Tenant, headers: HeaderMap) -> Result<(), Failure> {
    Ok(engine.ensure_login(&tenant, DatabaseLogin::ReadOnly, &password(&headers)?).await?)
}

async fn remove_read_only(State(engine): Engine, tenant: Tenant) -> Result<(), Failure> {
    Ok(engine.remove_login(&tenant, DatabaseLogin::ReadOnly).await?)
}

async fn usage(State(engine): Engine, tenant: Tenant) -> Result<Json<DatabaseUsage>, Failure> {
    Ok(Json(engine.usage(&tenant).await?))
}

async fn set_limits(
    engine: Engine,
    tenant: Tenant,
    flynn_http::Json(limits): flynn_http::Json<DatabaseLimits>,
) -> Result<Json<DatabaseUsage>, Failure> {
    engine.set_limits(&tenant, limits).await?;
    usage(engine, tenant).await
}

async fn dump(State(engine): Engine, tenant: Tenant, RawQuery(query): RawQuery) -> Result<Body, Failure> {
    engine.dump(&tenant, query.as_deref() == Some("count=true")).await
}

/// Returns a program's output. A program that fails breaks the connection, so that nobody takes a part for the whole.
pub fn stream_output(mut command: Command) -> Result<Body, Failure> {
    let mut child = spawn(command.stdin(Stdio::null()).stdout(Stdio::piped()))?;
    let output = ReaderStream::with_capacity(child.stdout.take().expect("it is piped"), 64 << 10);

    let outcome = AbortOnDropHandle::new(tokio::spawn(wait_for_success(child)));
    let end = outcome
        .map(|outcome| outcome?.inspect_err(|err| tracing::warn!(%err, "a dump has failed")).map(|()| Bytes::new()));
    Ok(Body::from_stream(output.chain(end.into_stream())))
}

async fn load(State(engine): Engine, tenant: Tenant, headers: HeaderMap, body: Body) -> Result<(), Failure> {
    let mut command = engine.load_command(&tenant, &password(&headers)?).await?;
    let mut child = spawn(command.stdin(Stdio::piped()).stdout(Stdio::null()))?;
    let mut input = child.stdin.take().expect("it is piped");

    let feeding = async move {
        let mut dump = StreamReader::new(body.into_data_stream().map_err(io::Error::other).fuse());
        let mut header = DumpHeader::default();
        if dump.fill_buf().await?.starts_with(b"{") {
            let mut line = Vec::new();
            (&mut dump).take(MAX_HEADER_BYTES).read_until(b'\n', &mut line).await?;
            header = serde_json::from_slice(&line)?;
        }

        let mut chunks = ReaderStream::with_capacity(dump, 64 << 10);
        while let Some(chunk) = chunks.next().await {
            let _ = input.write_all(&chunk?).await; // the program says why it has stopped reading
        }
        Ok(header)
    };

    let (fed, loaded): (io::Result<DumpHeader>, _) = tokio::join!(feeding, wait_for_success(child));
    let header = fed.and_then(|header| loaded.map(|()| header));
    let header = header.map_err(|err| ApiError::internal(format!("cannot load the dump: {err}")))?;
    Ok(engine.apply_header(&tenant, header).await?)
}

fn spawn(command: &mut Command) -> Result<Child, ApiError> {
    let child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn();
    child.map_err(|err| ApiError::internal(format!("cannot start {}: {err}", command.as_std().get_program().display())))
}

/// Fails with the start of the program's messages.
async fn wait_for_success(mut child: Child) -> io::Result<()> {
    let (mut errors, mut message) = (child.stderr.take().expect("it is piped"), Vec::new());
    (&mut errors).take(MAX_MESSAGE_BYTES).read_to_end(&mut message).await?;
    tokio::io::copy(&mut errors, &mut tokio::io::sink()).await?;

    let status = child.wait().await?;
    if status.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("{status}: {}", String::from_utf8_lossy(&message).trim())))
    }
}
