//! `healthcheck`.

use flynn_types::controller::DEFAULT_DEPLOY_TIMEOUT;

use super::service::{Service, seconds};
use crate::description::{Command, Health};
use crate::reader::Result;
use crate::yaml::{Node, Value};

/// Files allow hundreds of retries, but nobody wants to wait for hours until a broken change goes back.
const MAX_START_SECONDS: u16 = 1800;

/// Returns the command of a test in Docker's form. It is empty for `NONE`.
pub fn health_args(test: &[String]) -> Option<Vec<String>> {
    let (kind, rest) = test.split_first()?;
    match kind.as_str() {
        "NONE" => Some(Vec::new()),
        "CMD" => Some(rest.to_vec()),
        "CMD-SHELL" => Some([&["/bin/sh".to_owned(), "-c".to_owned()], rest].concat()),
        _ => None,
    }
}

impl Service<'_, '_> {
    pub(super) fn healthcheck(&mut self, check: &Node) -> Result<()> {
        let mut health = Health::default();
        let mut start_period = 0;
        for (key, node) in check.settings()? {
            match (key, &node.value) {
                ("test", Value::Text(line)) => health.command = Some(Command::Shell(line.clone())),
                ("test", _) => {
                    let args = health_args(&node.texts()?)
                        .ok_or_else(|| node.at.says("a test begins with CMD, CMD-SHELL or NONE"))?;
                    health.command = Some(Command::Words(args));
                }
                ("interval", _) => health.interval = Some(seconds(node)?),
                ("timeout", _) => health.timeout = Some(seconds(node)?),
                ("retries", _) => health.retries = Some(node.number()?),
                ("start_period", _) => start_period = seconds(node)?,
                ("start_interval", _) => self.reader.note(&node.at, "start_interval has no effect: it is at most 5s"),
                ("disable", _) => {}
                _ => return Err(node.at.says(format!("a healthcheck has no key {key}"))),
            }
        }
        if check.is_set("disable") {
            health.command = Some(Command::Words(Vec::new()));
        }

        // Docker would call the service unhealthy after this time.
        let allowed =
            health.interval.unwrap_or(30).saturating_mul(health.retries.unwrap_or(3)).saturating_add(start_period);
        self.app.start_timeout =
            (i32::from(allowed) > DEFAULT_DEPLOY_TIMEOUT).then_some(allowed.min(MAX_START_SECONDS));
        self.process.health = Some(health);
        Ok(())
    }
}
