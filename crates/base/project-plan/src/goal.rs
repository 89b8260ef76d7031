//! Completes a description with the decisions that depend on the cluster.

use std::collections::{BTreeMap, BTreeSet};

use flynn_project_file::{AppSpec, Description, Reading, units};
use flynn_project_types::Notice;
use flynn_types::operation::former_name;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::state::{Cluster, LiveApp, attachment_name};

/// The state that an apply works towards. This is a stored format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Goal {
    pub description: Description,
    /// For each app with a source, a text that changes when its code has to be built again.
    pub sources: BTreeMap<String, String>,
    pub volume_groups: Vec<VolumeGroup>,
    /// The ports that a person has agreed to publish.
    pub approved: BTreeSet<String>,
    /// The values that came from `.env` or from a template.
    pub used_defaults: BTreeMap<String, String>,
    /// The names of the files that a person has applied from a folder. Empty if the files came from the branch.
    pub local_files: BTreeSet<String>,
    /// The routes of a preview are copies of its parent's, so the apply leaves them alone.
    pub is_preview: bool,
}

/// Apps that share named volumes, also by way of other apps, must be on one host. So one of them holds all of those volumes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeGroup {
    pub owner: String,
    pub members: BTreeSet<String>,
    /// The size of each volume; 0 for none.
    pub volumes: BTreeMap<String, i64>,
}

impl Goal {
    /// `digests` has those of the folders that are built.
    pub fn new(reading: &Reading, digests: &BTreeMap<String, String>, cluster: &Cluster) -> Result<Self, Notice> {
        let description = reading.description.clone();
        let mut sources = BTreeMap::new();
        for (service, app) in &description.apps {
            check_against_cluster(&description, service, cluster).map_err(|reason| reading.about(service, &reason))?;
            sources.extend(source_of(app, digests).map(|source| (service.clone(), source)));
        }

        let mut volume_groups = groups(&description);
        for group in &mut volume_groups {
            let first = group.members.first().cloned().unwrap_or_default();
            group.owner =
                choose_owner(&description, group, cluster).map_err(|reason| reading.about(&first, &reason))?;
        }
        Ok(Self {
            description,
            sources,
            volume_groups,
            approved: BTreeSet::new(),
            used_defaults: reading.used_defaults.clone(),
            local_files: file_names(reading),
            is_preview: false,
        })
    }

    /// Returns a refusal for each value of this goal's `.env` that a later reading lacks. A branch seldom has that file.
    pub fn lost_variables(&self, later: &Reading) -> Vec<Notice> {
        let lost = self.used_defaults.keys().filter(|name| later.unset.contains(*name));
        let texts = lost.map(|name| {
            format!("{name} came from .env, but the branch lacks it: run `flynn apply --set {name}=VALUE`")
        });
        texts.map(|text| Notice { text, ..Notice::default() }).collect()
    }

    /// Returns the files that a person has applied, if a later reading has others. A push would undo what the person chose.
    pub fn files_unlike(&self, later: &Reading) -> Option<Vec<&str>> {
        let differ = !self.local_files.is_empty() && self.local_files != file_names(later);
        differ.then(|| self.local_files.iter().map(String::as_str).collect())
    }

    pub fn group_of(&self, service: &str) -> Option<&VolumeGroup> {
        self.volume_groups.iter().find(|group| group.members.contains(service))
    }
}

/// Leaves out the folders, because a person's folder need not be a checkout of the repository.
fn file_names(reading: &Reading) -> BTreeSet<String> {
    reading.files.iter().filter_map(|path| path.rsplit('/').next()).map(str::to_owned).collect()
}

fn source_of(app: &AppSpec, digests: &BTreeMap<String, String>) -> Option<String> {
    let Some(build) = &app.build else { return app.has_source().then(|| format!("image {}", app.image)) };

    let contents = digests.get(&build.folder).filter(|_| build.git.is_empty());
    let digest = hex::encode(Sha256::digest(serde_json::json!((build, contents)).to_string()));
    let origin = if build.git.is_empty() {
        format!("folder ./{}", build.folder)
    } else {
        format!("repository {}#{}", build.git, build.reference)
    };
    Some(format!("{origin} ({digest:.12})"))
}

fn check_against_cluster(description: &Description, service: &str, cluster: &Cluster) -> Result<(), String> {
    let app = &description.apps[service];
    let env = cluster.apps.get(service).map(|live| &live.state.release.env);
    for name in app.secrets.iter().filter(|name| !app.env.contains_key(*name)) {
        if env.is_none_or(|env| !env.contains_key(name)) {
            return Err(format!("the secret {name} has no value: give it with `--set {name}=VALUE`"));
        }
    }

    for mount in cluster.apps.get(service).iter().flat_map(|live| &live.state.mounts) {
        let volume = app.processes.get(&mount.job_type).and_then(|process| process.volumes.get(&mount.path));
        if volume.is_some_and(|volume| !volume.name.is_empty()) {
            return Err(format!("a named volume would hide the data at {}: choose another path", mount.path));
        }
    }

    for name in &app.databases {
        let engine = description.databases[name].engine.provider();
        if let Some(live) = cluster.database(service, name).filter(|live| live.provider != engine) {
            return Err(format!(
                "the database {name} has the engine {}: give the {engine} database another name",
                live.provider
            ));
        }
    }
    cluster.apps.get(service).map_or(Ok(()), |live| check_not_abandoned(description, app, live))
}

