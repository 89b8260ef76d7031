//! The subcommands of `flynn volume` that change what a job has.

use flynn_controller_client::Client;
use flynn_controller_client::ClientError;
use flynn_types::controller::{DETACHED, NewPendingChange, Release, Volume, VolumeMount};
use flynn_types::resource::{ResourceType, parse_value};
use flynn_types::scaling::ScalingSettings;

use crate::commands::scale;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{deploy, jobs, output, prompt};

fn mount_of(arguments: &Arguments) -> Result<VolumeMount, Failure> {
    let size_bytes = match arguments.value("--size").or(arguments.value("<size>")) {
        Some(text) => {
            let size = parse_value(ResourceType::TempDisk, text).ok().filter(|bytes| *bytes > 0);
            size.ok_or_else(|| Failure::new(format!("{text:?} is not a size such as 10GB")))?
        }
        None => 0,
    };
    let [job_type, path] = ["<type>", "<path>"].map(|name| arguments.value(name).unwrap_or_default());
    Ok(VolumeMount { job_type: job_type.to_owned(), path: path.trim_end_matches('/').to_owned(), size_bytes })
}

/// Returns the mount as `flynn volume add` has stored it.
async fn stored(controller: &Client, app: &str, mount: &VolumeMount) -> Result<Option<VolumeMount>, Failure> {
    Ok(controller
        .volume_mounts(app)
        .await?
        .into_iter()
        .find(|it| it.job_type == mount.job_type && it.path == mount.path))
}

/// Returns the current release. Fails unless the app has this mount.
async fn release_with(controller: &Client, app: &str, mount: &VolumeMount) -> Result<Release, Failure> {
    let VolumeMount { job_type, path, .. } = mount;
    let release = deploy::base(controller, app).await?;
    let is_declared =
        release.processes.get(job_type).is_some_and(|it| it.volumes.iter().any(|volume| volume.path == *path));
    if !is_declared && stored(controller, app, mount).await?.is_none() {
        return Err(Failure::new(format!("{job_type} has no volume at {path}")));
    }
    Ok(release)
}

pub(super) async fn add(controller: &Client, app: &str, arguments: &Arguments) -> Result<(), Failure> {
    let mount = mount_of(arguments)?;
    let VolumeMount { job_type, path, .. } = &mount;
    if stored(controller, app, &mount).await?.is_some_and(|existing| existing != mount) {
        return Err(Failure::new(format!(
            "{job_type} has a volume at {path} already: `flynn volume resize` changes its size"
        )));
    }
    let release = deploy::base(controller, app).await?;
    let has_code = !release.artifact_ids.is_empty();
    if has_code && !release.processes.contains_key(job_type) {
        let types: Vec<_> = release.processes.into_keys().collect();
        return Err(Failure::new(format!("{app} has no process type {job_type}: it has {}", types.join(", "))));
    }

    if controller.app(app).await?.is_some_and(|app| ScalingSettings::of(&app.meta).autoscale.contains_key(job_type)) {
        return Err(Failure::new(format!(
            "{job_type} scales by itself, so each new job would get an empty volume: first type `flynn autoscale off {job_type}`"
        )));
    }

    deploy::check_not_half_restored(controller, app).await?;
    let is_postponed = deploy::is_postponed(controller, app, arguments).await?;
    if stored(controller, app, &mount).await?.is_none() {
        output::message(&format!("The volume hides any files that the app's code has at {path}."));
    }
    controller.put_volume_mount(app, &mount).await?;

    let description = format!("Add the volume {path}");
    if is_postponed {
        return deploy::postpone(controller, app, &NewPendingChange { description, ..NewPendingChange::default() })
            .await;
    }
    if has_code && let Err(failure) = deploy::redeploy(controller, app, &description).await {
        // The old release has got the mount too, and may fail for the same reason.
        controller.delete_volume_mount(app, job_type, path).await?;
        deploy::redeploy(controller, app, deploy::RESTART).await?;
        return Err(failure);
    }
    output::message(&format!("Each {job_type} job has a volume at {path}."));
    Ok(())
}

pub(super) async fn resize(controller: &Client, app: &str, arguments: &Arguments) -> Result<(), Failure> {
    let mount = mount_of(arguments)?;
    let release = release_with(controller, app, &mount).await?;
    match controller.put_volume_mount(app, &mount).await {
        Err(ClientError::Status { status: 409, .. }) => {
            output::message("Expect a pause: a volume cannot take this size in place, so its files are copied.");
            let kind = &mount.job_type;
            let formation = controller.counts(app, &release.id).await?.unwrap_or_default();
            let count = formation.processes.get(kind).copied().unwrap_or_default();
            output::message(&format!("If you interrupt this, `flynn scale {kind}={count}` starts the jobs again."));

            scale::to(controller, app, &release, [(kind.clone(), 0)].into()).await?;
            let copied = replace_by_copies(controller, app, &mount).await;
            scale::to(controller, app, &release, [(kind.clone(), count)].into()).await?;
            copied?;
        }
        result => result?,
    }
    output::message(&format!("The volumes at {} hold {}.", mount.path, arguments.value("<size>").unwrap_or_default()));
    Ok(())
}

