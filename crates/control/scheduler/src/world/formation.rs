//! Formations: the desired jobs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use flynn_types::controller::{App, ExpandedFormation, ProcessType, Processes, Release, Tags, VolumeReq};
use flynn_types::id::{AppId, JobId, JobUuid, ReleaseId};
use flynn_types::image::Artifact;
use flynn_types::resource::{ResourceType, Resources};
use flynn_types::scaling::ScalingSettings;
use flynn_types::time::GoTime;

use super::job::{Job, JobIndex};
use super::scale::PendingScale;
use super::sleep::SleepTimes;
use crate::arena::Index;
use crate::time::Time;

/// The index of a formation in the world.
pub type FormationIndex = Index<Formation>;

/// Caps the count of one type. More jobs would only stay pending.
const MAX_COUNT: i64 = 100_000;

/// Identifies a formation. The ids are shared, because every job and volume holds a copy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FormationKey {
    pub app: Arc<AppId>,
    pub release: Arc<ReleaseId>,
}

impl FormationKey {
    pub fn new(app: &str, release: &str) -> Self {
        Self { app: AppId::new(app).into(), release: ReleaseId::new(release).into() }
    }
}

/// Memory and CPU that a job requests or a host has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResourceAmounts {
    /// Bytes.
    pub memory: i64,
    /// Thousandths of a core.
    pub cpu: i64,
}

impl ResourceAmounts {
    /// Uses the requests, falling back to the limits and then to the defaults.
    pub fn of(resources: &Resources) -> Self {
        let of = |kind: ResourceType| {
            let explicit = resources.0.get(&kind).and_then(|resource| resource.request.or(resource.limit));
            explicit.or(kind.default_limit()).unwrap_or(0).max(0)
        };
        Self { memory: of(ResourceType::Memory), cpu: of(ResourceType::Cpu) }
    }
}

/// A release of an app, its counts, and its jobs.
#[derive(Clone)]
pub struct Formation {
    pub key: FormationKey,
    /// `None` while the formation is known only from its jobs on hosts.
    pub spec: Option<FormationSpec>,
    /// Ordered by name.
    pub(crate) types: Vec<TypeState>,
    /// The services of its types that are scaled up.
    pub(crate) watched_services: BTreeSet<Arc<str>>,
    /// When its last update arrived.
    pub(crate) last_seen: Time,
    pub(crate) fetch: Fetch,
    /// The controller responded that it does not exist.
    pub(crate) deleted: bool,
    /// Its jobs that are stopping, or that the controller does not know to be down.
    pub(crate) terminating: usize,
}

/// A formation as the controller stores it.
#[derive(Clone)]
pub struct FormationSpec {
    pub app: Arc<App>,
    pub release: Arc<Release>,
    pub artifacts: Arc<Vec<Artifact>>,
    pub updated_at: GoTime,
    /// The requested counts.
    pub counts: Processes,
    pub tags: Tags,
    /// The scale request whose outcome must be reported.
    pub(crate) scale: Option<PendingScale>,
    pub(crate) sleep_times: Option<SleepTimes>,
}

/// The state of fetching a formation from the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fetch {
    No,
    Due,
    InFlight,
}

/// One process type of a formation.
#[derive(Clone)]
pub(crate) struct TypeState {
    pub(crate) name: Arc<str>,
    /// The requested count; per host if `omni`.
    pub(crate) count: usize,
    /// The count before it became 0, which critical apps keep running.
    pub(crate) previous_count: usize,
    pub(crate) omni: bool,
    pub(crate) service: Option<Arc<str>>,
    /// That service, and those of its ports.
    pub(crate) services: Vec<Arc<str>>,
    /// It wants no jobs until its app gets a request.
    pub(crate) is_asleep: bool,
    /// The jobs that an earlier leader has begun to put to sleep.
    pub(crate) half_stopped: Vec<JobUuid>,
    pub(crate) tags: Vec<(String, String)>,
    pub(crate) requests: ResourceAmounts,
    pub(crate) volumes: Vec<VolumeReq>,
    /// The jobs that are neither stopping nor stopped, oldest first.
    pub(crate) jobs: Vec<JobIndex>,
    /// The exits of jobs that have no replacement yet.
    pub(crate) exits: VecDeque<Exit>,
}

