//! Runs a job's health command again and again.
//!
//! Init's main thread reaps every child, so no other thread can learn an exit status. Each check therefore runs below a helper
//! process, which prints the result.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use flynn_job_options::HealthCommand;
use flynn_types::init::{INIT_PATH, InitConfig};
use tokio::sync::watch;

use super::job::{Job, Streams};
use crate::log::{self, Level};

/// Docker's pace for a container that starts. Quicker checks would catch the temporary server with which the official database
/// images set themselves up, and take it for the real one.
const STARTUP_INTERVAL: Duration = Duration::from_secs(5);
/// A process that the command has left behind may keep its output open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_OUTPUT_BYTES: u64 = 500;
const SUCCESS: &str = "ok";

/// Returns whether the job is healthy. The checks end when all receivers are dropped.
pub(super) fn watch(job: &InitConfig, health: HealthCommand) -> io::Result<watch::Receiver<bool>> {
    let mut args = vec![INIT_PATH.to_owned(), "check".to_owned(), health.timeout_seconds.to_string()];
    args.extend(health.args.iter().cloned());
    let helper = InitConfig { args, tty: false, open_stdin: false, ..job.clone() };

    let (sender, receiver) = watch::channel(false);
    std::thread::Builder::new().name("health".into()).spawn(move || keep_checking(&helper, &health, &sender))?;
    Ok(receiver)
}

fn keep_checking(helper: &InitConfig, health: &HealthCommand, is_healthy: &watch::Sender<bool>) {
    let interval = Duration::from_secs(health.interval_seconds.max(1));
    let mut failures = 0_u32;
    loop {
        let pause = if *is_healthy.borrow() { interval } else { interval.min(STARTUP_INTERVAL) };
        std::thread::sleep(pause);
        if is_healthy.is_closed() {
            return;
        }

        let result = run_helper(helper).unwrap_or_else(|err| err.to_string());
        if result == SUCCESS {
            failures = 0;
            is_healthy.send_replace(true);
            continue;
        }

        // A job that stays unhealthy must not fill its log.
        failures = failures.saturating_add(1);
        if failures.is_power_of_two() {
            log::write(Level::Warn, format_args!("the health command failed: {result}"));
        }
        if failures >= health.retries {
            is_healthy.send_replace(false);
        }
    }
}

fn run_helper(helper: &InitConfig) -> io::Result<String> {
    let (result, stdout) = io::pipe()?;
    let streams =
        Streams { stdin: File::open("/dev/null")?.into(), stderr: stdout.try_clone()?.into(), stdout: stdout.into() };
    Job::start(helper, Some(streams), None).map_err(io::Error::other)?;
    io::read_to_string(result)
}

/// The helper process. It has a process group of its own, which it takes with it.
pub(crate) fn check(seconds: &OsString, program: &OsString, args: &[OsString]) -> io::Result<()> {
    let seconds = seconds.to_string_lossy().parse().map_err(io::Error::other)?;
    let (mut reader, writer) = io::pipe()?;
    let mut child = Command::new(program).args(args).stderr(writer.try_clone()?).stdout(writer).spawn()?;

    let (status_sender, status) = mpsc::channel();
    std::thread::spawn(move || status_sender.send(child.wait()).is_ok());
    let (output_sender, output) = mpsc::channel();
    std::thread::spawn(move || {
        let mut start = Vec::new();
        reader.by_ref().take(MAX_OUTPUT_BYTES).read_to_end(&mut start)?;
        output_sender.send(start).map_err(io::Error::other)?;
        io::copy(&mut reader, &mut io::sink())
    });

    let result = match status.recv_timeout(Duration::from_secs(seconds)).ok().transpose()? {
        Some(status) if status.success() => SUCCESS.to_owned(),
        Some(status) => {
            let output = output.recv_timeout(OUTPUT_TIMEOUT).unwrap_or_default();
            format!("{status}: {}", String::from_utf8_lossy(&output).trim())
        }
        None => format!("no result within {seconds} s"),
    };
    io::stdout().write_all(result.as_bytes())?;
    io::stdout().flush()?;
    Ok(rustix::process::kill_current_process_group(rustix::process::Signal::KILL)?)
}
