//! `flynn plan` and `flynn apply`

mod files;
mod report;

use flynn_controller_client::Client;
use flynn_project_types::{Applied, MAX_ROUNDS, Plan, PlanRequest};
use http::Method;

use super::project;
use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{output, prompt};
use files::LocalFiles;

pub(super) const PLAN_HELP: &str = "usage: flynn plan [-f <file>]... [-p <name>] [--team <team>] [--set <variable>]...
                  [--unset <variable>]... [--approve <id>]... [--pull] [--from-branch] [--json]

Show what applying a flynn.toml or a Compose file would change

The command changes nothing. It fails if a line of the file is refused. `flynn help apply` explains
the options.

Options:
  -f, --file=<file>     the default is flynn.toml, or else compose.yaml with its override file
  -p, --project=<name>  the default is the name in the file, or else that of the file's folder
  --team=<team>         of a new project
  --set=<variable>      NAME=value
  --unset=<variable>    the name of a variable to forget
  --approve=<id>        answer a question of the plan with yes
  --pull                fetch and build all images again
  --from-branch         take the files from the branch that the project follows
  --json                as JSON
";

pub(super) const HELP: &str = "usage: flynn apply [-y] [-f <file>]... [-p <name>] [--team <team>] [--set <variable>]...
                   [--unset <variable>]... [--approve <id>]... [--pull] [--from-branch]

Create or change a project, as a flynn.toml or a Compose file describes it

The command shows the plan and asks first. The cluster continues if you leave. If one app fails, all
apps go back. Data is never deleted.

The file gets its variables from --set and from .env, but not from your shell. The project keeps
those of --set, so you give each of them only once.

Options:
  -y, --yes             do not ask; the plan's questions get the answer no
  -f, --file=<file>     the default is flynn.toml, or else compose.yaml with its override file
  -p, --project=<name>  the default is the name in the file, or else that of the file's folder
  --team=<team>         of a new project
  --set=<variable>      NAME=value, or only NAME for the value in your shell
  --unset=<variable>    the name of a variable to forget
  --approve=<id>        answer a question of the plan with yes, such as db:5432
  --pull                fetch and build all images again, as for the tag latest
  --from-branch         take the files from the branch that the project follows
";

pub(super) async fn plan(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let plan = Session::of_files(context, arguments).await?.plan().await?;
    if arguments.has("--json") { output::print_json(&plan) } else { report::print(&plan) }?;
    report::check_not_refused(&plan)
}

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    Session::of_files(context, arguments).await?.apply(arguments.has("--yes")).await
}

/// A request that grows by the files and the answers that its plan asks for.
pub(super) struct Session {
    controller: Client,
    pub(super) request: PlanRequest,
    files: Option<LocalFiles>,
}

impl Session {
    /// Reads the options that templates have too.
    pub(super) async fn new(context: &Context, arguments: &Arguments) -> Result<Self, Failure> {
        let [project, team] = ["--project", "--team"].map(|name| arguments.value(name).unwrap_or_default().to_owned());
        let approve = arguments.values("--approve").into_iter().map(str::to_owned).collect();
        let mut request =
            PlanRequest { project, team, approve, pull: arguments.has("--pull"), ..PlanRequest::default() };

        for text in arguments.values("--set") {
            let (name, value) = match text.split_once('=') {
                Some((name, value)) => (name, value.to_owned()),
                None => {
                    (text, std::env::var(text).map_err(|_| Failure::new(format!("your shell has no variable {text}")))?)
                }
            };
            request.env.insert(name.to_owned(), value);
        }
        Ok(Self { controller: context.controller().await?, request, files: None })
    }

    async fn of_files(context: &Context, arguments: &Arguments) -> Result<Self, Failure> {
        let mut session = Self::new(context, arguments).await?;
        session.request.unset = arguments.values("--unset").into_iter().map(str::to_owned).collect();
        session.request.from_branch = arguments.has("--from-branch");
        if !session.request.from_branch {
            session.files = Some(LocalFiles::open(&arguments.values("--file"), &mut session.request)?);
        }
        Ok(session)
    }

    async fn plan(&mut self) -> Result<Plan, Failure> {
        for _ in 0..MAX_ROUNDS {
            let plan: Plan = project::send(&self.controller, Method::POST, "/project-plans", &self.request).await?;
            match &self.files {
                Some(files) if !plan.needs.is_empty() => files.checkout.supply(&plan.needs, &mut self.request.tree)?,
                _ => return Ok(plan),
            }
        }
        Err(Failure::new("the project's files refer to each other too deeply"))
    }

    pub(super) async fn apply(mut self, is_confirmed: bool) -> Result<(), Failure> {
        let mut plan = self.plan().await?;
        if !is_confirmed && prompt::has_terminal() && !plan.questions.is_empty() {
            for question in plan.questions {
                if prompt::confirm(&output::escape_controls(&question.text))? {
                    self.request.approve.insert(question.id);
                }
            }
            plan = self.plan().await?;
        }

        report::print(&plan)?;
        report::check_not_refused(&plan)?;
        if !plan.changes.is_empty() && !is_confirmed && !prompt::confirm("Apply this plan?")? {
            return Err(Failure::new("nothing was changed"));
        }

        if let Some(files) = &self.files {
            for folder in plan.uploads {
                let id = files.upload(&self.controller, &folder).await?;
                self.request.uploads.insert(folder, id);
            }
        }
        self.request.digest = plan.digest;
        let applied: Applied = project::send(&self.controller, Method::POST, "/projects", &self.request).await?;
        let Some(operation) = applied.operation else { return Ok(()) };

        output::message(&format!(
            "The cluster continues if you leave. `flynn project wait {}` follows it.",
            applied.project
        ));
        project::wait(&self.controller, &applied.project, operation).await
    }
}
