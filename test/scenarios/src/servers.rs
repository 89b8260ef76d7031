//! Fresh Debian 13 servers, and releases for them.

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use flynn_harness::{Cluster, ClusterOptions, Daemon, NetworkOptions, wait_until};
use flynn_types::controller::App;
use flynn_types::status::StatusBody;
use serde_json::{Value, json};

use crate::{CHANGE_TIMEOUT, Node, Platform, SETTLE_TIMEOUT, release_cache, wait_until_networked};

const RELEASE_SCRIPT: &str = "script/release";
/// Each server's link to its cluster's repository. Releases name this path, so that they fit every cluster.
const REPOSITORY: &str = "/srv/repository";
const UPDATE_TIMEOUT: Duration = Duration::from_secs(420);
/// The components whose status has their program's version, one of each system app that has jobs.
const COMPONENTS: [&str; 7] =
    ["blobstore", "controller", "gitreceive", "logaggregator", "postgres", "router", "tarreceive"];

/// Hosts with nothing of Flynn on them. They have no systemd, so the harness starts the installed daemon.
#[derive(Debug)]
pub struct Servers {
    pub platform: Platform,
    command_timeout: Duration,
}

impl Servers {
    pub fn boot(hosts: usize) -> anyhow::Result<Self> {
        Self::boot_with(hosts, NetworkOptions::default())
    }

    pub fn boot_with(hosts: usize, network: NetworkOptions) -> anyhow::Result<Self> {
        let daemon =
            Daemon { command: ["/usr/local/bin/flynn-host", "daemon"].map(str::to_owned).into(), ..Daemon::default() };
        let root_image = Some(crate::image::server_root()?);
        let options =
            ClusterOptions { hosts, daemon, root_image, network, start_daemons: false, ..ClusterOptions::default() };
        // Each statement of the controller waits for a distant host.
        let command_timeout = if network.round_trip.is_zero() { UPDATE_TIMEOUT } else { UPDATE_TIMEOUT * 3 };
        let servers = Self { platform: Platform::installed_on(Cluster::up(options)?), command_timeout };

        let repository = servers.dist().join("repository").display().to_string();
        for host in servers.platform.cluster.hosts() {
            host.output(["ln", "--symbolic", &repository, REPOSITORY])?;
        }
        Ok(servers)
    }

    /// The output of `script/release`. The servers see it too.
    pub fn dist(&self) -> PathBuf {
        self.platform.cluster.dir().join("dist")
    }

    /// Releases the programs under test. `--url` is a directory, which stands for a web server.
    pub fn release(&self, version: &str) -> anyhow::Result<()> {
        release_cache::reuse_or(&self.platform.cluster.dir(), version, || {
            self.release_from(&target_dir()?, version, &[])
        })
    }

    /// Releases the programs under test with MongoDB's image, which a release has only if its builder asks for it.
    pub fn release_with_mongodb(&self, version: &str) -> anyhow::Result<()> {
        self.release_from(&target_dir()?, version, &["--with", "mongodb"])
    }

    /// Releases a version whose catalogue has further components.
    pub fn release_with(&self, version: &str, components: &str) -> anyhow::Result<()> {
        let catalogue = self.platform.cluster.dir().join("catalogue.toml");
        std::fs::write(&catalogue, format!("{}\n{components}", flynn_catalogue::STANDARD))?;
        self.release_from(&target_dir()?, version, &["--catalogue", &catalogue.to_string_lossy()])
    }

    /// Releases a version in which the image of gitreceive lacks its program.
    pub fn release_broken(&self, version: &str) -> anyhow::Result<()> {
        let (real, target) = (target_dir()?, self.platform.cluster.dir().join("target"));
        std::fs::create_dir_all(target.join("debug/examples"))?;
        for name in ["debug/flynn", "debug/flynn-host", "debug/flynn-publish", "debug/flynn-system", "programs"] {
            symlink(real.join(name), target.join(name))?;
        }
        let builder = "debug/examples/build-image";
        let script = format!(
            "#!/bin/bash\nexec '{}' \"${{1/gitreceive/busybox}}\" \"${{@:2}}\"\n",
            real.join(builder).display()
        );
        std::fs::write(target.join(builder), script)?;
        std::fs::set_permissions(target.join(builder), std::fs::Permissions::from_mode(0o755))?;
        self.release_from(&target, version, &[])
    }

