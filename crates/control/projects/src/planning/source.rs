//! The files of a plan: those of the request, of a template, or of a branch.

use std::collections::{BTreeMap, BTreeSet};

use flynn_core::ApiState;
use flynn_project_file::{Input, Reading};
use flynn_project_types::receiver::{Fetch, Remote};
use flynn_project_types::{MAX_ROUNDS, PlanRequest, SourceTree};
use flynn_store::{Result, invalid};

use crate::table::StoredProject;
use crate::{fetch, templates};

#[derive(Clone, Default)]
pub(super) struct Source {
    pub(super) tree: SourceTree,
    files: Vec<String>,
    folder: String,
    pub(super) default_name: String,
    pub(super) variables: BTreeMap<String, String>,
    pub(super) approved: BTreeSet<String>,
    /// For a preview: the names of its parent's variables.
    pub(super) withheld: Option<BTreeSet<String>>,
    pub(super) has_tls: bool,
    pub(super) remote: Option<Remote>,
}

impl Source {
    pub(super) async fn of(api: &ApiState, request: &PlanRequest) -> Result<Self> {
        let PlanRequest { tree, files, folder, default_name, template, env: variables, .. } = request.clone();
        if request.from_branch && request.project.is_empty() {
            return Err(invalid("", "name the project whose branch to apply"));
        }
        if template.is_empty() {
            return Ok(Self { tree, files, folder, default_name, variables, ..Self::default() });
        }

        let (catalogue, name) = template.split_once('/').unwrap_or(("", &template));
        let tree = templates::find(&mut *api.sql().await?, catalogue, name).await?;
        Ok(Self { tree, default_name: name.to_owned(), variables, ..Self::default() })
    }

    pub(super) fn is_for_preview(&self) -> bool {
        self.withheld.is_some()
    }

    /// A large file takes too long for a thread that serves requests.
    pub(super) async fn read(&self, api: &ApiState, project: &str) -> Result<Reading> {
        let (source, project, domain) = (self.clone(), project.to_owned(), api.config.default_route_domain.clone());
        let reading = flynn_tasks::blocking(move || {
            let Self { tree, files, folder, variables, approved, has_tls, .. } = &source;
            let (project, domain, has_tls) = (project.as_str(), domain.as_str(), *has_tls);
            let input =
                Input { tree, files, folder, project, domain, has_tls, variables, approved, seed: rand::random() };
            match &source.withheld {
                Some(withheld) => flynn_project_file::read_for_preview(&input, withheld),
                None => flynn_project_file::read(&input),
            }
        });
        Ok(reading.await?)
    }

    /// Plays the client's part: it fetches the files that each reading needs, all from one commit.
    ///
    /// The repository is that of `project`, and the reading is for the project `name`. The default reference is the followed branch.
    pub(super) async fn read_repository(
        &mut self,
        api: &ApiState,
        project: &StoredProject,
        reference: Option<String>,
        name: &str,
    ) -> Result<Reading> {
        let (Some(branch), Some(member)) = (project.branch.clone(), project.members.values().next()) else {
            return Err(invalid("", "the project follows no branch: see `flynn project follow`"));
        };
        (self.tree, self.files, self.folder) = (SourceTree::default(), branch.files, String::new());

        // A tag must not stand in for the branch, because the branch's protection does not cover tags.
        let remote = Remote {
            url: branch.url,
            reference: reference.unwrap_or_else(|| format!("refs/heads/{}", branch.branch)),
            private_key: branch.private_key,
        };
        let mut request = Fetch { remote, app: Some(member.owned.app.id.clone()), ..Fetch::default() };
        for _ in 0..MAX_ROUNDS {
            let reading = self.read(api, name).await?;
            if reading.needs.is_empty() {
                self.remote = Some(request.remote);
                return Ok(reading);
            }

            request.needs = reading.needs;
            let fetched = fetch::files(api, &request).await?;
            request.remote.reference = fetched.commit;
            self.tree.entries.extend(fetched.tree.entries);
            self.tree.digests.extend(fetched.tree.digests);
        }
        Err(invalid("", "the project's files refer to each other too deeply"))
    }
}
