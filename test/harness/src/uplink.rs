//! Connects a development cluster to the machine's network: builds can fetch packages, and a local browser reaches the
//! apps at `http://NAME.demo.localhost`. Test clusters have no uplink.
//!
//! `slirp4netns` handles both directions. It is an ordinary process on the machine, and a network interface in the hub.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::signal::Signal;
use serde_json::json;

use crate::network;
use crate::process::ProcessId;
use crate::wait::wait_until;

/// The address of slirp4netns's DNS server.
pub(crate) const NAME_SERVER: &str = "10.0.2.3";
const ROUTER_PORTS: [u16; 2] = [80, 443];

/// Connects the hub to the machine, and forwards the router's ports from its loopback interface to `host` if they are
/// free.
pub(crate) fn open(hub: ProcessId, dir: &Path, host: Ipv4Addr) -> anyhow::Result<ProcessId> {
    let socket = dir.join("uplink.sock");
    let _ = std::fs::remove_file(&socket);
    let log = File::create(dir.join("uplink.log")).context("make uplink.log")?;
    let mut command = Command::new("setsid");
    command.args(["slirp4netns", "--configure", "--disable-host-loopback", "--api-socket"]).arg(&socket);
    command.arg(hub.pid.to_string()).arg("tap0");
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    let slirp = ProcessId::of(i32::try_from(command.spawn().context("run setsid")?.id())?)?;
    let connected = connect(hub, &socket, host);
    if connected.is_err() {
        slirp.signal(Signal::SIGKILL)?;
    }
    connected.map(|()| slirp)
}

fn connect(hub: ProcessId, socket: &Path, host: Ipv4Addr) -> anyhow::Result<()> {
    wait_until(Duration::from_secs(10), "slirp4netns (package slirp4netns) answers", || {
        UnixStream::connect(socket).map(drop).map_err(|err| err.to_string())
    })?;
    network::open_hub(hub, host, &ROUTER_PORTS)?;
    for port in ROUTER_PORTS {
        // If the port is in use, the response is an error, which we ignore.
        let forward = json!({ "proto": "tcp", "host_addr": "127.0.0.1", "host_port": port, "guest_port": port });
        send_request(socket, &json!({ "execute": "add_hostfwd", "arguments": forward }))?;
    }
    Ok(())
}

fn send_request(socket: &Path, request: &serde_json::Value) -> anyhow::Result<()> {
    let mut stream = UnixStream::connect(socket).context("ask slirp4netns")?;
    stream.write_all(request.to_string().as_bytes())?;
    stream.shutdown(Shutdown::Write)?;
    stream.read_to_end(&mut Vec::new()).context("read the response of slirp4netns")?;
    Ok(())
}
