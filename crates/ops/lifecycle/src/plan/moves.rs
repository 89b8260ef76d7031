//! Moves volumes off a draining host, those of one process type at a time.
//!
//! The state of a move is in host tags, which also keep jobs from the volumes. A source's tag names the target and the
//! copy, and says when all copies are complete. A copy is tagged before it exists; deleting that tag commits the move.
//!
//! The scheduler gives a job the newest of its volumes, which is the copy from the moment it exists. A move that is given up
//! therefore decommissions its copies, even if their host is down.

use flynn_types::controller::Volume;
use flynn_types::roster::{MOVING_TAG_PREFIX, moving_tag};

use super::{Action, Step, Tags};
use crate::Outcome;
use crate::view::{Host, View};

/// The value of a copy's tag.
const INCOMPLETE: &str = "incomplete";

/// How far a move has come, as the tags of its source say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Copying,
    Copied,
    /// A tag with this stage names no target, so that a daemon of an earlier release gives the move up too.
    Abandoned,
}

impl Stage {
    fn name(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Copied => "copied",
            Self::Abandoned => "abandoned",
        }
    }

    /// An unknown name, which only a later release can have written, does not count as a complete copy.
    fn from_name(name: &str) -> Self {
        [Self::Copied, Self::Abandoned].into_iter().find(|stage| stage.name() == name).unwrap_or(Self::Copying)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) source: String,
    pub(crate) target: String,
    /// The id of each volume with that of its copy.
    pub(crate) volumes: Vec<(String, String)>,
    stage: Stage,
}

/// Returns the first step of the next move, if the host has volumes that need one.
pub(super) fn begin(view: &View, source: &str) -> Option<Step> {
    let is_here = |volume: &&Volume| volume.host_id == source && view.hosts[source].has_volume(&volume.id);
    let first = view.live_volumes().filter(is_here).find(|volume| view.must_copy(volume))?;
    let of_type = || view.live_volumes().filter(|it| it.app_id == first.app_id && it.job_type == first.job_type);
    let name = view.name(&first.app_id, &first.job_type);
    // A deleted app gets its formation back when it is undeleted, and that formation may ask for tags of the source.
    let is_stopped = view.process(&first.app_id, &first.job_type).is_none();
    let load = |host: &&str| {
        let is_there = |volume: &&Volume| volume.host_id == *host;
        let missing_tags = if is_stopped { count_missing_tags(&view.hosts[source], &view.hosts[*host]) } else { 0 };
        (missing_tags, of_type().filter(is_there).count(), view.live_volumes().filter(is_there).count())
    };
    let Some(target) = view.targets_for(first).min_by_key(load) else {
        return Some(Step::end(Outcome::Blocked, format!("no other host can take the volume of {name}")));
    };
    // The move's tags would keep a crashed job from restarting for as long as the one-off job runs.
    if let Some(step) = wait_for_one_off_job(&view.hosts[source], |id| of_type().any(|volume| volume.id == id)) {
        return Some(step);
    }

    let volumes =
        of_type().filter(is_here).map(|volume| (volume.id.clone(), uuid::Uuid::new_v4().to_string())).collect();
    let new = Move { source: source.to_owned(), target: target.to_owned(), volumes, stage: Stage::Copying };
    Some(Step::tag(format!("moving {name} to {target}"), new.tag_sources(Stage::Copying)))
}

/// A release command or a scheduled job may be changing the volume's files, and nothing would repeat it after a stop.
fn wait_for_one_off_job(host: &Host, is_moving: impl Fn(&str) -> bool) -> Option<Step> {
    let mut one_off_jobs = host.jobs.iter().filter(|job| job.kind.is_empty());
    one_off_jobs.find(|job| job.volumes.iter().any(|id| is_moving(id))).map(Step::wait_for_one_off_job)
}

fn count_missing_tags(source: &Host, target: &Host) -> usize {
    source.tags.iter().filter(|(name, value)| target.tags.get(*name) != Some(value)).count()
}

/// Returns the action for a copy that no move will complete.
pub(crate) fn abandoned_copy(view: &View) -> Option<Action> {
    let moves: Vec<_> = view.hosts.iter().filter_map(|(id, host)| Move::current(id, host)).collect();
    let is_awaited = |id: &str| moves.iter().any(|it| it.volumes.iter().any(|(_, copy)| copy == id));
    view.hosts.iter().find_map(|(id, host)| {
        let (volume, _) = moving_tags(host).find(|(volume, value)| *value == INCOMPLETE && !is_awaited(volume))?;
        Some(Action::DiscardCopy { host: id.clone(), volume: volume.to_owned() })
    })
}

fn moving_tags(host: &Host) -> impl Iterator<Item = (&str, &str)> {
    host.tags.iter().filter_map(|(name, value)| Some((name.strip_prefix(MOVING_TAG_PREFIX)?, value.as_str())))
}

