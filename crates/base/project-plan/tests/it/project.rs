//! A folder with files, and a cluster in which an apply gives each app its target state.

use std::collections::{BTreeMap, BTreeSet};

use flynn_project_file::{AppSpec, Input, Reading};
use flynn_project_plan::{Changes, Cluster, Goal, LiveApp, Target, compare};
use flynn_project_types::receiver::{Code, IMAGE_SETTINGS};
use flynn_project_types::{Change, Checkout, MAX_ROUNDS, SourceTree};
use flynn_types::project::NAMED_VOLUMES;

pub(crate) struct Project {
    pub(crate) dir: tempfile::TempDir,
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) approved: BTreeSet<String>,
    /// Makes this the preview of a project that has these variables.
    pub(crate) withheld: Option<BTreeSet<String>>,
    pub(crate) cluster: Cluster,
    pub(crate) last: Goal,
    /// Each reading gets other random bytes, as in a controller.
    readings: u8,
}

impl Project {
    pub(crate) fn with(name: &str, content: impl AsRef<[u8]>) -> Self {
        let project = Self {
            dir: tempfile::tempdir().unwrap(),
            variables: BTreeMap::new(),
            approved: BTreeSet::new(),
            withheld: None,
            cluster: Cluster { domain: "example.com".into(), ..Cluster::default() },
            last: Goal::default(),
            readings: 0,
        };
        project.write(name, content);
        project
    }

    pub(crate) fn compose(text: &str) -> Self {
        Self::with("compose.yaml", text)
    }

    /// A service `web` with one further key, which is in line 4.
    pub(crate) fn web(line: &str) -> Self {
        Self::compose(&format!("services:\n  web:\n    image: shop\n    {line}\n"))
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    pub(crate) fn read(&mut self) -> (Reading, SourceTree) {
        self.readings += 1;
        let mut tree = SourceTree::default();
        for _ in 0..MAX_ROUNDS {
            let input = Input {
                tree: &tree,
                files: &[],
                folder: "",
                project: "shop",
                domain: "example.com",
                has_tls: true,
                variables: &self.variables,
                approved: &self.approved,
                seed: [self.readings; 32],
            };
            let reading = match &self.withheld {
                Some(withheld) => flynn_project_file::read_for_preview(&input, withheld),
                None => flynn_project_file::read(&input),
            };
            if reading.needs.is_empty() {
                return (reading, tree);
            }
            Checkout::new(self.dir.path(), BTreeSet::new()).unwrap().supply(&reading.needs, &mut tree).unwrap();
        }
        panic!("the reading needs more and more files");
    }

    pub(crate) fn goal(&mut self) -> Result<Goal, String> {
        let (reading, tree) = self.read();
        if let Some(refusal) = reading.refusals.first() {
            return Err(refusal.to_string());
        }
        self.variables.extend(reading.generated.clone());
        Goal::new(&reading, &tree.digests, &self.cluster).map_err(|refusal| refusal.to_string())
    }

    #[track_caller]
    pub(crate) fn assert_refused(&mut self, part: &str) {
        let refusal = self.goal().unwrap_err();
        assert!(refusal.contains(part), "{refusal:?} lacks {part:?}");
    }

    pub(crate) fn app(&mut self, service: &str) -> AppSpec {
        self.goal().unwrap().description.apps[service].clone()
    }

    pub(crate) fn plan(&mut self) -> Changes {
        compare(&self.goal().unwrap(), &self.last, &self.cluster, false)
    }

    /// Also checks that the next plan is empty.
    pub(crate) fn apply(&mut self) {
        let mut code = Code::default();
        code.release.artifact_ids.push("image".into());
        code.release.meta.insert(IMAGE_SETTINGS.into(), r#"{"entrypoint": ["start"], "cmd": ["serve"]}"#.into());

        let goal = self.goal().unwrap();
        for (service, work) in self.plan().work {
            let new = || LiveApp::new(&goal.description.apps[&service].app);
            let mut live = self.cluster.apps.get(&service).cloned().unwrap_or_else(new);
            let target = Target { goal: &goal, last: &self.last, cluster: &self.cluster, service: &service };
            live.state = target.state(&live, work.builds.then_some(&code));

            for mount in &live.state.mounts {
                live.named_volumes
                    .extend(mount.path.strip_prefix(NAMED_VOLUMES).map(|name| (name.into(), mount.job_type.clone())));
            }
            self.cluster.apps.insert(service, live);
        }
        self.last = goal;
        assert_eq!(self.plan().changes, []);
    }
}

pub(crate) fn lines(changes: &[Change]) -> Vec<String> {
    let line = |it: &Change| {
        format!("{:?} {} {}{}", it.kind, it.service, it.setting, if it.is_drift { " by hand" } else { "" })
    };
    changes.iter().map(line).collect()
}
