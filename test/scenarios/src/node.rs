//! One host as its clients see it.

use std::time::Duration;

use anyhow::{Context as _, bail};
use flynn_discoverd_client::Client as Discoverd;
use flynn_harness::leaks::Inventory;
use flynn_harness::{Host, wait_until};
use flynn_host_client::{Client, ClientError};
use flynn_types::host::attach::{self, Frame};
use flynn_types::host::{ActiveJob, AttachRequest, HostStatus, Job, JobStatus};

use crate::{block_on, shell};

/// Timeout for an operation on a healthy cluster.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A host with the clients of its APIs.
#[derive(Clone, Copy, Debug)]
pub struct Node<'a> {
    pub host: Host<'a>,
}

/// A job's output.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Output {
    pub stdout: Vec<String>,
    pub stderr: Vec<String>,
    /// The exit status, if the output was followed until the job exited.
    pub exit: Option<i32>,
}

impl<'a> Node<'a> {
    pub fn of(host: Host<'a>) -> Self {
        Self { host }
    }

    /// The client of port 1113; goes through the harness, so it works from outside of the host and when that is cut
    /// off.
    pub fn api(&self) -> Client {
        Client::new(&self.host.url(1113).expect("the harness forwards ports"), None).expect("the harness gives URLs")
    }

    /// The client of port 1111. Use it only for reads, which every host serves itself. A write may be redirected to an
    /// address that is unreachable from outside the hosts.
    pub fn discoverd(&self) -> Discoverd {
        Discoverd::from_list(&self.host.url(1111).expect("the harness forwards ports")).expect("the harness gives URLs")
    }

    pub fn status(&self) -> Result<HostStatus, ClientError> {
        block_on(self.api().status())
    }

    /// Adds a job, retrying while the host responds with 429.
    pub fn add(&self, job: &Job) -> anyhow::Result<()> {
        let api = self.api();
        wait_until(SETTLE_TIMEOUT, "the job is accepted", || match block_on(api.add_job(job)) {
            Err(ClientError::Status { status: 429, error }) => Err(error.message),
            other => Ok(other),
        })?
        .with_context(|| format!("add job {}", job.id))
    }

    /// Adds a job and waits until it is running.
    pub fn run(&self, job: &Job) -> anyhow::Result<ActiveJob> {
        self.add(job)?;
        self.wait_for_status(&job.id, JobStatus::Running, SETTLE_TIMEOUT)
    }

    /// Runs a job until it exits.
    pub fn run_to_end(&self, job: &Job) -> anyhow::Result<(ActiveJob, Output)> {
        self.add(job)?;
        let exited = self.wait_until_exited(&job.id, SETTLE_TIMEOUT)?;
        let output = if exited.status == JobStatus::Failed { Output::default() } else { self.output(&job.id)? };
        Ok((exited, output))
    }

    pub fn job(&self, id: &str) -> Result<ActiveJob, ClientError> {
        block_on(self.api().job(id))
    }

    /// Waits for a status, and fails at once when the job has a different final one.
    pub fn wait_for_status(&self, id: &str, status: JobStatus, limit: Duration) -> anyhow::Result<ActiveJob> {
        let found = wait_until(limit, &format!("job {id} is {}", status.as_str()), || match self.job(id) {
            Ok(job) if job.status == status || !job.status.is_active() => Ok(job),
            Ok(job) => Err(format!("{} (waits for {:?})", job.status.as_str(), job.waiting_for)),
            Err(err) => Err(err.to_string()),
        })?;
        if found.status != status {
            bail!("job {id} is {}, not {}: {:?}", found.status.as_str(), status.as_str(), found.error);
        }
        Ok(found)
    }

    /// Waits until the job has any final status.
    pub fn wait_until_exited(&self, id: &str, limit: Duration) -> anyhow::Result<ActiveJob> {
        wait_until(limit, &format!("job {id} has ended"), || match self.job(id) {
            Ok(job) if !job.status.is_active() => Ok(job),
            Ok(job) => Err(format!("{} (waits for {:?})", job.status.as_str(), job.waiting_for)),
            Err(err) => Err(err.to_string()),
        })
    }

    /// Stops a job that may have exited already.
    pub fn stop(&self, id: &str) -> anyhow::Result<()> {
        match block_on(self.api().stop_job(id)) {
            Err(err) if err.status() != Some(409) => Err(err).with_context(|| format!("stop job {id}")),
            _ => self.wait_until_exited(id, SETTLE_TIMEOUT).map(drop),
        }
    }

