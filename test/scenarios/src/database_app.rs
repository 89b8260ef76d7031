//! An app on three hosts that keeps writing to every engine through its usual library.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use flynn_discoverd_client::SWITCH_OVER_META;
use flynn_harness::{Host, wait_until};
use flynn_types::host::{ActiveJob, metadata};
use serde::Deserialize;
use serde_json::json;

use crate::{Node, Platform, User, block_on};

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// Well below the time after which the mark of a switch-over expires.
const UNMARK_TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// A report reads every key that was written, which takes a while after an hour.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);
const SETUP: &str = r#"tables="CREATE TABLE writes (id char(32) PRIMARY KEY);
        CREATE TABLE locks (id varchar(9) PRIMARY KEY); INSERT INTO locks VALUES ('postgres'), ('pool'), ('mysql')"
    flynn pg psql -- -c "$tables"; flynn mysql console -- -e "$tables"; flynn scale web=1"#;

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    PowerCut,
    Partition,
    Drain,
}

impl Fault {
    fn is_sudden(self) -> bool {
        !matches!(self, Self::Drain)
    }
}

/// The answer of `database_app.py` about one store, or about Celery's tasks.
#[derive(Debug, Deserialize)]
struct Writes {
    #[serde(default)]
    lost: u64,
    pause: f64,
    last: f64,
}

/// The longest time without a write, in seconds, by provider. `celery` is that without a task, and `locks` the time
/// until the locks of a job on a lost host were free.
type Pauses = BTreeMap<String, f64>;

/// The app `shop`.
pub struct DatabaseApp<'a> {
    platform: &'a Platform,
    user: &'a User<'a>,
    /// By provider.
    pub instances: BTreeMap<&'static str, String>,
}

fn now() -> f64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64()
}

