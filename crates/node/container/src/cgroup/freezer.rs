//! The freezer of one cgroup. Only `flynn-init pause` freezes.

use std::path::{Path, PathBuf};

use super::hierarchy::Hierarchies;

#[derive(Debug)]
pub(crate) struct Freezer {
    control_file: PathBuf,
    thawed_value: &'static str,
    state_file: PathBuf,
    frozen_line: &'static str,
}

impl Freezer {
    pub(super) fn find(hierarchies: &Hierarchies, cgroup: &str) -> Option<Self> {
        let directory = hierarchies.directory("freezer", cgroup)?;
        let (control_name, thawed_value, state_name, frozen_line) = match hierarchies {
            Hierarchies::V1 { .. } => ("freezer.state", "THAWED", "freezer.state", "FROZEN"),
            Hierarchies::V2(_) => ("cgroup.freeze", "0", "cgroup.events", "frozen 1"),
        };
        let (control_file, state_file) = (directory.join(control_name), directory.join(state_name));
        control_file.exists().then_some(Self { control_file, thawed_value, state_file, frozen_line })
    }

    pub(crate) fn control_file(&self) -> &Path {
        &self.control_file
    }

    /// Whether every process has stopped. A process first completes a system call that writes to a file.
    pub(crate) fn is_frozen(&self) -> bool {
        std::fs::read_to_string(&self.state_file).is_ok_and(|state| state.lines().any(|line| line == self.frozen_line))
    }

    pub(crate) fn thaw(&self) {
        let _ = super::write(&self.control_file, self.thawed_value); // the cgroup may be gone
    }
}
