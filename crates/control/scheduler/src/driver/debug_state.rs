//! The body of `GET /debug/state`. It omits environment variables, which hold secrets.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::world::{Formation, Host, Job, Phase, Role, World};

pub(super) fn state(world: &World, job_id: &str) -> Value {
    let mut state = json!({
        "job_id": job_id,
        "hosts": world.hosts().map(|it| (it.id.to_string(), host(it))).collect::<BTreeMap<_, _>>(),
        "jobs": world.jobs().map(|it| (it.uuid.to_string(), job(world, it))).collect::<BTreeMap<_, _>>(),
        "formations": world.formations().map(|it| (format!("{}:{}", it.key.app, it.key.release), formation(world, it)))
            .collect::<BTreeMap<_, _>>(),
        "volumes": world.volumes().filter_map(|it| Some((it.id.clone(), json!(world.volume_record_of(&it.id)?.0))))
            .collect::<BTreeMap<_, _>>(),
    });
    if world.role() != Role::Unknown {
        state["is_leader"] = world.leader_term().is_some().into();
    }
    state
}

fn host(host: &Host) -> Value {
    json!({
        "id": host.id, "tags": host.tags, "healthy": host.is_healthy(), "checks": host.failed_checks,
        "shutdown": host.shutting_down, "draining": host.draining,
    })
}

fn job(world: &World, job: &Job) -> Value {
    let name = match job.phase {
        Phase::Pending { .. } | Phase::Placed { .. } => "pending",
        Phase::Starting { .. } => "starting",
        Phase::Running { .. } => "running",
        Phase::Stopping { .. } => "stopping",
        Phase::Stopped => "stopped",
    };
    let mut value = json!({
        "id": job.uuid, "type": job.kind, "app_id": job.app, "release_id": job.release,
        "restarts": job.restarts, "state": name,
    });
    if let Some(host) = job.phase.host().and_then(|host| world.host_at(host)) {
        value["host_id"] = host.id.as_str().into();
        value["job_id"] = format!("{}-{}", host.id, job.uuid).into();
    }
    if let Phase::Running { since, .. } = job.phase {
        value["started_at"] = since.to_wire().to_string().into();
    }
    if let Phase::Pending { not_before } = job.phase {
        value["run_at"] = not_before.to_wire().to_string().into();
    }
    if let Some(reason) = &job.waiting {
        value["reason"] = reason.to_string().into();
    }
    if !job.volumes.is_empty() {
        value["volumes"] = job.volumes.iter().map(|volume| volume.id.clone()).collect::<Vec<_>>().into();
    }
    value
}

fn formation(world: &World, formation: &Formation) -> Value {
    let Some(spec) = &formation.spec else { return json!({}) };
    let processes = spec.release.processes.iter();
    let summary = |process: &flynn_types::controller::ProcessType| json!({ "args": process.args, "volumes": process.volumes, "omni": process.omni });
    let processes: BTreeMap<_, _> = processes.map(|(name, process)| (name, summary(process))).collect();
    let effective: BTreeMap<_, _> =
        spec.release.processes.keys().map(|name| (name, world.desired_count(formation, name))).collect();
    json!({
        "app": { "id": spec.app.id, "name": spec.app.name, "meta": spec.app.meta },
        "release": { "id": spec.release.id, "processes": processes },
        "processes": effective,
        "updated_at": spec.updated_at,
        "original_processes": spec.counts,
        "tags": spec.tags,
    })
}
