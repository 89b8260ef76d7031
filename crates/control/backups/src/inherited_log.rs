//! Fills the databases of a cluster that is being bootstrapped from the archived log of the cluster that it replaces.
//!
//! The former cluster may still be alive. Its rows therefore never enter our `archived_logs`, so that the archiver neither
//! continues nor deletes its series.

use std::collections::BTreeMap;
use std::io;

use chrono::{DateTime, Utc};
use flynn_backup_plan::logs::{Archived, times};
use flynn_core::ApiState;
use flynn_destination::Bucket;
use flynn_destination::streams::{self, Chunks};
use flynn_instances::{request_error, tenant};
use flynn_sirenia_client::TenantClient;
use flynn_store::Result;
use flynn_types::controller::Resource;
use flynn_types::engine::{Engine, PLATFORM_SERVER, ResourceOptions, TenantId};
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::{ReaderStream, StreamReader};
use uuid::Uuid;

use crate::failure::failure;
use crate::source;

const CHUNK_BYTES: usize = 64 << 10;

/// The reason for each resource that has not got its data, by its id.
pub(crate) type Failures = BTreeMap<String, String>;

/// The objects of the bucket that bring one server to a time.
pub(crate) struct Replay<'a> {
    api: &'a ApiState,
    bucket: Bucket,
    time: DateTime<Utc>,
    needed: Vec<Archived>,
}

impl<'a> Replay<'a> {
    pub(crate) async fn find(
        api: &'a ApiState,
        bucket: Bucket,
        writer: &str,
        server: &str,
        time: DateTime<Utc>,
    ) -> Result<Self> {
        let mut records = Vec::new();
        for row in bucket.log_rows(writer, server).await? {
            records.push(serde_json::from_str(&row).map_err(io::Error::from)?);
        }

        let Some(needed) = times::needed_for(&records, time) else {
            return Err(failure(format!("the index in the bucket lacks the log of {server} at that time")));
        };
        Ok(Self { api, bucket, time, needed })
    }

    /// Replays PostgreSQL once for all resources. MariaDB replays each on its own, because an app's statements run with all rights.
    ///
    /// Fails only if a database in the platform's server has lost the data that it had.
    pub(crate) async fn fill(&self, resources: &[Resource]) -> Result<Failures> {
        let mut failures = Failures::new();
        if source::server_of(&resources[0]).1 == Engine::POSTGRES.process {
            self.fill_together(resources, &mut failures).boxed().await?;
            return Ok(failures);
        }

        for resource in resources {
            let filling = async { self.load_into_instance(resource, self.start(resource, &[]).await?).await };
            if let Err(err) = filling.boxed().await {
                failures.insert(resource.id.clone(), err.message());
            }
        }
        Ok(failures)
    }

    async fn start(&self, resource: &Resource, env: &[(&str, &str)]) -> Result<Chunks> {
        // The job runs the server's release, which has the former cluster's image until the server has started here.
        tenant::start_server(self.api, resource).boxed().await?;
        source::replay(self.api, self.bucket.clone(), self.needed.clone(), resource, self.time, env).boxed().await
    }

    async fn fill_together(&self, resources: &[Resource], failures: &mut Failures) -> Result<()> {
        let tenants: Vec<_> =
            resources.iter().map(source::names_of).map(|(user, name)| format!("{user}:{name}")).collect();
        let started = self.start(&resources[0], &[("TENANTS", &tenants.join(" "))]).await;
        let output = started.unwrap_or_else(|err| futures_util::stream::iter([Err(err.into())]).boxed());
        let mut output = StreamReader::new(output.fuse());

        for (index, resource) in resources.iter().enumerate() {
            let outcome = match read_heading(&mut output).await {
                Ok(Heading::Dump { length }) => {
                    feed((&mut output).take(length), |dump| self.load(resource, dump).boxed()).await?
                }
                Ok(Heading::Failure(reason)) => Err(failure(reason)),
                Err(err) => {
                    failures.extend(resources[index..].iter().map(|it| (it.id.clone(), err.to_string())));
                    break;
                }
            };
            if let Err(err) = outcome {
                failures.insert(resource.id.clone(), err.message());
            }
        }
        Ok(())
    }

