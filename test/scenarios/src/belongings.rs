//! Everything that a cluster keeps for apps, to compare before one and after it.

use std::collections::BTreeSet;

use anyhow::Context as _;
use flynn_harness::wait_until;
use flynn_types::controller::App;
use flynn_types::host::VolumeType;
use http::Method;
use serde_json::Value;

use crate::{CHANGE_TIMEOUT, Node, Platform, block_on};

/// What is kept, one line each.
pub type Belongings = BTreeSet<String>;

/// Lists of the controller, and where in each of their objects its id is.
const LISTS: [(&str, &str, &str); 5] = [
    ("app", "/apps", "/id"),
    ("route", "/routes", "/id"),
    ("formation of release", "/formations?active=true", "/release/id"),
    ("job", "/active-jobs", "/uuid"),
    ("volume", "/volumes", "/id"),
];

impl Platform {
    /// What the controller, the first host and the blob store hold for apps.
    pub fn belongings(&self) -> anyhow::Result<Belongings> {
        let mut found = Belongings::new();
        for (kind, path, id) in LISTS {
            let list = self.call(Method::GET, path, Value::Null)?;
            for object in list.as_array().with_context(|| format!("{path} is no list"))? {
                let id = object.pointer(id).and_then(Value::as_str);
                let id = id.with_context(|| format!("{path} has an object without id: {object}"))?;
                if object["state"] != "destroyed" {
                    found.insert(format!("{kind} {id}"));
                }
            }
        }
        let host = Node::of(self.cluster.host(0));
        found.extend(block_on(host.api().jobs(true))?.into_keys().map(|id| format!("job of the host {id}")));
        // Layers of images stay for the next job.
        let volumes = block_on(host.api().volumes())?.into_iter().filter(|volume| volume.kind == VolumeType::Data);
        found.extend(volumes.map(|volume| format!("volume of the host {}", volume.id)));
        for folder in ["/", "/repos"] {
            let names = self.files(&[], &format!("/?dir={folder}"))?;
            let names: Option<Vec<String>> = serde_json::from_str(&names).context("read the list of files")?;
            found.extend(names.into_iter().flatten().map(|name| format!("file {name} in {folder}")));
        }
        let processes = self.cluster.host(0).output(["ps", "-eo", "stat=,pid=,args="])?;
        // Ended ones whose parent did not take note.
        found.extend(processes.lines().filter(|line| line.starts_with('Z')).map(|line| format!("process {line}")));
        Ok(found)
    }

    /// The same, once the controller knows all jobs of the first host: it learns of a database's a moment after its start.
    pub fn settled_belongings(&self) -> anyhow::Result<Belongings> {
        wait_until(2 * CHANGE_TIMEOUT, "the controller knows all jobs", || {
            let now = self.belongings().map_err(|err| vec![format!("{err:#}")])?;
            let on_host = now.iter().filter_map(|line| line.strip_prefix("job of the host ")?.split_once('-'));
            let unknown: Vec<_> = on_host.map(|(_, id)| format!("job {id}")).filter(|job| !now.contains(job)).collect();
            if unknown.is_empty() { Ok(now) } else { Err(unknown) }
        })
    }

    /// Asks the blob store from the first host, with arguments of curl and the key of those who write.
    pub fn files(&self, arguments: &[&str], path: &str) -> anyhow::Result<String> {
        self.ask_inside("blobstore", &[&["--user", &self.blobstore_key()?], arguments].concat(), path)
    }

    /// Like [`Platform::files`], of the blob store's instance on a host.
    pub fn files_of(&self, host: usize, arguments: &[&str], path: &str) -> anyhow::Result<String> {
        let (host, key) = (self.cluster.host(host), self.blobstore_key()?);
        let instances = block_on(Node::of(host).discoverd().instances("blobstore"))?;
        let here = |job: &String| job.split_once('-').is_some_and(|(id, _)| id == host.id());
        let instance = instances.iter().find(|instance| instance.meta.get("FLYNN_JOB_ID").is_some_and(here));
        let url = format!("http://{}{path}", instance.with_context(|| format!("{} has none", host.id()))?.addr);
        host.output([&["curl", "--silent", "--show-error", "--fail", "--user", &key], arguments, &[&url]].concat())
    }

    fn blobstore_key(&self) -> anyhow::Result<String> {
        let release = self.call(Method::GET, "/apps/blobstore/release", Value::Null)?;
        let key = release.pointer("/env/BLOBSTORE_KEY").and_then(Value::as_str).context("the blob store has no key")?;
        Ok(format!(":{key}"))
    }

    /// The lines of an app that log aggregators hold.
    pub fn buffered_log(&self, app: &App) -> anyhow::Result<String> {
        self.ask_inside("logaggregator", &[], &format!("/log/{}", app.id))
    }

    /// Asks a service that no route leads to, at port 80 wherever it is.
    fn ask_inside(&self, service: &str, arguments: &[&str], path: &str) -> anyhow::Result<String> {
        let host = self.cluster.host(0);
        let leader = block_on(Node::of(host).discoverd().leader(service))?;
        let address = leader.with_context(|| format!("{service} has no leader"))?.addr;
        let ip = address.rsplit_once(':').map_or(&*address, |(ip, _)| ip);
        let url = format!("http://{ip}{path}");
        host.output([&["curl", "--silent", "--show-error", "--fail"], arguments, &[&url]].concat())
    }

    /// Waits until the cluster keeps what it kept before, and nothing more.
    pub fn wait_nothing_more(&self, before: &Belongings) -> anyhow::Result<()> {
        wait_until(CHANGE_TIMEOUT, "nothing is left over", || {
            let now = self.belongings().map_err(|err| vec![format!("{err:#}")])?;
            let more: Vec<_> = now.difference(before).cloned().collect();
            if more.is_empty() { Ok(()) } else { Err(more) }
        })
    }
}