    /// Returns the job's output so far.
    pub fn output(&self, id: &str) -> anyhow::Result<Output> {
        self.attach(id, attach::FLAG_LOGS, SETTLE_TIMEOUT)
    }

    /// Everything the job writes until it exits.
    pub fn follow(&self, id: &str, limit: Duration) -> anyhow::Result<Output> {
        self.attach(id, attach::FLAG_LOGS | attach::FLAG_STREAM, limit)
    }

    fn attach(&self, id: &str, flags: u8, limit: Duration) -> anyhow::Result<Output> {
        let flags = attach::FLAG_STDOUT | attach::FLAG_STDERR | flags;
        let request = AttachRequest { job_id: id.to_owned(), flags, height: 0, width: 0 };
        let api = self.api();
        let mut output = Output::default();
        let read = async {
            let (_sender, mut receiver) = api.attach_existing(&request).await?;
            while let Some(frame) = receiver.next().await? {
                match frame {
                    Frame::Data { stream: attach::STREAM_STDOUT, payload } => push(&mut output.stdout, &payload),
                    Frame::Data { stream: attach::STREAM_STDERR, payload } => push(&mut output.stderr, &payload),
                    Frame::Exit(status) => output.exit = Some(status),
                    Frame::Error(reason) => bail!("the host says {reason:?}"),
                    _ => {}
                }
            }
            Ok(())
        };
        let read = block_on(async { tokio::time::timeout(limit * flynn_test_support::timeout::factor(), read).await });
        let seen = (output.stdout.len(), output.stderr.len());
        read.with_context(|| format!("the output of {id} does not end; so far {seen:?} lines"))??;
        Ok(output)
    }

    /// Waits until the job has written a line that `is_match` accepts.
    pub fn wait_for_line(&self, id: &str, what: &str, is_match: impl Fn(&str) -> bool) -> anyhow::Result<Output> {
        wait_until(SETTLE_TIMEOUT, &format!("job {id} writes {what}"), || match self.output(id) {
            Ok(output) if output.stdout.iter().chain(&output.stderr).any(|line| is_match(line)) => Ok(output),
            Ok(output) => Err(format!("{output:?}")),
            Err(err) => Err(format!("{err:#}")),
        })
    }

    /// Runs one job and returns the host's inventory. The first job mounts the image's layers and creates the parent
    /// cgroups, which both remain.
    pub fn baseline(&self) -> anyhow::Result<Inventory> {
        let fresh = self.host.inventory()?;
        let job = shell(self.host, "true");
        self.run_to_end(&job)?;
        wait_until(SETTLE_TIMEOUT, "the first job has left", || {
            let now = self.host.inventory().map_err(|err| vec![err.to_string()])?;
            let mut leaked = now.added_since(&fresh);
            let stays = |line: &str| line.contains("/layers/") || line.starts_with("control group ");
            leaked.retain(|line| line.contains(&job.id) || !stays(line) && !is_transient(line));
            if leaked.is_empty() { Ok(now) } else { Err(leaked) }
        })
    }

    /// Waits until the host has no resources beyond those in `before`.
    pub fn wait_until_no_leaks(&self, before: &Inventory) -> anyhow::Result<()> {
        wait_until(SETTLE_TIMEOUT, &format!("nothing is left on {}", self.host.id()), || {
            let now = self.host.inventory().map_err(|err| vec![err.to_string()])?;
            let mut leaked = now.added_since(before);
            // After a power cut, the host itself has a new network namespace.
            let namespaces = |inventory: &Inventory| inventory.network_namespaces.len();
            leaked.retain(|line| !line.starts_with("network namespace ") || namespaces(&now) > namespaces(before));
            leaked.retain(|line| !is_transient(line));
            if leaked.is_empty() { Ok(()) } else { Err(leaked) }
        })
    }
}

/// Running scripts keep starting `sleep`, and PostgreSQL starts a process per connection. If one leaks, its cgroup
/// reveals it.
fn is_transient(line: &str) -> bool {
    line.starts_with("process ") && [" sleep 0.", " postgres: "].iter().any(|command| line.contains(command))
}

fn push(lines: &mut Vec<String>, payload: &[u8]) {
    if !payload.is_empty() {
        lines.push(String::from_utf8_lossy(payload).trim_end_matches('\n').to_owned());
    }
}
