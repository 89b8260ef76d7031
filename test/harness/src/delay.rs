//! Delays packets without netem, which some kernels lack: a thread carries the frames between two TAP devices.

use std::collections::VecDeque;
use std::io;
use std::os::fd::AsFd as _;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, setns};
use tun_rs::{DeviceBuilder, Layer, SyncDevice};

use crate::process::ProcessId;

/// More than a frame of the largest MTU that tests use.
const FRAME_BYTES: usize = 10_000;
/// Further frames are dropped, as by a router whose queue is full.
const MAX_FRAMES_IN_FLIGHT: usize = 10_000;

/// Creates both devices in the hub. Frames from `host_end` arrive after `delay`, and frames for it at once. The thread ends
/// when either device is deleted, and takes the other one with it.
pub(crate) fn start_relay(hub: ProcessId, host_end: &str, bridge_end: &str, delay: Duration) -> anyhow::Result<()> {
    let namespace = std::fs::File::open(hub.proc("ns/net")).context("open the hub's network namespace")?;
    let create = |name: &str| DeviceBuilder::new().name(name).layer(Layer::L2).build_sync();
    let create_both = || -> io::Result<_> {
        setns(namespace, CloneFlags::CLONE_NEWNET)?;
        Ok((create(host_end)?, create(bridge_end)?))
    };
    let devices = std::thread::scope(|scope| scope.spawn(create_both).join());
    let (host, bridge) =
        devices.unwrap_or_else(|panic| std::panic::resume_unwind(panic)).context("create a TAP device")?;

    std::thread::Builder::new().name("harness-delay".to_owned()).spawn(move || relay(&host, &bridge, delay))?;
    Ok(())
}

fn relay(host: &SyncDevice, bridge: &SyncDevice, delay: Duration) -> io::Result<()> {
    let mut in_flight: VecDeque<(Instant, Vec<u8>)> = VecDeque::new();
    let mut frame = vec![0; FRAME_BYTES];
    loop {
        // A write fails while its device is down, which counts as a lost packet.
        while let Some((_, due)) = in_flight.pop_front_if(|(arrives_at, _)| *arrives_at <= Instant::now()) {
            let _ = bridge.send(&due);
        }

        let timeout = in_flight.front().map(|(arrives_at, _)| {
            let microseconds = arrives_at.saturating_duration_since(Instant::now()).as_micros();
            u16::try_from(microseconds.div_ceil(1000)).unwrap_or(u16::MAX)
        });
        let mut devices = [host, bridge].map(|device| PollFd::new(device.as_fd(), PollFlags::POLLIN));
        match poll(&mut devices, PollTimeout::from(timeout)) {
            Err(nix::errno::Errno::EINTR) => continue,
            polled => polled?,
        };

        // A deleted device is ready too, and fails to be read.
        let [is_host_ready, is_bridge_ready] = devices.map(|device| device.any().unwrap_or(true));
        if is_host_ready {
            let length = host.recv(&mut frame)?;
            if in_flight.len() < MAX_FRAMES_IN_FLIGHT {
                in_flight.push_back((Instant::now() + delay, frame[..length].to_vec()));
            }
        }
        if is_bridge_ready {
            let length = bridge.recv(&mut frame)?;
            let _ = host.send(&frame[..length]);
        }
    }
}
