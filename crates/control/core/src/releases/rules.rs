//! Finds the fields of a release that keep its jobs from running. Pure.
//!
//! Hosts, discoverd and the container's init would refuse them when a job starts, where the error is easy to miss.
//! Checking here reports them to the client that creates the release.

use std::collections::BTreeMap;
use std::path::Path;

use flynn_store::{Result, invalid};
use flynn_types::controller::{NewJob, ProcessPort, ProcessType, Release};
use flynn_types::discoverd::validate_service_name;
use flynn_types::resource::{ResourceType, Resources, format_value};

/// Refuses a one-off job that could never run.
pub(crate) fn check_job(job: &NewJob) -> Result<()> {
    first_job_problem(job).map_or(Ok(()), |(field, reason)| Err(invalid(&field, reason)))
}

/// Refuses variables that are too long, for callers that will create the release only after much other work.
pub fn check_variable_lengths(env: &BTreeMap<String, String>) -> Result<()> {
    let mut problems = Problems::default();
    problems.variable_lengths("env", env);
    problems.0.into_iter().next().map_or(Ok(()), |(field, reason)| Err(invalid(&field, reason)))
}

/// Sets of devices that hosts know.
const PROFILES: [&str; 3] = ["zfs", "kvm", "loop"];
const PROTOCOLS: [&str; 2] = ["tcp", "udp"];
const CHECKS: [&str; 3] = ["tcp", "http", "https"];
/// Minimum memory with which a job starts, in bytes. Catches a missing unit, as in `memory=512`.
const MIN_MEMORY: i64 = 1 << 20;
/// Linux calls this `MAX_ARG_STRLEN`. It includes the variable's name, the `=` and the final zero byte.
const MAX_VARIABLE_BYTES: usize = 128 << 10;

/// A field, and why it is invalid.
pub(crate) type Problem = (String, String);

/// Returns the first invalid field of `release`. Problems that the app's `current` release has too are ignored: setting
/// an environment variable must not require fixing a process type that never ran.
pub(super) fn first_problem(release: &Release, current: Option<&Release>) -> Option<Problem> {
    first_new(problems, release, current).or_else(|| first_new(oversized_variables, release, current))
}

/// Like [`first_problem`], but allows oversized variables. Earlier versions stored those, so backups and exports may have them.
pub(super) fn first_problem_of_restored(release: &Release, current: Option<&Release>) -> Option<Problem> {
    first_new(problems, release, current)
}

fn first_new(find: fn(&Release) -> Vec<Problem>, release: &Release, current: Option<&Release>) -> Option<Problem> {
    let existing = current.map(find).unwrap_or_default();
    find(release).into_iter().find(|problem| !existing.contains(problem))
}

fn oversized_variables(release: &Release) -> Vec<Problem> {
    let mut problems = Problems::default();
    problems.variable_lengths("env", &release.env);
    for (kind, process) in &release.processes {
        problems.variable_lengths(&format!("processes.{kind}.env"), &process.env);
    }
    problems.0
}

fn problems(release: &Release) -> Vec<Problem> {
    let mut problems = Problems::default();
    problems.environment("env", &release.env);
    for (kind, process) in &release.processes {
        if kind.is_empty() {
            problems.add("processes", "must not have a process type without a name");
        }
        problems.process(&format!("processes.{kind}"), process);
    }
    problems.0
}

/// Returns the first invalid field of a one-off job.
fn first_job_problem(job: &NewJob) -> Option<Problem> {
    let mut problems = Problems::default();
    problems.environment("env", &job.env);
    problems.volumes("volumes", job.volumes.iter().map(|volume| volume.path.as_str()));
    problems.profiles("profiles", &job.profiles);
    problems.resources("resources", &job.resources);
    problems.0.into_iter().next()
}

#[derive(Default)]
struct Problems(Vec<Problem>);

impl Problems {
    fn add(&mut self, field: &str, reason: impl Into<String>) {
        self.0.push((field.to_owned(), reason.into()));
    }

    fn environment(&mut self, field: &str, env: &BTreeMap<String, String>) {
        for name in env.keys() {
            if name.is_empty() {
                self.add(field, "must not have a variable without a name");
            } else if name.contains('=') {
                self.add(field, format!("must not have the variable {name:?}: no name of a variable contains ="));
            }
        }
    }

    fn variable_lengths(&mut self, field: &str, env: &BTreeMap<String, String>) {
        for (name, value) in env {
            // The options hold a project's mounted files. The container's init removes them before it starts the program.
            let reaches_program = name != flynn_job_options::VARIABLE;
            if reaches_program && name.len() + "=".len() + value.len() >= MAX_VARIABLE_BYTES {
                let reason = "Linux starts no program with a variable of 128 KiB or more, including its name";
                self.add(field, format!("must have a shorter {name}: {reason}"));
            }
        }
    }

    fn process(&mut self, field: &str, process: &ProcessType) {
        self.environment(&format!("{field}.env"), &process.env);
        if !process.service.is_empty() {
            self.service(&format!("{field}.service"), &process.service);
        }
        for (index, port) in process.ports.iter().enumerate() {
            self.port(&format!("{field}.ports.{index}"), port);
        }
        self.volumes(&format!("{field}.volumes"), process.volumes.iter().map(|volume| volume.path.as_str()));
        self.mounts(&format!("{field}.mounts"), process);
        self.profiles(&format!("{field}.profiles"), &process.profiles);
        for name in process.linux_capabilities.iter().filter(|name| !name.starts_with("CAP_")) {
            let text = format!("must have names as in capabilities(7), such as CAP_NET_ADMIN, not {name:?}");
            self.add(&format!("{field}.linux_capabilities"), text);
        }
        self.resources(&format!("{field}.resources"), &process.resources);
    }