/// An unrequested exit of a job, passed on to its replacement.
#[derive(Clone, Debug)]
pub(crate) struct Exit {
    /// The job's restart count, or 0 if it ran long enough to reset the back-off.
    pub(crate) restarts: u32,
    pub(crate) number: Option<u32>,
    pub(crate) at: Time,
    /// The error or exit status, as text.
    pub(crate) cause: String,
    /// Used to fetch the job's last log lines.
    pub(crate) job: Option<JobId>,
}

impl Exit {
    pub(crate) fn of(job: &Job, restarts: u32, now: Time) -> Self {
        let id = job.last_host.as_ref().map(|host| job.uuid.on_host(host));
        Self { restarts, number: job.number, at: now, cause: job.exit_reason(), job: id }
    }
}

impl TypeState {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            count: 0,
            previous_count: 0,
            omni: false,
            service: None,
            services: Vec::new(),
            is_asleep: false,
            half_stopped: Vec::new(),
            tags: Vec::new(),
            requests: ResourceAmounts::of(&Resources::default()),
            volumes: Vec::new(),
            jobs: Vec::new(),
            exits: VecDeque::new(),
        }
    }

    /// Applies the type's settings from the release and the formation.
    fn apply_update(&mut self, process: Option<&ProcessType>, count: i64, tags: Option<&BTreeMap<String, String>>) {
        let count = usize::try_from(count.clamp(0, MAX_COUNT)).unwrap_or(0);
        if count > 0 {
            self.previous_count = 0;
        } else if self.count > 0 {
            self.previous_count = self.count;
        }
        self.count = count;
        self.tags = tags.into_iter().flatten().map(|(key, value)| (key.clone(), value.clone())).collect();
        let Some(process) = process else { return };
        self.omni = process.omni;
        self.service = (!process.service.is_empty()).then(|| process.service.as_str().into());
        let of_ports = process.ports.iter().filter_map(|port| Some(port.service.as_ref()?.name.as_str()));
        let others = of_ports.filter(|name| *name != process.service).map(Arc::from);
        self.services = self.service.clone().into_iter().chain(others).collect();
        self.requests = ResourceAmounts::of(&process.resources);
        self.volumes.clone_from(&process.volumes);
        if process.deprecated_data && self.volumes.is_empty() {
            self.volumes.push(VolumeReq { path: "/data".into(), delete_on_stop: false });
        }
    }

    /// Whether a job of it holds data that other hosts do not have.
    pub(crate) fn keeps_data(&self) -> bool {
        self.volumes.iter().any(|volume| !volume.delete_on_stop)
    }
}

impl Formation {
    pub(crate) fn new(key: FormationKey) -> Self {
        Self {
            key,
            spec: None,
            types: Vec::new(),
            watched_services: BTreeSet::new(),
            last_seen: Time::default(),
            fetch: Fetch::No,
            deleted: false,
            terminating: 0,
        }
    }

    pub(crate) fn kind(&self, name: &str) -> Option<&TypeState> {
        let position = self.types.binary_search_by(|kind| (*kind.name).cmp(name)).ok()?;
        self.types.get(position)
    }

    /// Returns the type with this name, creating it if needed.
    pub(crate) fn kind_mut(&mut self, name: &str) -> &mut TypeState {
        let position = match self.types.binary_search_by(|kind| (*kind.name).cmp(name)) {
            Ok(position) => position,
            Err(position) => {
                self.types.insert(position, TypeState::new(name));
                position
            }
        };
        &mut self.types[position]
    }

    pub(crate) fn is_critical(&self) -> bool {
        let databases =
            |spec: &FormationSpec| spec.release.env.get("SIRENIA_PROCESS").is_some_and(|name| !name.is_empty());
        self.spec.as_ref().is_some_and(|spec| spec.app.is_critical() && !databases(spec))
    }

