//! Repairs the append-only file after a power cut.
//!
//! The blocks of the last second may then read as zeros. Valkey accepts a file that ends early, but not one that ends like that.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

use flynn_sirenia::process::User;
use tracing::warn;

/// More than a server writes between two syncs. Damage before that has another cause, and needs an operator.
const MAX_TAIL_BYTES: u64 = 256 << 20;
/// Keeps the bytes that the last repair has cut off.
const TAIL_FILE: &str = "damaged-tail";

/// Cuts the newest file off before its first invalid command, if zeros follow.
pub(crate) async fn cut_torn_tail(dir: &Path) -> io::Result<()> {
    let manifest = fs::read_to_string(dir.join("appendonly.aof.manifest")).unwrap_or_default();
    let Some(name) = manifest.split_whitespace().rfind(|word| word.ends_with(".incr.aof")) else { return Ok(()) };
    let path = dir.join(name);

    let report = User::SERVER.command("valkey-check-aof").arg(&path).output().await?.stdout;
    let report = String::from_utf8_lossy(&report);
    let valid = report.rsplit_once("ok_up_to=").and_then(|(_, rest)| rest.split(',').next()?.parse::<u64>().ok());
    let mut file = File::options().read(true).write(true).open(&path)?;
    let length = file.metadata()?.len();
    let Some(valid) = valid.filter(|valid| length.saturating_sub(*valid) <= MAX_TAIL_BYTES) else { return Ok(()) };

    let mut tail = Vec::new();
    file.seek(SeekFrom::Start(valid))?;
    file.read_to_end(&mut tail)?;
    if tail.contains(&0) {
        warn!(name, bytes = tail.len(), "dropping the end of the append-only file, which a power cut has damaged");
        fs::write(dir.join(TAIL_FILE), tail)?;
        file.set_len(valid)?;
    }
    file.sync_all()
}
