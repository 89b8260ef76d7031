//! Process 1 of every container, and the monitor beside it.
//!
//! One static binary with two modes: as `/.containerinit` without arguments it is the container's first process
//! ([`init`]); `flynn-init monitor <run directory>` is what the supervisor of a job turns into ([`monitor`]).
//! `flynn_types::init` defines their protocol. `flynn-init pause` freezes jobs for a backup ([`pause`]).
//!
//! **Invariant**: monitor and init each have one thread and no async runtime; only a job that has services gets a
//! second thread in its init ([`services`]).
//! **Invariant**: outside failures never kill the job: a lost daemon, a full disk or an unreachable discoverd are
//! waited out.
//! **Invariant**: unsafe code is in `sys` only.

mod init;
mod log;
mod monitor;
mod pause;
mod services;
mod sys;
mod tools;
mod wire;

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    match arguments.as_slice() {
        [] => init::run(),
        [mode, run_dir] if mode == "monitor" => monitor::run(run_dir.as_ref()),
        [mode] if mode == "exec" => finish(mode, init::exec::serve()),
        [mode, seconds, program, args @ ..] if mode == "check" => {
            finish(program, init::health_command::check(seconds, program, args))
        }
        [mode, millis, files @ ..] if mode == "pause" => finish(mode, pause::run(millis, files)),
        [mode, path] if mode == "pack" => finish(path, tools::pack(path.as_ref())),
        [mode, path, name] if mode == "unpack" => finish(path, tools::unpack(path.as_ref(), name)),
        [mode, address] if mode == "connect" => finish(address, tools::connect(&address.to_string_lossy())),
        [mode, source, targets @ ..] if mode == "copy" => {
            if copy(source, targets).is_ok() {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            }
        }
        _ => {
            log::write_raw("usage: flynn-init (as process 1 of a container), or flynn-init monitor RUN_DIR");
            ExitCode::from(64)
        }
    }
}

fn finish(subject: &OsStr, result: std::io::Result<()>) -> ExitCode {
    let Err(err) = result else { return ExitCode::SUCCESS };
    log::write_raw(format_args!("{}: {}", subject.display(), flynn_types::error::with_causes(&err)));
    ExitCode::FAILURE
}

/// The job of `flynn-host check`, whose container has no other program.
fn copy(source: &OsStr, targets: &[OsString]) -> std::io::Result<()> {
    for target in targets {
        std::fs::copy(source, target)?;
        std::fs::File::open(target)?.sync_all()?;
    }
    Ok(())
}