/// A move or a restore gives a database's name to its copy. If people go back to the original, the name stays with the copy, and
/// an apply would lead variables and further apps there.
fn check_not_abandoned(description: &Description, app: &AppSpec, live: &LiveApp) -> Result<(), String> {
    let rename = |id: &str, name: &str| format!("`flynn -a {} resource attach {id} --as {name}`", live.name);
    // The app may not start while no database has the name that its code reads.
    let move_aside =
        |id: &str, name: &str| format!("`flynn -a {} resource attach {id} --as {name} --no-restart`", live.name);
    let is_described = |attached: &str| description.databases.keys().any(|it| attachment_name(it) == attached);

    for (former, original) in &live.databases {
        if !original.is_main || *former != former_name(&original.id) || is_described(former) {
            continue;
        }

        let of_engine = |name: &&String| description.databases[*name].engine.provider() == original.provider;
        let names: Vec<_> = app.databases.iter().filter(of_engine).map(|name| attachment_name(name)).collect();
        let advice = match &names[..] {
            [] => continue,
            [name] => {
                let free_the_name = live.databases.get(name).map(|copy| move_aside(&copy.id, &former_name(&copy.id)));
                let commands: Vec<_> = free_the_name.into_iter().chain([rename(&original.id, name)]).collect();
                format!("to give it the name {name} back, run {}", commands.join(" and "))
            }
            // Nothing records which of them is the copy.
            _ => format!(
                "one of {} is its copy. Give that another name with {}, and then run {}",
                names.join(", "),
                move_aside("ID", "UNUSED"),
                rename(&original.id, "NAME")
            ),
        };
        return Err(format!("it has gone back to the database {former}, which the file does not name: {advice}"));
    }
    Ok(())
}

fn groups(description: &Description) -> Vec<VolumeGroup> {
    let mut groups: Vec<VolumeGroup> = Vec::new();
    for (service, app) in &description.apps {
        let sizes =
            app.named_volumes().map(|volume| (volume.name.clone(), units::bytes(&volume.size).unwrap_or_default()));
        let mut own =
            VolumeGroup { members: [service.clone()].into(), volumes: sizes.collect(), ..VolumeGroup::default() };
        if own.volumes.is_empty() {
            continue;
        }

        let sharing: Vec<_> =
            groups.extract_if(.., |group| own.volumes.keys().any(|name| group.volumes.contains_key(name))).collect();
        for group in sharing {
            own.members.extend(group.members);
            for (name, size) in group.volumes {
                let largest = own.volumes.entry(name).or_default();
                *largest = size.max(*largest);
            }
        }
        groups.push(own);
    }
    groups
}

fn choose_owner(description: &Description, group: &VolumeGroup, cluster: &Cluster) -> Result<String, String> {
    let mut holders = BTreeSet::new();
    for (service, live) in &cluster.apps {
        for (name, kind) in live.named_volumes.iter().filter(|(name, _)| group.volumes.contains_key(*name)) {
            if !group.members.contains(service) || description.apps[service].main_type() != kind {
                let advice = "keep that mount, or use a new volume and copy the files with `flynn cp`";
                return Err(format!(
                    "the data of the volume {name} is with the {kind} jobs of {service}, which no longer mount it: {advice}"
                ));
            }
            holders.insert(service.as_str());
        }
    }
    if let [one, other, ..] = Vec::from_iter(&holders)[..] {
        return Err(format!(
            "{one} and {other} cannot begin to share volumes, because each has data, perhaps on another host"
        ));
    }

    // The first app that keeps running is the one that an apply replaces least often.
    let members = description.start_order().into_iter().filter(|service| group.members.contains(*service));
    let best =
        members.min_by_key(|service| (count(&description.apps[*service]) != 1, description.apps[*service].run_once));
    let owner = holders.first().copied().or(best).unwrap_or_default();
    if count(&description.apps[owner]) > 1 {
        return Err(format!(
            "{owner} can have only one job, because each job would get its own copy of its named volumes"
        ));
    }

    for member in group.members.iter().filter(|member| *member != owner) {
        let mut volumes = description.apps[member].processes.values().flat_map(|process| process.volumes.values());
        if volumes.any(|volume| volume.name.is_empty()) {
            return Err(format!("{member} shares volumes, so all of its volumes need names"));
        }
        if cluster.apps.get(member).is_some_and(|live| !live.state.mounts.is_empty()) {
            return Err(format!(
                "{member} has volumes of its own: remove them in one apply, and share those of {owner} in the next"
            ));
        }
    }
    Ok(owner.to_owned())
}

fn count(app: &AppSpec) -> u16 {
    app.processes.get(app.main_type()).and_then(|process| process.count).unwrap_or(1)
}
