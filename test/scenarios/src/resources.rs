//! Snapshots the resources that a cluster holds for apps, to detect leaks.

use std::collections::BTreeSet;

use anyhow::Context as _;
use flynn_harness::wait_until;
use flynn_types::controller::App;
use flynn_types::host::VolumeType;
use http::Method;
use serde_json::Value;

use crate::{CHANGE_TIMEOUT, Node, Platform, block_on};

/// One line per resource.
pub type Resources = BTreeSet<String>;

/// The controller's lists: label, path, and JSON pointer to each object's id.
const LISTS: [(&str, &str, &str); 5] = [
    ("app", "/apps", "/id"),
    ("route", "/routes", "/id"),
    ("formation of release", "/formations?active=true", "/release/id"),
    ("job", "/active-jobs", "/uuid"),
    ("volume", "/volumes", "/id"),
];

impl Platform {
    /// Lists the resources in the controller, on the first host and in the blob store.
    pub fn resources(&self) -> anyhow::Result<Resources> {
        let mut resources = Resources::new();
        for (kind, path, id) in LISTS {
            let list = self.call(Method::GET, path, Value::Null)?;
            for object in list.as_array().with_context(|| format!("{path} is no list"))? {
                let id = object.pointer(id).and_then(Value::as_str);
                let id = id.with_context(|| format!("{path} has an object without id: {object}"))?;
                if object["state"] != "destroyed" {
                    resources.insert(format!("{kind} {id}"));
                }
            }
        }
        let host = Node::of(self.cluster.host(0));
        resources.extend(block_on(host.api().jobs(true))?.into_keys().map(|id| format!("job of the host {id}")));
        // Layers of images stay for the next job.
        let volumes = block_on(host.api().volumes())?.into_iter().filter(|volume| volume.kind == VolumeType::Data);
        resources.extend(volumes.map(|volume| format!("volume of the host {}", volume.id)));
        for dir in ["/", "/repos"] {
            let names = self.blobstore_request(&[], &format!("/?dir={dir}"))?;
            let names: Option<Vec<String>> = serde_json::from_str(&names).context("read the list of files")?;
            resources.extend(names.into_iter().flatten().map(|name| format!("file {name} in {dir}")));
        }
        let processes = self.cluster.host(0).output(["ps", "-eo", "stat=,pid=,args="])?;
        // Zombie processes.
        resources.extend(processes.lines().filter(|line| line.starts_with('Z')).map(|line| format!("process {line}")));
        Ok(resources)
    }

    /// Lists the resources once the controller has all jobs of the first host. It learns of a database job shortly
    /// after the job starts.
    pub fn settled_resources(&self) -> anyhow::Result<Resources> {
        wait_until(2 * CHANGE_TIMEOUT, "the controller knows all jobs", || {
            let now = self.resources().map_err(|err| vec![format!("{err:#}")])?;
            let on_host = now.iter().filter_map(|line| line.strip_prefix("job of the host ")?.split_once('-'));
            let unknown: Vec<_> = on_host.map(|(_, id)| format!("job {id}")).filter(|job| !now.contains(job)).collect();
            if unknown.is_empty() { Ok(now) } else { Err(unknown) }
        })
    }

    /// Sends a request to the blob store from the first host, with these curl arguments and the write key.
    pub fn blobstore_request(&self, arguments: &[&str], path: &str) -> anyhow::Result<String> {
        self.request_internal("blobstore", &[&["--user", &self.blobstore_key()?], arguments].concat(), path)
    }

    /// Like [`Platform::files`], but uses the blob store instance on `host`.
    pub fn blobstore_request_on(&self, host: usize, arguments: &[&str], path: &str) -> anyhow::Result<String> {
        let host = self.cluster.host(host);
        let key = self.blobstore_key()?;
        let instances = block_on(Node::of(host).discoverd().instances("blobstore"))?;
        let is_on_host = |job: &String| job.split_once('-').is_some_and(|(id, _)| id == host.id());
        let instance = instances.iter().find(|instance| instance.meta.get("FLYNN_JOB_ID").is_some_and(is_on_host));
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
        self.request_internal("logaggregator", &[], &format!("/log/{}", app.id))
    }

    /// Sends a request to port 80 of the leader of a service that has no route.
    fn request_internal(&self, service: &str, arguments: &[&str], path: &str) -> anyhow::Result<String> {
        let host = self.cluster.host(0);
        let leader = block_on(Node::of(host).discoverd().leader(service))?;
        let address = leader.with_context(|| format!("{service} has no leader"))?.addr;
        let ip = address.rsplit_once(':').map_or(&*address, |(ip, _)| ip);
        let url = format!("http://{ip}{path}");
        host.output([&["curl", "--silent", "--show-error", "--fail"], arguments, &[&url]].concat())
    }

    /// Waits until the cluster has no resources beyond those in `before`.
    pub fn wait_until_no_leaks(&self, before: &Resources) -> anyhow::Result<()> {
        wait_until(CHANGE_TIMEOUT, "nothing is left over", || {
            let now = self.resources().map_err(|err| vec![format!("{err:#}")])?;
            let leaked: Vec<_> = now.difference(before).cloned().collect();
            if leaked.is_empty() { Ok(()) } else { Err(leaked) }
        })
    }
}
