//! Determines and saves a container's exit record.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use flynn_types::init::{ExitRecord, InitState, files};
use rustix::fs::FallocateFlags;

use super::process::ExitStatus;

const SIGKILL: i32 = 9;
/// Disk space reserved for the record. Records of failed jobs may be longer.
const RESERVED_BYTES: u64 = 4096;

/// Returns the job's final state: the one that init reported, or else one derived from init's own exit status.
pub(super) fn final_state(
    reported: &InitState,
    exit_status: ExitStatus,
    oom_kills: u64,
    kill_requested: bool,
) -> InitState {
    match (reported, exit_status) {
        (InitState::Exited { .. } | InitState::Failed { .. }, _) => reported.clone(),
        (_, ExitStatus::Signaled(SIGKILL)) if kill_requested => InitState::Exited { status: 0 },
        (_, ExitStatus::Signaled(SIGKILL)) if oom_kills > 0 => InitState::Exited { status: 128 + SIGKILL },
        (_, ExitStatus::Signaled(signal)) => {
            InitState::Failed { error: format!("unknown failure: the container was killed by signal {signal}") }
        }
        (_, ExitStatus::Exited(status)) => {
            let error = format!("unknown failure: the container's init process ended with status {status}");
            InitState::Failed { error }
        }
    }
}

fn temporary(run_dir: &Path) -> PathBuf {
    run_dir.join(format!("{}.tmp", files::EXIT))
}

fn open(run_dir: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(temporary(run_dir))
}

/// Tries to reserve space for the record, so that it can be saved on a full disk.
pub(super) fn reserve(run_dir: &Path) {
    if let Ok(file) = open(run_dir) {
        let _ = rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, RESERVED_BYTES);
    }
}

/// Saves the record atomically and durably. `flynn_durable::AtomicFile` would discard the reserved space.
pub(super) fn save(run_dir: &Path, record: &ExitRecord) -> io::Result<()> {
    let json = serde_json::to_vec(record)?;
    let mut file = open(run_dir)?;
    file.write_all(&json)?;
    file.set_len(json.len() as u64)?;
    file.sync_all()?;
    std::fs::rename(temporary(run_dir), run_dir.join(files::EXIT))?;
    File::open(run_dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use flynn_types::init::SpoolProgress;

    #[test]
    fn the_state_reported_by_init_takes_precedence() {
        let exited = |status| InitState::Exited { status };
        let failed = |error: &str| InitState::Failed { error: error.into() };
        for (name, reported, exit_status, oom, kill, expected) in [
            ("an ordinary end", exited(3), ExitStatus::Exited(3), 0, false, exited(3)),
            ("killed after its word", exited(3), ExitStatus::Signaled(9), 1, true, exited(3)),
            ("not started", failed("exec"), ExitStatus::Exited(70), 0, false, failed("exec")),
            ("killed as asked, init was stuck", InitState::Running, ExitStatus::Signaled(9), 0, true, exited(0)),
            ("init itself ran out of memory", InitState::Running, ExitStatus::Signaled(9), 1, false, exited(137)),
            (
                "killed by a stranger",
                InitState::Running,
                ExitStatus::Signaled(9),
                0,
                false,
                failed("unknown failure: the container was killed by signal 9"),
            ),
            (
                "init gave up",
                InitState::Initial,
                ExitStatus::Exited(70),
                0,
                false,
                failed("unknown failure: the container's init process ended with status 70"),
            ),
        ] {
            assert_eq!(final_state(&reported, exit_status, oom, kill), expected, "{name}");
        }
    }

    #[test]
    fn a_record_uses_the_reserved_space() {
        let dir = tempfile::tempdir().unwrap();
        reserve(dir.path());
        assert_eq!(std::fs::metadata(temporary(dir.path())).unwrap().len(), RESERVED_BYTES);
        let record = ExitRecord {
            state: InitState::Exited { status: 3 },
            at_micros: 1,
            oom_kills: 0,
            spool: SpoolProgress { written: 9, closed: true },
        };
        save(dir.path(), &record).unwrap();
        let saved = std::fs::read(dir.path().join(files::EXIT)).unwrap();
        assert_eq!(serde_json::from_slice::<ExitRecord>(&saved).unwrap(), record);
        assert!(!temporary(dir.path()).exists());
    }
}
