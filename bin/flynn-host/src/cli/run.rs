//! `run`, and printing the output of jobs.

use std::collections::VecDeque;
use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use flynn_attach::{AttachError, LocalIo, Size};
use flynn_cluster_client::Host;
use flynn_host_client::Client as HostClient;
use flynn_types::host::attach::{self, Frame};
use flynn_types::host::{AttachRequest, ContainerConfig, Job, Mount, VolumeBinding, metadata};
use flynn_types::id::JobId;
use flynn_types::image::Artifact;
use flynn_types::resource::Resources;
use rand::seq::IndexedRandom as _;
use uuid::Uuid;

use super::Outcome;
use super::cluster::{all_hosts, connect, named_host};

/// Delay between a forwarded signal and SIGKILL.
const STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);

#[derive(Args)]
pub(super) struct Run {
    /// Host to run on [default: any]
    #[arg(long)]
    host: Option<String>,
    /// Comma separated /host/path:/container/path, writeable
    #[arg(long, value_delimiter = ',', value_name = "MOUNTS")]
    bind: Vec<String>,
    /// Path of a volume that is deleted when the job ends
    #[arg(long, value_name = "PATH")]
    volume: Option<String>,
    /// Resource limits, such as memory=512MB,temp_disk=1G
    #[arg(long, value_name = "LIMITS", default_value = "")]
    limits: String,
    #[arg(long, value_name = "DIR", default_value = "")]
    workdir: String,
    /// Share the host's network, as a system job
    #[arg(long)]
    hostnet: bool,
    /// Comma separated profiles
    #[arg(long, value_delimiter = ',', value_name = "PROFILES")]
    profiles: Vec<String>,
    /// Comma separated capabilities beyond the defaults
    #[arg(long, value_delimiter = ',', value_name = "CAPS")]
    extra_caps: Vec<String>,
    /// File with an image artifact, `-` for stdin
    artifact: String,
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

impl Run {
    pub(super) async fn run(self) -> Outcome {
        let artifact = self.read_artifact()?;
        let cluster = connect()?;
        let host = match &self.host {
            Some(id) => named_host(&cluster, id).await?,
            None => any_host(all_hosts(&cluster).await?)?,
        };
        let tty = flynn_attach::is_interactive();
        let mut job = self.job(&host, &artifact, tty)?;
        if let Some(path) = &self.volume {
            let volume = host.client.create_volume("default", None).await.context("create the volume")?;
            let binding =
                VolumeBinding { target: path.clone(), volume: volume.id, writeable: true, delete_on_stop: true };
            job.config.volumes.push(binding);
        }
        let size = if tty { flynn_attach::size() } else { Size { height: 0, width: 0 } };
        let started = flynn_attach::wait_until_started(host.client.run_attached(job, (size.height, size.width))).await;
        let (job, events) = match started {
            Ok(started) => started,
            Err(error) => return exit_code(Err(error)),
        };
        let local = LocalIo {
            input: Box::new(std::io::stdin()),
            output: Box::new(std::io::stdout()),
            interactive: tty,
            events,
            kill_after: STOP_GRACE_PERIOD,
            message: |line| drop(writeln!(std::io::stderr(), "{line}")), // best effort
        };
        exit_code(flynn_attach::join(job.context("start the job")?, local).await)
    }

    fn read_artifact(&self) -> anyhow::Result<Artifact> {
        let text = match self.artifact.as_str() {
            "" | "-" => std::io::read_to_string(std::io::stdin()).context("read the artifact from stdin")?,
            path => std::fs::read_to_string(path).with_context(|| format!("read artifact {path}"))?,
        };
        serde_json::from_str(&text).context("the artifact is not the JSON of an image artifact")
    }

