//! Dumps a database as it was at one moment, while its app keeps writing.
//!
//! mongodump can do that only for a whole server, with a log that an app may not replay. So mongodump only describes the
//! collections, and the peer reads their documents from a snapshot.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bson::{Document, Timestamp, doc};
use flynn_types::error::{ApiError, with_causes};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use tokio::process::Command;
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;
use tracing::warn;

use crate::Connection;
use crate::archive::{Collection, Prelude};
use crate::connection::any_member;
use crate::error::{MongoError, Result};
use crate::replica_set::is_writable;
use crate::server::Server;
use crate::tenants::mongodump;

/// The server's default. It refuses to read from an older snapshot.
const USUAL_HISTORY_SECONDS: i32 = 300;
/// Longer than a backup waits for one database. The history takes room on the disk only until the dump ends.
const DUMP_HISTORY_SECONDS: i32 = 24 * 3600;
/// Each attempt needs a fraction of a second in which the app creates or drops no collection and no index.
const MAX_ATTEMPTS: usize = 30;
/// A primary without a majority steps down sooner.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The server closes a cursor that is idle for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) struct Dumper {
    server: Arc<Server>,
    running_dumps: Mutex<usize>,
}

/// The time of the last write that a dump has.
#[derive(Clone, Copy)]
enum Moment {
    Snapshot(Timestamp),
    /// A member without a majority may have no snapshot of its last writes. It gets no new writes either, so it needs none.
    Idle(Timestamp),
}

type Output = mpsc::Sender<Vec<u8>>;

impl Dumper {
    pub(crate) fn new(server: Arc<Server>) -> Arc<Self> {
        Arc::new(Self { server, running_dumps: Mutex::default() })
    }

    /// Returns an archive, which ends with an error unless it is complete.
    pub(crate) async fn dump(self: Arc<Self>, database: String) -> Result<Body, ApiError> {
        // The task is never aborted, because it has to release the history. It ends when the stream is dropped.
        let (output, mut chunks) = mpsc::channel(1);
        let task = tokio::spawn(async move {
            let written = match self.hold_history().await {
                Ok(()) => self.write(&database, &output).await,
                failed => failed,
            };
            if let Err(err) = self.release_history().await {
                warn!(err = with_causes(&err), "cannot shorten the server's history after a dump");
            }
            written.inspect_err(|err| warn!(database, err = with_causes(err), "a dump has failed"))
        });

        let end = task.map(|ended| match ended {
            Ok(written) => written.map(|()| Vec::new()).map_err(ApiError::from),
            Err(err) => Err(ApiError::internal(err.to_string())),
        });
        let mut archive = stream::poll_fn(move |cx| chunks.poll_recv(cx)).map(Ok).chain(end.into_stream());

        // Only an error before the first byte reaches the caller with its reason.
        let prelude = archive.try_next().await?.unwrap_or_default();
        Ok(Body::from_stream(stream::iter([Ok(prelude)]).chain(archive)))
    }

    /// Counts the dump even if it fails.
    async fn hold_history(&self) -> Result<()> {
        let mut running_dumps = self.running_dumps.lock().await;
        *running_dumps += 1;
        self.set_history(DUMP_HISTORY_SECONDS).await
    }

    async fn release_history(&self) -> Result<()> {
        let mut running_dumps = self.running_dumps.lock().await;
        *running_dumps -= 1;
        if *running_dumps == 0 { self.set_history(USUAL_HISTORY_SECONDS).await } else { Ok(()) }
    }

    async fn set_history(&self, seconds: i32) -> Result<()> {
        let command = doc! { "setParameter": 1, "minSnapshotHistoryWindowInSeconds": seconds };
        self.server.connect().await?.run("admin", command).await.map(drop)
    }