    /// Whether jobs of the type are members of a database cluster, which moves them itself.
    pub(crate) fn is_database(&self, kind: &str) -> bool {
        let of = |spec: &FormationSpec| spec.release.env.get("SIRENIA_PROCESS").is_some_and(|name| name == kind);
        self.spec.as_ref().is_some_and(of)
    }

    /// Whether jobs of the type are replaced one host at a time, each on the volume of the one before.
    pub(crate) fn is_rolling(&self, kind: &TypeState) -> bool {
        kind.omni && kind.keeps_data() && !self.is_database(&kind.name)
    }

    /// Whether jobs of the type have numbers. The platform and database clusters know their members by other means.
    pub(crate) fn has_numbers(&self, kind: &TypeState) -> bool {
        self.spec.as_ref().is_some_and(|spec| !spec.app.is_system()) && !self.is_database(&kind.name)
    }

    /// Whether each job of the type has the volumes of its number.
    pub(crate) fn has_numbered_volumes(&self, kind: &TypeState) -> bool {
        kind.keeps_data() && !kind.omni && self.has_numbers(kind)
    }

    /// Applies an update from the controller. Returns `false` and ignores it if it is stale or incomplete.
    pub(crate) fn apply_update(&mut self, update: &ExpandedFormation) -> bool {
        let (Some(app), Some(release)) = (&update.app, &update.release) else { return false };
        if self.spec.as_ref().is_some_and(|spec| update.updated_at < spec.updated_at) {
            return false;
        }
        let mut names: Vec<&String> = release.processes.keys().chain(update.processes.keys()).collect();
        let own: Vec<String> = self.types.iter().map(|kind| kind.name.to_string()).collect();
        names.extend(&own);
        for name in names {
            let count = if update.deleted { 0 } else { update.processes.get(name).copied().unwrap_or(0) };
            self.kind_mut(name).apply_update(release.processes.get(name), count, update.tags.get(name));
        }
        self.deleted = false;
        let previous = self.spec.as_ref().and_then(|spec| spec.scale.clone());
        let scale = update.pending_scale_request.as_ref().map(|request| match previous {
            Some(previous) if previous.id == request.id => previous,
            _ => PendingScale::new(request, self.last_seen),
        });
        let known = self.spec.as_ref();
        self.spec = Some(FormationSpec {
            app: reuse_if_equal(known.map(|spec| &spec.app), app),
            release: reuse_if_equal(known.map(|spec| &spec.release), release),
            artifacts: reuse_if_equal(known.map(|spec| &spec.artifacts), &update.artifacts),
            updated_at: update.updated_at,
            counts: update.processes.clone(),
            tags: update.tags.clone(),
            scale,
            sleep_times: sleep_times(app),
        });
        true
    }

    pub(crate) fn scale_to_zero(&mut self) {
        for kind in &mut self.types {
            kind.apply_update(None, 0, None);
        }
    }

    /// Whether the desired state is known.
    pub(crate) fn has_desired_state(&self) -> bool {
        self.spec.is_some() || self.deleted
    }

    pub(crate) fn is_asleep(&self) -> bool {
        self.types.iter().any(|kind| kind.is_asleep)
    }

    pub(crate) fn is_scaled_up(&self) -> bool {
        self.types.iter().any(|kind| kind.count > 0)
    }
}

/// Every formation arrives again each minute, and new copies of all of them would fragment the heap.
fn reuse_if_equal<T: Clone + PartialEq>(known: Option<&Arc<T>>, update: &T) -> Arc<T> {
    match known {
        Some(known) if **known == *update => Arc::clone(known),
        _ => Arc::new(update.clone()),
    }
}

fn sleep_times(app: &App) -> Option<SleepTimes> {
    let sleep = ScalingSettings::of(&app.meta).sleep.filter(|_| !app.is_system())?;
    // A deployment forgives one exit, and then watches the job's replacement.
    Some(SleepTimes { idle_time: sleep.idle_time().ok()?, watch_time: 2 * app.min_uptime() })
}
