//! An app on three hosts that keeps writing to every engine through its usual library.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use flynn_harness::wait_until;
use serde::Deserialize;
use serde_json::json;

use crate::{Platform, User};

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
const SETUP: &str = r#"for engine in postgres mysql redis $(flynn provider | grep -om1 ' mongodb '); do flynn resource add $engine; done
    table='CREATE TABLE writes (id char(32) PRIMARY KEY)'
    flynn pg psql -- -c "$table"; flynn mysql console -- -e "$table"; flynn scale web=1"#;

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    PowerCut,
    Partition,
    Drain,
}

/// The answer of `database_app.py`.
#[derive(Debug, Deserialize)]
struct Report {
    stores: BTreeMap<String, Writes>,
    has_run_task: bool,
}

#[derive(Debug, Deserialize)]
struct Writes {
    lost: u64,
    pause: f64,
    last: f64,
}

/// The longest time without a write, in seconds, by provider.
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
    pub const IMAGES: &'static [&'static str] = &["postgres-17", "valkey", "mariadb"];

    pub fn start(platform: &'a Platform, user: &'a User<'a>) -> anyhow::Result<Self> {
        let record = platform.create_app("shop")?;
        let mut web = Platform::web(&record, "");
        web["args"] = json!(["python3", "-c", include_str!("database_app.py")]);
        // With one job on each host, some of them live through every fault.
        web["omni"] = json!(true);
        let release = platform.release_of(&record, &Platform::app_image("test-database-app")?, web)?;
        platform.set_release(&record, &release)?;

        let mut app = Self { platform, user, instances: BTreeMap::new() };
        app.run(SETUP)?;
        for engine in &flynn_types::engine::ENGINES {
            if let Ok(name) = app.run(&format!("flynn env get {}", engine.instance_variable)) {
                app.instances.insert(engine.provider, name.trim().to_owned());
            }
        }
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
        let state = self.platform.instance(&self.instances[provider]).map_err(anyhow::Error::msg)?;
        Ok(self.platform.host_of(&state.primary.context("there is no primary")?))
    }

    /// Strikes the host of this provider's primary, checks the writes to all engines, and brings the host back.
    pub fn strike(&self, fault: Fault, provider: &str) -> anyhow::Result<Pauses> {
        self.wait_until_whole()?;
        let index = self.host_of_primary(provider)?;
        let host = self.platform.cluster.host(index);
        self.platform.use_router_of((index + 1) % self.platform.cluster.len());

        let pauses = self.check_writes_across(|| match fault {
            Fault::PowerCut => host.lose_power(),
            Fault::Partition => host.cut(),
            Fault::Drain => self.run(&format!("flynn-host drain {}", host.id())).map(drop),
        })?;
        match fault {
            Fault::PowerCut => host.start()?,
            Fault::Partition => host.heal()?,
            Fault::Drain => drop(self.run(&format!("flynn-host drain --undo {}", host.id()))?),
        }
        Ok(pauses)
    }

    /// After `change`, waits for a new write to each engine and for a task of Celery. No promised write may be missing.
    pub fn check_writes_across(&self, change: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Pauses> {
        let since = now();
        change()?;

        let changed_at = now();
        let report = wait_until(RECOVERY_TIMEOUT, "the app writes again", || {
            let response = self.platform.get("shop", &format!("/{since}")).map_err(|err| format!("{err:#}"))?;
            let report: Report = serde_json::from_slice(&response.body).map_err(|_| response.text())?;
            let is_working = report.has_run_task && report.stores.values().all(|writes| writes.last > changed_at + 1.0);
            if is_working { Ok(report) } else { Err(format!("{report:?}")) }
        });
        let stores = report.with_context(|| self.log_of("shop"))?.stores;

        ensure!(stores.iter().all(|(name, writes)| writes.lost == 0 || name == "redis"), "writes are lost: {stores:?}");
        Ok(stores.into_iter().map(|(name, writes)| (name, writes.pause)).collect())
    }
}