impl<'a> DatabaseApp<'a> {
    pub const IMAGE: &'static str = "test-database-app";
    /// The images of its engines.
    pub const IMAGES: &'static [&'static str] = &["postgres-17", "valkey", "mariadb"];

    pub fn start(platform: &'a Platform, user: &'a User<'a>) -> anyhow::Result<Self> {
        let record = platform.create_app("shop")?;
        let mut web = Platform::web(&record, "");
        web["args"] = json!(["python3", "-c", include_str!("database_app.py")]);
        // With one job on each host, some of them live through every fault.
        web["omni"] = json!(true);
        let release = platform.release_of(&record, &Platform::app_image(Self::IMAGE)?, web)?;
        platform.set_release(&record, &release)?;

        let mut app = Self { platform, user, instances: BTreeMap::new() };
        let providers = app.run("flynn provider")?;
        for engine in flynn_types::engine::ENGINES.iter().filter(|engine| providers.contains(engine.provider)) {
            app.run(&format!("flynn resource add {}", engine.provider))?;
            let name = app.run(&format!("flynn env get {}", engine.instance_variable))?;
            app.instances.insert(engine.provider, name.trim().to_owned());
        }

        app.run(SETUP)?;
        app.check_writes_across(|| Ok(()))?;
        Ok(app)
    }

    pub fn run(&self, line: &str) -> anyhow::Result<String> {
        let output = self.user.shell(&self.platform.cluster.dir(), line)?.env("FLYNN_APP", "shop").output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success(), "{line}: {text}");
        Ok(text)
    }

    fn log_of(&self, app: &str) -> String {
        self.run(&format!("flynn -a {app} log -n 30")).unwrap_or_default()
    }

    pub fn wait_until_whole(&self) -> anyhow::Result<()> {
        for name in self.instances.values() {
            wait_until(RECOVERY_TIMEOUT, name, || self.platform.check_instance(name))
                .with_context(|| self.log_of(name))?;
        }
        self.platform.wait_until_converged(RECOVERY_TIMEOUT)
    }

    /// Returns the index of the host that has this provider's primary.
    pub fn host_of_primary(&self, provider: &str) -> anyhow::Result<usize> {
        self.platform.host_of_primary(&self.instances[provider])
    }

    /// Strikes the host of this provider's primary, checks the writes to all engines, and brings the host back.
    pub fn strike(&self, fault: Fault, provider: &str) -> anyhow::Result<Pauses> {
        self.wait_until_whole()?;
        self.strike_host(fault, self.host_of_primary(provider)?)
    }

    /// Like [`Self::strike`], for any host. Unless the host is drained, its job is in the middle of transactions.
    pub fn strike_host(&self, fault: Fault, index: usize) -> anyhow::Result<Pauses> {
        let host = self.platform.cluster.host(index);
        self.platform.use_router_of((index + 1) % self.platform.cluster.len());
        if fault.is_sudden() {
            self.take_locks(host)?;
        }

        // The host also comes back after a failed check, so that a long run can go on.
        let pauses = self.check_fault(fault, host);
        let ended = match fault {
            Fault::PowerCut => host.start(),
            Fault::Partition => host.heal(),
            Fault::Drain => self.run(&format!("flynn-host drain --undo {}", host.id())).map(drop),
        };
        let pauses = pauses?;
        ended?;
        Ok(pauses)
    }

    fn check_fault(&self, fault: Fault, host: Host<'_>) -> anyhow::Result<Pauses> {
        let struck_at = Instant::now();
        let mut pauses = self.check_writes_without(Some(&host.id()), || match fault {
            Fault::PowerCut => host.lose_power(),
            Fault::Partition => host.cut(),
            Fault::Drain => self.run(&format!("flynn-host drain {}", host.id())).map(drop),
        })?;
        if fault.is_sudden() {
            self.wait_until_unlocked()?;
            pauses.insert("locks".to_owned(), struck_at.elapsed().as_secs_f64());
        }
        Ok(pauses)
    }

    fn take_locks(&self, host: Host<'_>) -> anyhow::Result<()> {
        wait_until(RECOVERY_TIMEOUT, "the host's job holds the locks", || {
            let missing = ask_job(host, "/lock", ANSWER_TIMEOUT)?;
            ensure!(missing == "[]", "it lacks {missing}");
            Ok(())
        })
    }

    fn wait_until_unlocked(&self) -> anyhow::Result<()> {
        wait_until(RECOVERY_TIMEOUT, "the locks are free", || {
            let locked = self.platform.get("shop", "/locked")?.text();
            ensure!(locked == "[]", "{locked}");
            Ok(())
        })
    }

    /// After `change`, waits until every job has written to each engine, and has run a task of Celery. No promised write may
    /// be missing.
    pub fn check_writes_across(&self, change: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Pauses> {
        self.check_writes_without(None, change)
    }

    /// Replaces each peer of a provider's server, as an update does.
    pub fn replace_peers(&self, provider: &str) -> anyhow::Result<()> {
        let name = &self.instances[provider];
        self.run(&format!("flynn -a {name} env set NOTE={}", now()))?;
        wait_until(UNMARK_TIMEOUT, "new connections no longer wait", || {
            let peers = block_on(Node::of(self.platform.cluster.host(0)).discoverd().instances(name))?;
            ensure!(peers.iter().all(|peer| !peer.meta.contains_key(SWITCH_OVER_META)), "{peers:?}");
            Ok(())
        })
    }

    /// Checks the promises for a planned change. The pool's clients see no error, and no worker of Celery exits. Other connections
    /// may be closed, but no new one may be refused before it has waited for four seconds.
    pub fn check_undisturbed_by(&self, change: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Pauses> {
        let (pauses, disturbances) = self.disturbances_during(|| self.check_writes_across(change))?;
        ensure!(disturbances.is_empty(), "{disturbances:?}\n{}", self.log_of("shop"));
        Ok(pauses)
    }

    /// Returns how many errors the pool's clients see during `change`, which must wait until the app writes again.
    pub fn count_pool_errors(&self, change: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<usize> {
        let ((), disturbances) = self.disturbances_during(change)?;
        let has_restarted = disturbances.iter().any(|text| text.contains("has exited"));
        ensure!(!has_restarted, "a job has restarted, and has forgotten its errors");
        Ok(disturbances.iter().filter(|text| text.starts_with("pool: ")).count())
    }

    fn disturbances_during<T>(&self, change: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<(T, Vec<String>)> {
        let since = now();
        let result = change()?;

        let mut disturbances = Vec::new();
        for host in self.platform.cluster.hosts() {
            let answer = ask_job(host, &format!("/disturbances/{since}"), ANSWER_TIMEOUT)?;
            disturbances.append(&mut serde_json::from_str(&answer)?);
        }
        Ok((result, disturbances))
    }

    fn check_writes_without(
        &self,
        struck_host: Option<&str>,
        change: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<Pauses> {
        let since = now();
        change()?;
        let changed_at = now();

        let mut pauses = Pauses::new();
        for host in self.platform.cluster.hosts().filter(|host| Some(host.id().as_str()) != struck_host) {
            let report = wait_until(RECOVERY_TIMEOUT, &format!("the job on {} writes again", host.id()), || {
                let answer = ask_job(host, &format!("/{since}"), REPORT_TIMEOUT)?;
                let report: BTreeMap<String, Writes> = serde_json::from_str(&answer)?;
                ensure!(report.values().all(|writes| writes.last > changed_at + 1.0), "{report:?}");
                Ok(report)
            });
            let report = report.with_context(|| self.log_of("shop"))?;

            ensure!(
                report.iter().all(|(name, writes)| writes.lost == 0 || name == "redis"),
                "writes are lost: {report:?}"
            );
            for (name, writes) in report {
                let longest = pauses.entry(name).or_default();
                *longest = longest.max(writes.pause);
            }
        }
        Ok(pauses)
    }
}

/// Sends a request to the app's job on one host. A router would hide a job that hangs behind one that works.
fn ask_job(host: Host<'_>, path: &str, timeout: Duration) -> anyhow::Result<String> {
    let jobs = block_on(Node::of(host).api().jobs(true))?;
    let is_web = |job: &&ActiveJob| (job.job.meta(metadata::APP_NAME), job.job.meta(metadata::TYPE)) == ("shop", "web");
    let job = jobs.values().find(is_web).context("the host has no job of the app")?;
    host.output(["curl", "-sSfm", &timeout.as_secs().to_string(), &format!("http://{}:8080{path}", job.internal_ip)])
}