    fn service(&mut self, field: &str, name: &str) {
        if validate_service_name(name).is_err() {
            let text = "must be a name of lower case letters, digits and dashes";
            self.add(field, if name.is_empty() { text.to_owned() } else { format!("{text}, not {name:?}") });
        }
    }

    fn port(&mut self, field: &str, port: &ProcessPort) {
        if !PROTOCOLS.contains(&port.proto.as_str()) {
            self.add(&format!("{field}.proto"), format!("must be tcp or udp, not {:?}", port.proto));
        }
        let Some(service) = &port.service else { return };
        self.service(&format!("{field}.service.name"), &service.name);
        if let Some(check) = service.check.as_ref().filter(|check| !CHECKS.contains(&check.kind.as_str())) {
            let text = format!("must be tcp, http or https, not {:?}", check.kind);
            self.add(&format!("{field}.service.check.type"), text);
        }
    }

    fn volumes<'a>(&mut self, field: &str, paths: impl Iterator<Item = &'a str>) {
        for path in paths {
            if !Path::new(path).is_absolute() {
                self.add(field, format!("must have absolute paths, such as /data, not {path:?}"));
            } else if Path::new(path) == Path::new("/") {
                self.add(field, "must not be at /: the files of the image are there");
            }
        }
    }

    fn mounts(&mut self, field: &str, process: &ProcessType) {
        for mount in &process.mounts {
            if !Path::new(&mount.location).is_absolute() {
                self.add(field, format!("must have an absolute path as location, not {:?}", mount.location));
            }
            if mount.target.is_empty() {
                self.add(field, format!("must have a target for {}: what is mounted there", mount.location));
            }
        }
    }

    fn profiles(&mut self, field: &str, profiles: &[String]) {
        for name in profiles.iter().filter(|name| !PROFILES.contains(&name.as_str())) {
            self.add(field, format!("must be some of {}, not {name:?}", PROFILES.join(", ")));
        }
    }

    fn resources(&mut self, field: &str, resources: &Resources) {
        let kind = ResourceType::Memory;
        // Zero or less means the default limit.
        if let Some(limit) = resources.limit(kind).filter(|limit| (1..MIN_MEMORY).contains(limit)) {
            let limit = format_value(kind, limit);
            let min = format_value(kind, MIN_MEMORY);
            self.add(&format!("{field}.memory"), format!("must be at least {min}, not {limit}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn release(fields: Value) -> Release {
        let mut release: Release = serde_json::from_value(fields).unwrap();
        release.processes.values_mut().for_each(ProcessType::normalize);
        release
    }

    #[test]
    fn invalid_process_types_are_reported_with_their_field() {
        for (process, expected) in [
            (json!({ "service": "shop-web", "env": { "a.b-c": "=" }, "volumes": [{ "path": "/data" }] }), None),
            (json!({ "ports": [{ "port": 80, "proto": "tcp", "service": { "name": "x" } }] }), None),
            (json!({ "resources": { "memory": { "limit": 0 }, "temp_disk": { "limit": 1 } } }), None),
            (json!({ "linux_capabilities": ["CAP_NET_RAW"], "profiles": ["kvm"] }), None),
            (json!({ "service": "Web" }), Some("service")),
            (json!({ "service": "web_1" }), Some("service")),
            (json!({ "ports": [{ "port": 80, "proto": "sctp" }] }), Some("ports.0.proto")),
            (json!({ "ports": [{ "proto": "tcp", "service": {} }] }), Some("ports.0.service.name")),
            (json!({ "ports": [{ "proto": "tcp", "service": { "name": "A" } }] }), Some("ports.0.service.name")),
            (
                json!({ "ports": [{ "proto": "tcp", "service": { "name": "a", "check": { "type": "icmp" } } }] }),
                Some("ports.0.service.check.type"),
            ),
            (json!({ "env": { "A=B": "" } }), Some("env")),
            (json!({ "env": { "": "x" } }), Some("env")),
            (json!({ "volumes": [{ "path": "data" }] }), Some("volumes")),
            (json!({ "volumes": [{ "path": "" }] }), Some("volumes")),
            (json!({ "volumes": [{ "path": "//" }] }), Some("volumes")),
            (json!({ "mounts": [{ "location": "a", "target": "/b" }] }), Some("mounts")),
            (json!({ "mounts": [{ "location": "/a" }] }), Some("mounts")),
            (json!({ "profiles": ["gpu"] }), Some("profiles")),
            (json!({ "linux_capabilities": ["NET_ADMIN"] }), Some("linux_capabilities")),
            (json!({ "resources": { "memory": { "limit": 512 } } }), Some("resources.memory")),
        ] {
            let problem = first_problem(&release(json!({ "processes": { "job": process } })), None);
            let field = expected.map(|field| format!("processes.job.{field}"));
            assert_eq!(problem.map(|(field, _)| field), field, "{process}");
        }
        let problem = first_problem(&release(json!({ "processes": { "": {} } })), None);
        assert_eq!(problem.unwrap().0, "processes");
    }

    #[test]
    fn existing_problems_do_not_block_other_changes() {
        let with = |env: Value| release(json!({ "env": env, "processes": { "old": { "service": "Old" } } }));
        let old = with(json!({}));
        let changed = with(json!({ "A": "1" }));
        assert_eq!(first_problem(&changed, Some(&old)), None);
        assert_eq!(first_problem(&changed, None).unwrap().0, "processes.old.service");
        assert_eq!(first_problem(&with(json!({ "A=": "1" })), Some(&old)).unwrap().0, "env");
    }
}