    async fn write(&self, database: &str, output: &Output) -> Result<()> {
        let mut connection = self.server.connect().await?;
        let (prelude, moment) = self.begin(&mut connection, database).await?;
        send(output, prelude.to_bytes()?).await?;

        let collections: Vec<_> = prelude.collections().collect();
        for mut collection in collections {
            if collection.is_view {
                send(output, collection.block(&[])?).await?;
            } else {
                write_documents(&mut connection, database, &mut collection, moment, output).await?;
            }
            send(output, collection.last_block()?).await?;
        }

        if let Moment::Idle(time) = moment
            && time_of(&hello(&mut connection).await?, "opTime")? != time
        {
            return Err(MongoError::Dump("the member has received writes meanwhile".to_owned()));
        }
        Ok(())
    }

    /// Returns a moment with the collections that existed at it. The server lists only the present ones, so the lists from before
    /// and after the moment must agree.
    async fn begin(&self, connection: &mut Connection, database: &str) -> Result<(Prelude, Moment)> {
        let mut before = read_prelude(mongodump(&self.server.settings, database)).await?;
        for _ in 0..MAX_ATTEMPTS {
            let moment = choose_moment(connection).await?;
            let after = read_prelude(mongodump(&self.server.settings, database)).await?;
            if after.has_same_collections(&before) {
                return Ok((after, moment));
            }
            before = after;
        }
        Err(MongoError::Dump("the app keeps creating or dropping collections or indexes".to_owned()))
    }
}

/// Runs mongodump until it has described the collections.
async fn read_prelude(mut mongodump: Command) -> Result<Prelude> {
    let failed = |err: std::io::Error| MongoError::Dump(format!("cannot run mongodump: {err}"));
    let mut child = mongodump.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(failed)?;
    let prelude = Prelude::read(child.stdout.as_mut().expect("it is piped")).await;

    child.start_kill().map_err(failed)?;
    let messages = child.wait_with_output().await.map_err(failed)?.stderr;
    prelude.map_err(|err| {
        let messages = String::from_utf8_lossy(&messages);
        MongoError::Dump(messages.lines().last().map_or_else(|| err.to_string(), str::to_owned))
    })
}

/// Returns the present moment, once a majority has all its writes.
async fn choose_moment(connection: &mut Connection) -> Result<Moment> {
    let deadline = Instant::now() + COMMIT_TIMEOUT;
    let mut status = hello(connection).await?;
    let now = time_of(&status, "opTime")?;

    while is_writable(&status) {
        if time_of(&status, "majorityOpTime").is_ok_and(|committed| committed >= now) {
            return Ok(Moment::Snapshot(now));
        }
        if Instant::now() > deadline {
            return Err(MongoError::Dump("the other members are too far behind".to_owned()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        status = hello(connection).await?;
    }
    Ok(Moment::Idle(time_of(&status, "opTime")?))
}

async fn hello(connection: &mut Connection) -> Result<Document> {
    connection.run("admin", doc! { "hello": 1 }).await
}

fn time_of(hello: &Document, name: &str) -> Result<Timestamp> {
    Ok(hello.get_document("lastWrite")?.get_document(name)?.get_timestamp("ts")?)
}

async fn write_documents(
    connection: &mut Connection,
    database: &str,
    collection: &mut Collection,
    moment: Moment,
    output: &Output,
) -> Result<()> {
    let mut command = doc! { "find": &collection.name, "$readPreference": any_member() };
    if let Moment::Snapshot(time) = moment {
        command.insert("readConcern", doc! { "level": "snapshot", "atClusterTime": time });
    }

    loop {
        let (documents, cursor) = connection.read_batch(database, command).await?;
        send(output, collection.block(&documents)?).await?;
        if cursor == 0 {
            return Ok(());
        }
        command = doc! { "getMore": cursor, "collection": &collection.name };
    }
}

async fn send(output: &Output, bytes: Vec<u8>) -> Result<()> {
    let sent = output.send_timeout(bytes, STALL_TIMEOUT).await;
    sent.map_err(|_| MongoError::Dump("its receiver has stopped reading".to_owned()))
}