    fn job(&self, host: &Host, artifact: &Artifact, tty: bool) -> anyhow::Result<Job> {
        let id = JobId::new(&host.id, Uuid::new_v4());
        let mountspecs = artifact.mountspecs();
        if mountspecs.is_empty() {
            bail!("the artifact has no layers: is it an image of type `flynn`?");
        }
        let mut config = ContainerConfig {
            args: self.command.clone(),
            tty,
            stdin: true,
            // Output goes to this terminal, not into a log.
            disable_log: true,
            working_dir: self.workdir.clone(),
            host_network: self.hostnet,
            ..ContainerConfig::default()
        };
        if tty {
            let Size { height, width } = flynn_attach::size();
            let term = std::env::var("TERM").unwrap_or_else(|_| "xterm".into());
            let vars = [("COLUMNS", width.to_string()), ("LINES", height.to_string()), ("TERM", term)];
            config.env.extend(vars.map(|(name, value)| (name.to_owned(), value)));
        }
        for bind in &self.bind {
            let Some((target, location)) = bind.split_once(':') else {
                bail!("invalid bind {bind:?}: it must be /host:/container")
            };
            config.mounts.push(Mount {
                location: location.to_owned(),
                target: target.to_owned(),
                writeable: true,
                ..Mount::default()
            });
        }
        if !self.extra_caps.is_empty() {
            let mut capabilities: Vec<String> =
                flynn_container::DEFAULT_CAPABILITIES.iter().map(|c| (*c).to_owned()).collect();
            capabilities.extend(self.extra_caps.iter().cloned());
            config.linux_capabilities = Some(capabilities);
        }
        // Only system apps may use the host's network. The operator is root on the host anyway.
        let system = self.hostnet.then(|| (metadata::SYSTEM_APP.to_owned(), "true".to_owned()));
        Ok(Job {
            id: id.to_string(),
            mountspecs,
            metadata: system.into_iter().collect(),
            config,
            resources: if self.limits.is_empty() { Resources::default() } else { Resources::parse(&self.limits)? },
            profiles: self.profiles.clone(),
            ..Job::default()
        })
    }
}

/// Converts a job's exit status into that of the command.
fn exit_code(result: Result<u8, AttachError>) -> Outcome {
    match result {
        Ok(status) => Ok(ExitCode::from(status)),
        Err(error) => error.status().map(ExitCode::from).ok_or_else(|| anyhow!("{error}")),
    }
}

fn any_host(hosts: Vec<Host>) -> anyhow::Result<Host> {
    let fit: Vec<usize> = (0..hosts.len()).filter(|n| !hosts[*n].meta.contains_key("drain")).collect();
    let chosen = *fit.choose(&mut rand::rng()).ok_or_else(|| anyhow!("every host is draining"))?;
    hosts.into_iter().nth(chosen).ok_or_else(|| anyhow!("no hosts found"))
}

fn show(stream: u8, payload: &[u8], split_stderr: bool) -> anyhow::Result<()> {
    if stream == attach::STREAM_STDOUT || !split_stderr {
        let mut out = std::io::stdout().lock();
        out.write_all(payload)?;
        out.flush()?;
    } else {
        std::io::stderr().write_all(payload)?;
    }
    Ok(())
}

/// The last lines of an output.
pub(super) struct Tail {
    lines: VecDeque<(u8, Vec<u8>)>,
    limit: usize,
}

impl Tail {
    pub(super) fn new(limit: usize) -> Self {
        Self { lines: VecDeque::new(), limit }
    }

    fn push(&mut self, stream: u8, line: Vec<u8>) {
        self.lines.push_back((stream, line));
        if self.lines.len() > self.limit {
            self.lines.pop_front();
        }
    }
}

/// Copies a job's output to this terminal, or keeps its tail and shows that at the end.
pub(super) async fn copy_output(
    host: &HostClient,
    job: &str,
    flags: u8,
    split_stderr: bool,
    mut tail: Option<Tail>,
) -> anyhow::Result<()> {
    let request = AttachRequest { job_id: job.to_owned(), flags, height: 0, width: 0 };
    let (_sender, mut receiver) = host.attach(&request).await.context("attach to the job")?;
    while let Some(frame) = receiver.next().await.context("the connection to the host broke")? {
        match (frame, &mut tail) {
            (Frame::Data { stream, payload }, Some(tail)) if !payload.is_empty() => tail.push(stream, payload),
            (Frame::Data { stream, payload }, None) => show(stream, &payload, split_stderr)?,
            (Frame::Error(reason), _) => bail!("{reason}"),
            (Frame::Exit(_), _) => break,
            _ => {}
        }
    }
    for (stream, line) in tail.map(|tail| tail.lines).unwrap_or_default() {
        show(stream, &line, split_stderr)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tail_keeps_the_last_lines() {
        let mut tail = Tail::new(2);
        for line in ["a", "b", "c"] {
            tail.push(1, line.into());
        }
        assert_eq!(tail.lines, [(1, b"b".to_vec()), (1, b"c".to_vec())]);
    }
}
