//! `deploy`, `ulimits`, and the other keys with limits.

use flynn_types::resource::SHM_SIZE;

use super::keys::note_others;
use super::service::Service;
use crate::reader::Result;
use crate::units;
use crate::yaml::Node;

impl Service<'_, '_> {
    pub(super) fn deploy(&mut self, node: &Node) -> Result<()> {
        note_others(self.reader, "deploy", node, &["replicas", "resources"])?;
        self.process.count = node.get("replicas").map(Node::number).transpose()?;

        let Some(resources) = node.get("resources") else { return Ok(()) };
        if let Some(devices) = resources.get("reservations").and_then(|reservations| reservations.get("devices")) {
            return Err(devices.at.says("devices is refused: apps get no devices of the server"));
        }
        note_others(self.reader, "deploy.resources", resources, &["limits"])?;
        let limits = resources.get("limits").map(Node::settings).transpose()?.unwrap_or_default();
        limits.into_iter().try_for_each(|(key, node)| self.limit(key, node))
    }

    pub(super) fn limit(&mut self, key: &str, node: &Node) -> Result<()> {
        let (name, value) = match key {
            "memory" | "mem_limit" => ("memory", size(node)?),
            "cpus" => ("cpu", (node.number::<f64>()? * 1000.0).round() as i64),
            "pids" | "pids_limit" => ("max_procs", node.number()?),
            "nofile" => ("max_fd", node.number()?),
            "shm_size" => {
                self.app.env.insert(SHM_SIZE.to_owned(), size(node)?.to_string());
                return Ok(());
            }
            _ => return Err(node.at.says(format!("there is no limit {key}"))),
        };

        if value > 0 {
            self.process.limits.insert(name.to_owned(), value.to_string());
        } else {
            self.reader.note(&node.at, format!("{key} has no effect: nothing is unlimited, so the default holds"));
        }
        Ok(())
    }

    pub(super) fn ulimits(&mut self, node: &Node) -> Result<()> {
        note_others(self.reader, "ulimits", node, &["nofile"])?;
        match node.get("nofile") {
            Some(files) => self.limit("nofile", files.get("hard").unwrap_or(files)),
            None => Ok(()),
        }
    }
}

fn size(node: &Node) -> Result<i64> {
    units::bytes(node.text()?).ok_or_else(|| node.at.says("expected a size such as 512m or 2g"))
}
