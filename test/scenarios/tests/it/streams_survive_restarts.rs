//! One-off jobs and builds survive when system processes are killed.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use flynn_harness::wait_until;
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User, seeded_rng};
use flynn_types::host::resumable::WINDOW;

use crate::platforms_survive::{Victim, kill};

/// The processes between a job and its client, which is a user or gitreceive.
const VICTIMS: [Victim; 2] = [Victim::Job("controller", "web"), Victim::Daemon];
/// The user's connections also pass through the router.
const ROUTER: Victim = Victim::Job("router", "app");
/// Bytes of a block.
const BLOCK: usize = 8 << 10;

/// Creates a buildpack that prints numbered lines for longer than it takes to kill all [`VICTIMS`].
pub(crate) const BUILDPACK: &str = r#"
mkdir -p pack/bin; cd pack/bin
printf '#!/bin/sh\necho steady\n' >detect
printf '#!/bin/sh\nprintf "default_process_types:\\n  web: /runner/static .\\n"\n' >release
printf '#!/bin/sh\nfor step in $(seq 200); do echo "step $step."; sleep 0.05; done\n' >compile
chmod +x *; cd ../..
tar -czf steady.tgz -C pack bin; rm -r pack
"#;
const STEPS: u64 = 200;

fn block(number: u64) -> Vec<u8> {
    number.to_le_bytes().repeat(BLOCK / 8)
}

/// Writes numbered blocks until `stop` is set, fast enough that data is always in flight. Returns their number.
fn write(mut to: impl Write, stop: &AtomicBool) -> u64 {
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) && to.write_all(&block(number)).is_ok() {
        number += 1;
        std::thread::sleep(Duration::from_millis(1));
    }
    number
}

/// Counts blocks as long as they come in their order.
fn read(mut from: impl Read, count: &AtomicU64) {
    let mut buffer = vec![0; BLOCK];
    while from.read_exact(&mut buffer).is_ok() && buffer == block(count.load(Ordering::Relaxed)) {
        count.fetch_add(1, Ordering::Relaxed);
    }
}

/// Pushes code that is built by [`BUILDPACK`], which the app `shop` serves. Sets `build_started` at the first step.
/// Returns the printed step numbers and the remaining output.
fn push(user: &User<'_>, dir: &Path, build_started: &AtomicBool) -> (Vec<u64>, String) {
    let line = "flynn create -r '' steady
        flynn -a steady link shop
        flynn -a steady env set BUILDPACK_URL=http://shop-web.discoverd:8080/steady.tgz
        git push $(git remote get-url flynn | sed s/shop/steady/) main; echo ended well";
    let mut push = user.shell(dir, line).unwrap().stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut steps, mut rest) = (Vec::new(), String::new());
    for line in BufReader::new(push.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        let step = line.split_once("step ").and_then(|(_, number)| number.split('.').next()?.parse().ok());
        match step {
            Some(step) => steps.push(step),
            None => rest += &format!("{line}\n"),
        }
        build_started.store(!steps.is_empty(), Ordering::Relaxed);
    }
    push.wait().unwrap();
    (steps, rest)
}

pub(crate) fn jobs_continue_over_lost_connections(platform: &Platform, user: &User<'_>, shop: &Path) {
    let mut random = seeded_rng("streams_survive_restarts");
    let mut command = user.command(["-a", "shop", "run", "sh", "-c", "cat; exit 9"]).unwrap();
    let mut flynn = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (input, output) = (flynn.stdin.take().unwrap(), flynn.stdout.take().unwrap());
    let (stop, returned, builds) = (AtomicBool::new(false), AtomicU64::new(0), AtomicBool::new(false));
    let (written, progress, (steps, rest)) = std::thread::scope(|scope| {
        let pushed = scope.spawn(|| push(user, shop, &builds));
        let writer = scope.spawn(|| write(input, &stop));
        scope.spawn(|| read(output, &returned));
        let wait_for_progress = |what: &str| {
            // More than can have been in flight in both directions.
            let target = returned.load(Ordering::Relaxed) + (2 * WINDOW / BLOCK) as u64;
            wait_until(CHANGE_TIMEOUT, what, || match returned.load(Ordering::Relaxed) {
                now if now > target => Ok(()),
                now => Err(format!("{now} blocks came back, and not yet {target}")),
            })
        };
        let mut kill_and_wait = |victim: Victim| {
            kill(platform, victim, &mut random);
            wait_for_progress(&format!("the job goes on after the end of {victim:?}"))
        };
        let progress = wait_until(CHANGE_TIMEOUT, "a build has begun", || {
            if builds.load(Ordering::Relaxed) { Ok(()) } else { Err("it says nothing") }
        });
        let progress = progress.and_then(|()| VICTIMS.into_iter().try_for_each(&mut kill_and_wait));
        let push_output = pushed.join().unwrap();
        let progress = progress.and_then(|()| kill_and_wait(ROUTER));
        stop.store(true, Ordering::Relaxed);
        if progress.is_err() {
            let _ = flynn.kill(); // or the writer waits for it
        }
        (writer.join().unwrap(), progress, push_output)
    });
    progress.unwrap();
    assert!(steps.iter().copied().eq(1..=STEPS) && rest.ends_with("ended well\n"), "{steps:?}\n{rest}");
    assert_eq!((returned.into_inner(), flynn.wait().unwrap().code()), (written, Some(9)));
    platform.wait_until_healthy(Duration::from_secs(60)).unwrap();
}