    fn release_from(&self, target: &Path, version: &str, options: &[&str]) -> anyhow::Result<()> {
        let mut command = Command::new(flynn_test_support::checkout::path(RELEASE_SCRIPT));
        // Benchmarks are optimised, and measure the release that people make.
        if cfg!(debug_assertions) {
            command.args(["--debug", "--small"]);
        }
        command.args(options);
        command.args(["--linux-only", "--version", version]).env("CARGO_TARGET_DIR", target);
        command.arg("--keys").arg(self.platform.cluster.dir().join("keys")).arg("--output").arg(self.dist());
        let output = command.args(["--url", REPOSITORY]).output().context("run script/release")?;
        ensure!(output.status.success(), "script/release: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Returns a shell command that runs on a server, in [`Self::dist`], with stderr merged into stdout.
    pub fn command(&self, host: usize, line: &str) -> anyhow::Result<Command> {
        let mut command = self.platform.cluster.host(host).command_in("timeout")?;
        let line = format!("exec 2>&1 </dev/null; cd {}; {line}", self.dist().display());
        command.args([&self.command_timeout.as_secs().to_string(), "bash", "-ec", &line]);
        Ok(command)
    }

    /// Returns the output of a command line that must succeed.
    pub fn run(&self, host: usize, line: &str) -> anyhow::Result<String> {
        let output = self.command(host, line)?.output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success(), "{line}: {}\n{text}\n{}", output.status, self.platform.cluster.logs());
        Ok(text)
    }

    /// Returns the output of a command line that must fail.
    pub fn refused(&self, host: usize, line: &str) -> anyhow::Result<String> {
        self.run(host, &format!("if {line}; then echo it succeeded; exit 1; fi"))
    }

    /// Runs a script of `dashboard/e2e` against the first server. Returns its output, as an error if it has failed.
    pub fn browse(&self, script: &mut Command) -> anyhow::Result<String> {
        // The server has no browser, so this machine's runs in the server's network.
        let host = self.platform.cluster.host(0);
        script.env("ADDRESS", host.ip().to_string());
        let output = host.in_network(|| script.output())??;

        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(output.status.success(), text);
        Ok(text)
    }

    /// Installs a bundle on a server, and returns the installer's output.
    pub fn install(&self, index: usize, version: &str) -> anyhow::Result<String> {
        self.configure(index)?;
        self.run(index, &format!("cd {version}; ./install-flynn --tarball flynn-{version}.tar"))
    }

    /// Writes the daemon's options.
    pub fn configure(&self, index: usize) -> anyhow::Result<()> {
        let cluster = &self.platform.cluster;
        let host = cluster.host(index);
        let peers: Vec<_> = cluster.hosts().map(|host| host.ip().to_string()).collect();
        // The hosts share the machine's cgroups.
        let args =
            ["--external-ip", &host.ip().to_string(), "--peer-ips", &peers.join(","), "--cgroup-root", &host.cgroup()];
        self.run(index, &format!("mkdir -p /etc/flynn; echo '{}' >/etc/flynn/host.json", json!({"args": args})))
            .map(drop)
    }

    /// Starts the installed daemons, and makes them a cluster.
    pub fn bootstrap(&self) -> anyhow::Result<()> {
        self.platform.cluster.start_daemons()?;
        wait_until_networked(&self.platform.cluster, SETTLE_TIMEOUT)?;
        self.platform.bootstrap()?;
        self.platform.wait_until_healthy(CHANGE_TIMEOUT)
    }

    /// Starts the app `shop` with two jobs that respond with its name.
    pub fn start_shop(&self) -> anyhow::Result<App> {
        let image = serde_json::from_str(&self.run(0, "cat /etc/flynn/images/slugrunner.json")?)?;
        self.platform.start_shop(&image, 2)
    }

    /// Lets the servers run a test image, whose layers are files of this machine.
    pub fn bring_image(&self, name: &str) -> anyhow::Result<()> {
        for layer in Platform::app_image(name)?.mountspecs() {
            let path = layer.url.strip_prefix("file://").context("the layer is no local file")?;
            std::fs::copy(path, self.dist().join(&layer.id))?;
            for host in 0..self.platform.cluster.len() {
                self.run(host, &format!("install -D {} '{path}'", layer.id))?;
            }
        }
        Ok(())
    }

    /// Returns the stored state of the running or the last update.
    pub fn update_state(&self) -> anyhow::Result<Value> {
        let document = Node::of(self.platform.cluster.host(0)).discoverd().document::<Value>("flynn-update");
        Ok(crate::block_on(document.read())?.context("no update has started")?.value["update"].take())
    }

    /// Waits until no update runs, and the daemons, their installed programs and the system apps have one version, which
    /// it returns.
    pub fn wait_for_one_version(&self) -> anyhow::Result<String> {
        let waited = wait_until(UPDATE_TIMEOUT, "everything runs one version", || {
            self.version().map_err(|err| format!("{err:#}"))
        });
        waited.with_context(|| self.platform.cluster.logs())
    }

    fn version(&self) -> anyhow::Result<String> {
        let cluster = &self.platform.cluster;
        let state = self.update_state()?;
        ensure!(state["is_finished"] == true, "{state}");
        let status: StatusBody = serde_json::from_slice(&self.platform.get("status", "/")?.body)?;
        ensure!(status.data.is_healthy(), "{:?}", status.data);
        let detail = status.data.detail.unwrap_or_default();
        let mut versions: Vec<_> =
            COMPONENTS.iter().map(|name| detail[name]["version"].as_str().unwrap_or(name).to_owned()).collect();
        for host in cluster.hosts().filter(|host| host.is_up()) {
            versions.push(Node::of(host).status()?.version);
            versions.push(host.output(["flynn-host", "version"])?);
        }
        let numbers: Vec<_> = versions.iter().map(|version| version.trim().trim_start_matches('v')).collect();
        ensure!(numbers.iter().all(|number| *number == numbers[0]), "{numbers:?}");
        Ok(format!("v{}", numbers[0]))
    }
}

fn target_dir() -> anyhow::Result<PathBuf> {
    Ok(flynn_harness::system_program()?.ancestors().nth(2).context("programs are in target/PROFILE")?.to_owned())
}
