//! What people run and build in the cluster goes on when parts of the platform are killed.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use flynn_harness::wait_until;
use flynn_scenarios::{CHANGE_TIMEOUT, Person, Platform, seeded};
use flynn_types::host::lasting::WINDOW;

use crate::platforms_survive::{Victim, kill};

/// Between a job and who started it: a person, or what receives their code.
const VICTIMS: [Victim; 2] = [Victim::Job("controller", "web"), Victim::Daemon];
/// Through which a person reaches all of that.
const ROUTER: Victim = Victim::Job("router", "app");
/// Bytes of a block.
const BLOCK: usize = 8 << 10;

/// Makes a buildpack that says numbered lines for some seconds: longer than it takes to kill all [`VICTIMS`].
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

/// Writes numbered blocks until it is enough; returns how many. At a pace that is always in the middle of something.
fn write(mut to: impl Write, enough: &AtomicBool) -> u64 {
    let mut number = 0;
    while !enough.load(Ordering::Relaxed) && to.write_all(&block(number)).is_ok() {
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

/// Pushes code that is built by [`BUILDPACK`], which the app `shop` serves; `began` is told of its first step. Returns the steps
/// that were said, and the rest.
fn push(person: &Person<'_>, folder: &Path, began: &AtomicBool) -> (Vec<u64>, String) {
    let line = "flynn create -r '' steady
        flynn -a steady env set BUILDPACK_URL=http://shop-web.discoverd:8080/steady.tgz
        git push $(git remote get-url flynn | sed s/shop/steady/) main; echo ended well";
    let mut push = person.shell(folder, line).unwrap().stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut steps, mut rest) = (Vec::new(), String::new());
    for line in BufReader::new(push.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        let step = line.split_once("step ").and_then(|(_, number)| number.split('.').next()?.parse().ok());
        match step {
            Some(step) => steps.push(step),
            None => rest += &format!("{line}\n"),
        }
        began.store(!steps.is_empty(), Ordering::Relaxed);
    }
    push.wait().unwrap();
    (steps, rest)
}

pub(crate) fn jobs_go_on_over_lost_connections(platform: &Platform, person: &Person<'_>, shop: &Path) {
    let mut random = seeded("streams_last");
    let mut command = person.command(["-a", "shop", "run", "sh", "-c", "cat; exit 9"]).unwrap();
    let mut flynn = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (input, output) = (flynn.stdin.take().unwrap(), flynn.stdout.take().unwrap());
    let (enough, returned, builds) = (AtomicBool::new(false), AtomicU64::new(0), AtomicBool::new(false));
    let (written, went_on, (steps, rest)) = std::thread::scope(|scope| {
        let pushed = scope.spawn(|| push(person, shop, &builds));
        let writer = scope.spawn(|| write(input, &enough));
        scope.spawn(|| read(output, &returned));
        let goes_on = |what: &str| {
            // More than was under way in both directions.
            let enough = returned.load(Ordering::Relaxed) + (2 * WINDOW / BLOCK) as u64;
            wait_until(CHANGE_TIMEOUT, what, || match returned.load(Ordering::Relaxed) {
                now if now > enough => Ok(()),
                now => Err(format!("{now} blocks came back, and not yet {enough}")),
            })
        };
        let mut goes_on_without = |victim: Victim| {
            kill(platform, victim, &mut random);
            goes_on(&format!("the job goes on after the end of {victim:?}"))
        };
        let went_on = wait_until(CHANGE_TIMEOUT, "a build has begun", || {
            if builds.load(Ordering::Relaxed) { Ok(()) } else { Err("it says nothing") }
        });
        let went_on = went_on.and_then(|()| VICTIMS.into_iter().try_for_each(&mut goes_on_without));
        let said = pushed.join().unwrap();
        let went_on = went_on.and_then(|()| goes_on_without(ROUTER));
        enough.store(true, Ordering::Relaxed);
        if went_on.is_err() {
            let _ = flynn.kill(); // or the writer waits for it
        }
        (writer.join().unwrap(), went_on, said)
    });
    went_on.unwrap();
    assert!(steps.iter().copied().eq(1..=STEPS) && rest.ends_with("ended well\n"), "{steps:?}\n{rest}");
    assert_eq!((returned.into_inner(), flynn.wait().unwrap().code()), (written, Some(9)));
    platform.wait_healthy(Duration::from_secs(60)).unwrap();
}
