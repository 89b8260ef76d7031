//! Chooses the next change to one component, or `None` if the component is as it should be. Pure.

#[cfg(test)]
mod tests;

use flynn_catalogue::{Component, Declaration, Route};
use flynn_types::controller::{Formation, Processes, Release};

use crate::{Change, Checkpoint, Inputs, Observed, merge};

/// Adds, changes or retires a component. The caller takes a checkpoint before the first change, and passes it from then on.
pub fn update(
    component: &Component,
    observed: &Observed,
    checkpoint: Option<&Checkpoint>,
    inputs: &Inputs,
) -> Option<Change> {
    let exists = observed.app.as_ref().is_some_and(Component::is_component) && observed.release.is_some();
    if !exists {
        let is_wanted = !component.retired && !component.is_original();
        return is_wanted.then(|| create(component, observed, inputs));
    }
    if component.retired {
        return scale(observed, observed.formation.processes.keys().map(|kind| (kind.clone(), 0)).collect());
    }

    let current = observed.release.as_ref()?;
    let recorded = Declaration::recorded(&component.name, current);
    if let Some(change) = deploy(current, merge::upgraded(current, &recorded, component, inputs)) {
        return Some(change);
    }

    // Without a checkpoint, the component already had this declaration when the update began.
    checkpoint?;
    let new = &component.declaration;
    let old = observed.checkpoint_release.as_ref().map(|release| Declaration::recorded(&component.name, release));
    let old = old.unwrap_or_default();

    if old.replicas() != new.replicas() {
        if let Some(change) = scale(observed, new_counts(observed, &old, new, inputs)) {
            return Some(change);
        }
        if observed.is_scaling {
            return Some(Change::AwaitJobs(observed.formation.clone()));
        }
    }
    replace_route(observed, old.route.as_ref(), new.route.as_ref(), inputs)
}

/// Undoes [`update`]. It needs no catalogue, so a daemon of the earlier release can finish the rollback.
pub fn roll_back(checkpoint: &Checkpoint, observed: &Observed, inputs: &Inputs) -> Option<Change> {
    if !observed.app.as_ref().is_some_and(Component::is_component) {
        return None;
    }
    if checkpoint.is_new {
        return Some(Change::Delete);
    }

    // The route goes first, because the new declaration is forgotten with the new release.
    let current = observed.release.as_ref()?;
    let earlier = observed.checkpoint_release.as_ref()?;
    let new = Declaration::recorded(&checkpoint.name, current);
    let old = Declaration::recorded(&checkpoint.name, earlier);
    if let Some(change) = replace_route(observed, new.route.as_ref(), old.route.as_ref(), inputs) {
        return Some(change);
    }
    if let Some(change) = deploy(current, merge::downgraded(&checkpoint.name, current, earlier)) {
        return Some(change);
    }

    let mut counts = checkpoint.counts.clone();
    counts.retain(|kind, _| current.processes.contains_key(kind));

    // A database that was scaled out during the update stays replicated, and would take no writes with its earlier single peer.
    if current.env.get("SINGLETON").is_some_and(|value| value == "false") {
        counts.retain(|kind, count| *count > observed.count(kind));
    }
    scale(observed, counts)
}

/// Restores the app, process types, jobs and route of a component where they are missing, and changes nothing else.
pub fn repair(component: &Component, observed: &Observed, inputs: &Inputs) -> Option<Change> {
    if component.retired {
        return None;
    }
    let is_ours = observed.app.as_ref().is_some_and(Component::is_component);
    let Some(current) = observed.release.as_ref().filter(|_| is_ours) else {
        return Some(create(component, observed, inputs));
    };

    let declaration = &component.declaration;
    let mut release = current.clone();
    let mut counts = Processes::new();
    for (kind, process) in &declaration.processes {
        release.processes.entry(kind.clone()).or_insert_with(|| process.spec.clone());
        // An operator switches an optional component off by scaling it to 0.
        let is_switched_off = !component.is_required() && observed.formation.processes.contains_key(kind);
        if observed.count(kind) == 0 && !is_switched_off {
            counts.insert(kind.clone(), inputs.job_count(process.replicas));
        }
    }
    if let Some(change) = deploy(current, release).or_else(|| scale(observed, counts)) {
        return Some(change);
    }

    // A route under a domain of the operator's choice counts too.
    let route = declaration.route.as_ref()?;
    let is_routed = observed.routes.iter().any(|existing| existing.service == route.service);
    (!is_routed).then(|| Change::AddRoute(Box::new(inputs.route(route))))
}

/// Returns the next step towards the first release of a component.
fn create(component: &Component, observed: &Observed, inputs: &Inputs) -> Change {
    let Component { name, image, .. } = component;
    if !inputs.images.contains_key(image) {
        return Change::Impossible(format!("the image {image} is missing"));
    }
    let Some(app) = &observed.app else { return Change::CreateApp(component.app()) };
    if !Component::is_component(app) {
        return Change::Impossible(format!(
            "another app is named {name}: export it, delete it, and import it under a new name"
        ));
    }
    if component.database && observed.database_env.is_none() {
        return Change::AddDatabase { app_id: app.id.clone() };
    }

    let env = observed.database_env.clone().unwrap_or_default();
    let empty = Release { app_id: app.id.clone(), env, ..Release::default() };
    Change::Deploy(merge::upgraded(&empty, &Declaration::default(), component, inputs))
}

fn deploy(current: &Release, desired: Release) -> Option<Change> {
    (desired != *current).then_some(Change::Deploy(desired))
}

/// Returns the new counts of the process types that no operator has scaled.
fn new_counts(observed: &Observed, old: &Declaration, new: &Declaration, inputs: &Inputs) -> Processes {
    let mut counts = Processes::new();
    for (kind, process) in &new.processes {
        let old_replicas = old.processes.get(kind).map_or(0, |process| process.replicas);
        if observed.count(kind) == inputs.job_count(old_replicas) {
            counts.insert(kind.clone(), inputs.job_count(process.replicas));
        }
    }
    counts
}

/// Keeps the tags, and the counts of the process types that `counts` omits.
fn scale(observed: &Observed, counts: Processes) -> Option<Change> {
    if counts.iter().all(|(kind, count)| observed.count(kind) == *count) {
        return None;
    }
    let mut processes = observed.formation.processes.clone();
    processes.extend(counts);
    Some(Change::Scale(Formation { processes, ..observed.formation.clone() }))
}

fn replace_route(observed: &Observed, old: Option<&Route>, new: Option<&Route>, inputs: &Inputs) -> Option<Change> {
    if old.map(|route| (&route.subdomain, &route.service)) == new.map(|route| (&route.subdomain, &route.service)) {
        return None;
    }
    if let Some(id) = old.and_then(|old| route_id(observed, old, inputs)) {
        return Some(Change::RemoveRoute { id });
    }

    let new = new.filter(|new| route_id(observed, new, inputs).is_none())?;
    Some(Change::AddRoute(Box::new(inputs.route(new))))
}

fn route_id(observed: &Observed, declared: &Route, inputs: &Inputs) -> Option<String> {
    let domain = inputs.domain(&declared.subdomain);
    let route = observed.routes.iter().find(|route| route.domain == domain && route.service == declared.service)?;
    Some(route.id.clone())
}