    async fn load_into_instance(&self, resource: &Resource, dump: Chunks) -> Result<()> {
        // The options matter only for a server that has yet to start.
        tenant::restore(self.api, resource, &ResourceOptions::default(), dump).boxed().await
    }

    /// The outer error is that of [`Self::fill`].
    async fn load(&self, resource: &Resource, dump: Chunks) -> Result<Result<()>> {
        if TenantId::parse(&resource.external_id).is_some() {
            return Ok(self.load_into_instance(resource, dump).await);
        }

        // This database has come back with the platform's dump. It stays until the replay has loaded beside it.
        let name = format!("replay{}", resource.id.replace('-', ""));
        let trial = flynn_instances::primary(self.api, PLATFORM_SERVER).await?.tenant(&name, &name);
        let loaded = load_afresh(&trial, dump).boxed().await;
        if loaded.is_ok() {
            self.copy_over(&trial, resource).boxed().await?;
        }
        trial.remove().await.map_err(request_error)?;
        Ok(loaded)
    }

    async fn copy_over(&self, trial: &TenantClient, resource: &Resource) -> Result<()> {
        let dump = streams::from_body(trial.dump().await.map_err(request_error)?.bytes);
        load_afresh(&tenant::client(self.api, resource).await?, dump).boxed().await?;
        tenant::set_usable(self.api, resource, true).boxed().await
    }
}

/// Leaves the tenant with a password that nobody knows.
async fn load_afresh(tenant: &TenantClient, dump: Chunks) -> Result<()> {
    let password = Uuid::new_v4().simple().to_string();
    tenant.remove().await.map_err(request_error)?;
    tenant.ensure(&password).await.map_err(request_error)?;
    tenant::load(tenant, &Engine::POSTGRES, &password, dump).await
}

/// The line with which PostgreSQL's replay begins the part of each tenant.
#[derive(Debug, PartialEq, Eq)]
enum Heading {
    Dump { length: u64 },
    Failure(String),
}

async fn read_heading(output: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Heading> {
    let mut line = String::new();
    output.read_line(&mut line).await?;

    let heading = match line.trim().split_once(' ') {
        Some(("dump", length)) => length.parse().ok().map(|length| Heading::Dump { length }),
        Some(("failed", reason)) => Some(Heading::Failure(reason.to_owned())),
        _ => None,
    };
    heading.ok_or_else(|| io::Error::other("the replay has ended early"))
}

/// Lets `load` read one part of a longer stream, and skips the rest of the part if `load` ends early.
async fn feed<F: Future>(mut part: impl AsyncRead + Unpin, load: impl FnOnce(Chunks) -> F) -> F::Output {
    let (sender, receiver) = mpsc::channel(1);
    let feeding = async {
        let mut chunks = ReaderStream::with_capacity(&mut part, CHUNK_BYTES);
        while let Some(chunk) = chunks.next().await {
            let _ = sender.send(chunk).await; // the load reports why it has stopped reading
        }
        drop(sender);
        std::future::pending().await
    };

    let outcome = tokio::select! {
        outcome = load(ReceiverStream::new(receiver).boxed()) => outcome,
        outcome = feeding => outcome,
    };
    let _ = tokio::io::copy(&mut part, &mut tokio::io::sink()).await; // the next heading fails too
    outcome
}

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt as _;

    use super::*;

    #[tokio::test]
    async fn a_database_that_does_not_load_costs_the_next_one_nothing() {
        let large = "x".repeat(10 * CHUNK_BYTES);
        let text = format!("dump {}\n{large}failed it was dropped\ndump 4\nrows", large.len());
        let mut output = text.as_bytes();

        assert_eq!(read_heading(&mut output).await.unwrap(), Heading::Dump { length: large.len() as u64 });
        feed((&mut output).take(large.len() as u64), async |mut dump| drop(dump.next().await)).await;
        assert_eq!(read_heading(&mut output).await.unwrap(), Heading::Failure("it was dropped".to_owned()));

        assert_eq!(read_heading(&mut output).await.unwrap(), Heading::Dump { length: 4 });
        let chunks: Vec<_> = feed((&mut output).take(4), |dump| dump.try_collect()).await.unwrap();
        assert_eq!(chunks.concat(), b"rows");
        assert!(read_heading(&mut output).await.is_err());
    }
}