/// The copies get the size that the mount has now. No job may write meanwhile.
async fn replace_by_copies(controller: &Client, app: &str, mount: &VolumeMount) -> Result<(), Failure> {
    let mut volumes = controller.app_volumes(app).await?;
    volumes.retain(|it| it.job_type == mount.job_type && it.path == mount.path && it.owner().is_some());
    for volume in volumes {
        let snapshot = controller.snapshot_volume(app, &volume.id).await?;
        let copy = controller.copy_snapshot(app, &snapshot.id).await;
        match controller.delete_volume(app, &snapshot.id).await {
            // A developer may resize a volume, but not destroy data.
            Err(ClientError::Status { status: 403, .. }) => {
                output::message(&format!(
                    "A snapshot stays until an admin runs `flynn volume delete {}`.",
                    snapshot.id
                ));
            }
            deleted => drop(deleted?),
        }
        controller.attach_volume(app, &copy?.id, volume.number().unwrap_or(DETACHED)).await?;
        output::message(&format!("The original stays until you run `flynn volume delete {}`.", volume.id));
    }
    Ok(())
}

pub(super) async fn remove(controller: &Client, app: &str, arguments: &Arguments) -> Result<(), Failure> {
    let mount = mount_of(arguments)?;
    let VolumeMount { job_type, path, .. } = &mount;
    let mut release = release_with(controller, app, &mount).await?;
    let before = stored(controller, app, &mount).await?;
    release.meta.remove(&VolumeMount::size_key(job_type, path));
    if let Some(process) = release.processes.get_mut(job_type) {
        process.volumes.retain(|volume| volume.path != *path);
    }

    controller.delete_volume_mount(app, job_type, path).await?;
    let deployed = deploy::create_described(controller, app, release, &format!("Remove the volume {path}")).await;
    if let Some(before) = before.filter(|_| deployed.is_err()) {
        controller.put_volume_mount(app, &before).await?;
    }
    deployed?;
    output::message(&format!("{job_type} no longer mounts {path}. The data stays until `flynn volume delete`."));
    Ok(())
}

/// Returns the number of the job that is to get a volume's data. It can be left out where there is no choice.
async fn number_for(controller: &Client, app: &str, volume: &Volume, job: Option<&str>) -> Result<u32, Failure> {
    let kind = &volume.job_type;
    let number = match job {
        Some(name) => name.strip_prefix(&format!("{kind}.")).and_then(|number| number.parse().ok()),
        None => {
            let has_several =
                controller.app_volumes(app).await?.iter().any(|it| it.job_type == *kind && it.number() > Some(1));
            volume.number().filter(|number| *number != DETACHED).or((!has_several).then_some(1))
        }
    };
    number.ok_or_else(|| Failure::new(format!("name the {kind} job that gets this data, such as {kind}.1")))
}

pub(super) async fn attach(controller: &Client, app: &str, id: &str, job: Option<&str>) -> Result<(), Failure> {
    let volume = super::find(controller, app, id).await?.swap_remove(0);
    let number = number_for(controller, app, &volume, job).await?;
    switch(controller, app, &[(volume, number)]).await
}

pub(super) async fn restore(controller: &Client, app: &str, arguments: &Arguments) -> Result<(), Failure> {
    let id = arguments.value("<snapshot>").unwrap_or_default();
    let snapshot = controller.volume_snapshots(app).await?.into_iter().find(|snapshot| snapshot.id == id);
    let snapshot =
        snapshot.ok_or_else(|| Failure::new(format!("{app} has no snapshot {id}: see `flynn volume snapshots`")))?;
    let source = controller.app_volume(app, &snapshot.volume_id).await?;
    let number = number_for(controller, app, &source, arguments.value("<job>")).await?;
    switch(controller, app, &[(controller.copy_snapshot(app, id).await?, number)]).await
}

/// Attaches each volume to the job with its number, and waits until the jobs run on them.
///
/// All are attached first, because an app might fail on one restored volume and one present one.
pub(super) async fn switch(controller: &Client, app: &str, changes: &[(Volume, u32)]) -> Result<(), Failure> {
    let volumes = controller.app_volumes(app).await?;
    let jobs = controller.jobs(app).await?;
    let name = |volume: &Volume, number: u32| format!("{}.{number}", volume.job_type);

    let mut replaced = Vec::new();
    for (volume, number) in changes {
        controller.attach_volume(app, &volume.id, *number).await?;

        let owner = Some(name(volume, *number));
        if let Some(previous) =
            volumes.iter().find(|it| it.owner() == owner && it.path == volume.path && it.id != volume.id)
        {
            output::message(&format!("The previous data stays in the detached volume {}.", previous.id));
            replaced.extend(&previous.job_id);
        }
    }

    for job in jobs.iter().filter(|job| replaced.contains(&&job.uuid)) {
        jobs::wait_until_replaced(controller, app, job, &jobs, false).await?;
    }
    for (volume, number) in changes {
        output::message(&format!("{} has the volume {} at {}.", name(volume, *number), volume.id, volume.path));
    }
    Ok(())
}

pub(super) async fn delete(controller: &Client, app: &str, id: &str, assume_yes: bool) -> Result<(), Failure> {
    if assume_yes || prompt::confirm(&format!("Delete {id} with all of its data and snapshots?"))? {
        controller.delete_volume(app, id).await?;
        output::message(&format!("Deleted {id}."));
    }
    Ok(())
}
