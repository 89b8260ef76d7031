//! Reads the memory use of the server's processes, many times a second.

use std::collections::BTreeMap;
use std::fs::{File, read_to_string};
use std::os::unix::fs::FileExt as _;

use rustix::process::Pid;

/// Opening a file in `/proc` costs more than reading it, so this many stay open.
const MAX_OPEN_FILES: usize = 128;

pub(super) struct Process {
    pub(super) pid: Pid,
    pub(super) allocated_bytes: u64,
    pub(super) resident_bytes: u64,
}

impl Process {
    /// Returns `None` if the process has exited.
    pub(super) fn page_table_bytes(&self) -> Option<u64> {
        let status = read_proc(self.pid, "status");
        let field = status.lines().find_map(|line| line.strip_prefix("VmPTE:"))?;
        let kilobytes: u64 = field.strip_suffix("kB")?.trim().parse().ok()?;
        Some(kilobytes << 10)
    }
}

#[derive(Default)]
pub(super) struct ProcessReader {
    /// By process id. Reading fails once the process has exited, even if its id is used again.
    statm_files: BTreeMap<i32, File>,
}

impl ProcessReader {
    pub(super) fn children(&mut self, server: Pid) -> Vec<Process> {
        let list = read_proc(server, &format!("task/{}/children", server.as_raw_nonzero()));
        let mut earlier = std::mem::take(&mut self.statm_files);

        let mut processes = Vec::new();
        for id in list.split(' ').flat_map(str::parse) {
            let Some(file) = earlier.remove(&id).or_else(|| File::open(format!("/proc/{id}/statm")).ok()) else {
                continue;
            };
            let Some(process) = read_statm(id, &file) else { continue };
            processes.push(process);
            if self.statm_files.len() < MAX_OPEN_FILES {
                self.statm_files.insert(id, file);
            }
        }
        processes
    }
}

fn read_statm(id: i32, file: &File) -> Option<Process> {
    let mut buffer = [0; 256];
    let length = file.read_at(&mut buffer, 0).ok()?;
    let pages: Vec<u64> = str::from_utf8(&buffer[..length]).ok()?.split_whitespace().flat_map(str::parse).collect();
    let [_, resident, shared, _, _, data, ..] = pages[..] else { return None };

    let page_bytes = rustix::param::page_size() as u64;
    Some(Process {
        pid: Pid::from_raw(id)?,
        allocated_bytes: data * page_bytes,
        resident_bytes: resident.saturating_sub(shared) * page_bytes,
    })
}

pub(super) fn read_proc(pid: Pid, file: &str) -> String {
    read_to_string(format!("/proc/{}/{file}", pid.as_raw_nonzero())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_tables_grow_with_the_memory_that_a_process_touches() {
        let process = Process { pid: rustix::process::getpid(), allocated_bytes: 0, resident_bytes: 0 };
        let before = process.page_table_bytes().unwrap();

        let _touched = std::hint::black_box(vec![1_u8; 128 << 20]);

        // An entry of eight bytes maps a page of 4 KiB, which makes 256 KiB here.
        let growth = process.page_table_bytes().unwrap() - before;
        assert!((200 << 10..1 << 20).contains(&growth), "{growth}");
    }
}