impl Move {
    pub(crate) fn current(id: &str, host: &Host) -> Option<Self> {
        let mut current = None;
        for (volume, value) in moving_tags(host) {
            let [stage, target, copy] = value.split(':').collect::<Vec<_>>()[..] else { continue };
            let new = || Self {
                source: id.to_owned(),
                target: target.to_owned(),
                volumes: Vec::new(),
                stage: Stage::from_name(stage),
            };
            current.get_or_insert_with(new).volumes.push((volume.to_owned(), copy.to_owned()));
        }
        current
    }

    /// Without `may_copy`, a move ends where it began, unless its copies are complete.
    pub(super) fn next_step(self, view: &View, may_copy: bool) -> Step {
        let sources = || view.volumes.iter().filter(|volume| self.has_source(&volume.id));
        let name = sources().next().map(|volume| view.name(&volume.app_id, &volume.job_type)).unwrap_or_default();
        let (text, target) = (format!("moving {name} to {}", self.target), view.hosts.get(&self.target));
        let give_up = || self.give_up(view, &name);
        if self.stage == Stage::Abandoned {
            return give_up();
        }
        if self.stage != Stage::Copied {
            if !may_copy || !target.is_some_and(|target| target.takes_jobs) {
                return give_up();
            }
            if let Some(step) = wait_for_one_off_job(&view.hosts[&self.source], |id| self.has_source(id)) {
                return step;
            }
            let user =
                view.hosts[&self.source].jobs.iter().find(|job| job.volumes.iter().any(|id| self.has_source(id)));
            let stop = user.map(|job| Action::StopJob { host: self.source.clone(), job: job.id.clone() });
            return Step::act(text, stop.unwrap_or_else(|| Action::Copy(self.clone())));
        }
        let Some(target) = target else {
            // The job may already have written to the copy.
            let is_removed = view.roster.absences.is_removed(&self.target);
            return if is_removed {
                give_up()
            } else {
                Step::wait(&format!("{} has the data of {name}, and is down", self.target))
            };
        };
        let copies = || self.volumes.iter().map(|(_, copy)| copy);
        // A deposed leader may still have completed a copy that the next one had given up.
        let is_given_up = |copy: &str| view.volumes.iter().any(|it| it.id == copy && it.decommissioned_at.is_some());
        if copies().any(|copy| !target.has_volume(copy) || is_given_up(copy)) {
            return give_up();
        }
        // The scheduler writes these records. If it did not know the copies, the job would get an empty volume.
        if !copies().all(|copy| view.volumes.iter().any(|volume| volume.id == *copy)) {
            return Step { progress: crate::Progress::running(text), action: None };
        }
        if copies().any(|copy| target.tags.contains_key(&moving_tag(copy))) {
            return Step::tag(text, self.tag_copies(""));
        }
        match sources().find(|volume| volume.decommissioned_at.is_none()) {
            Some(volume) => Step::decommission(text, volume),
            None => Step::tag(format!("{name} has moved to {}", self.target), self.untag_sources()),
        }
    }

    /// Returns the next step that leaves the volumes on their source.
    fn give_up(&self, view: &View, name: &str) -> Step {
        let text = format!("{name} stays on {}", self.source);

        // Once its source is decommissioned, a copy is all that the job has.
        let is_live = |id: &str| view.live_volumes().any(|volume| volume.id == id);
        let is_needless = |it: &&Volume| self.volumes.iter().any(|(source, copy)| *copy == it.id && is_live(source));
        match view.live_volumes().find(is_needless) {
            None => Step::tag(text, self.untag_sources()),
            Some(copy) if self.stage == Stage::Abandoned => Step::decommission(text, copy),
            // This comes first, because a target that returns must not complete a copy that is decommissioned.
            Some(_) => Step::tag(text, Self { target: String::new(), ..self.clone() }.tag_sources(Stage::Abandoned)),
        }
    }

    pub(crate) fn has_source(&self, id: &str) -> bool {
        self.volumes.iter().any(|(source, _)| source == id)
    }

    /// Returns the changes before and after the copying.
    pub(crate) fn marks(&self) -> (Tags, Tags) {
        (self.tag_copies(INCOMPLETE), self.tag_sources(Stage::Copied))
    }

    fn untag_sources(&self) -> Tags {
        let tags = self.volumes.iter().map(|(source, _)| (moving_tag(source), String::new())).collect();
        Tags { host: self.source.clone(), tags }
    }

    fn tag_sources(&self, stage: Stage) -> Tags {
        let value = |copy: &str| format!("{}:{}:{copy}", stage.name(), self.target);
        let tags = self.volumes.iter().map(|(source, copy)| (moving_tag(source), value(copy))).collect();
        Tags { host: self.source.clone(), tags }
    }

    fn tag_copies(&self, value: &str) -> Tags {
        let tags = self.volumes.iter().map(|(_, copy)| (moving_tag(copy), value.to_owned())).collect();
        Tags { host: self.target.clone(), tags }
    }
}
