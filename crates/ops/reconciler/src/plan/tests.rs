//! Plans for one component, with the changes applied as the controller would apply them.

use flynn_catalogue::{Catalogue, Source};
use flynn_types::controller::{App, ProcessType};

use super::*;

const FIRST: &str = "database = true
    env = { COLOUR = 'red', SIZE = 's', OLD = 'x', TOKEN = { from = 'random-token' } }
    route = { subdomain = 'one', service = 'web' }
    processes.web = { service = 'web', args = ['one'], replicas = 2 }
    processes.clock = { service = 'clock', replicas = 1 }";
const SECOND: &str = "database = true
    env = { COLOUR = 'blue', SIZE = 'm', NEW = { from = 'domain' }, TOKEN = { from = 'random-token' } }
    route = { subdomain = 'two', service = 'web' }
    processes.web = { service = 'web', args = ['two'], replicas = 3 }
    processes.worker = { service = 'worker', replicas = 1 }";

fn component(fields: &str) -> Component {
    let catalogue: Catalogue =
        format!("[[components]]\nname = 'extra'\nimage = 'flynn-system'\n{fields}").parse().unwrap();
    catalogue.components[0].clone()
}

fn inputs(image: &str) -> Inputs {
    let mut inputs = Inputs::default();
    inputs.images = ["flynn-system", "gitreceive", "postgres"].map(|name| (name.to_owned(), image.to_owned())).into();
    inputs.settings.insert(Source::Domain, "example.com".to_owned());
    inputs
}

fn apply(observed: &mut Observed, change: Change) {
    match change {
        Change::CreateApp(app) => observed.app = Some(app),
        Change::AddDatabase { .. } => observed.database_env = Some([("PGDATABASE".into(), "own".into())].into()),
        Change::Deploy(mut release) => {
            release.processes.values_mut().for_each(ProcessType::normalize);
            observed.formation.processes.retain(|kind, _| release.processes.contains_key(kind));
            observed.release = Some(release);
        }
        Change::Scale(formation) => {
            observed.formation = formation;
            observed.is_scaling = true;
        }
        Change::AwaitJobs(_) => observed.is_scaling = false,
        Change::AddRoute(route) => observed.routes.push(*route),
        Change::RemoveRoute { .. } => observed.routes.clear(),
        Change::Delete => *observed = Observed::default(),
        Change::Impossible(reason) => panic!("{reason}"),
    }
}

/// Applies at most `limit` changes, and returns their descriptions.
fn run(observed: &mut Observed, limit: usize, plan: impl Fn(&Observed) -> Option<Change>) -> Vec<String> {
    let mut lines = Vec::new();
    while let Some(change) = plan(observed).filter(|_| lines.len() < limit) {
        lines.push(change.describe("extra"));
        apply(observed, change);
    }
    lines
}

fn run_update(observed: &mut Observed, fields: &str, image: &str, limit: usize) -> (Checkpoint, Vec<String>) {
    let checkpoint = observed.checkpoint("extra");
    observed.checkpoint_release.clone_from(&observed.release);
    let lines =
        run(observed, limit, |observed| update(&component(fields), observed, Some(&checkpoint), &inputs(image)));
    (checkpoint, lines)
}

fn installed() -> Observed {
    let mut observed = Observed::default();
    run_update(&mut observed, FIRST, "old", 20);
    observed
}

#[test]
fn an_update_routes_to_a_new_component_only_once_its_jobs_are_up() {
    let (_, lines) = run_update(&mut Observed::default(), FIRST, "old", 20);
    let expected = [
        "adding extra",
        "creating the database of extra",
        "deploying extra",
        "scaling extra to clock=1 web=2",
        "starting extra",
        "routing one.example.com to extra",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn an_update_keeps_the_operators_variables_process_settings_and_counts() {
    let mut observed = installed();
    let release = observed.release.as_mut().unwrap();
    let token = release.env["TOKEN"].clone();
    release.env.extend([("SIZE".into(), "xl".into()), ("MINE".into(), "1".into())]);
    release.processes.get_mut("web").unwrap().profiles = vec!["mine".into()];
    observed.formation.processes.insert("web".into(), 7);

    run_update(&mut observed, SECOND, "new", 20);

    let release = observed.release.unwrap();
    let env: Vec<_> = release.env.iter().map(|(name, value)| format!("{name}={value}")).collect();
    assert_eq!(env.join(" "), format!("COLOUR=blue MINE=1 NEW=example.com PGDATABASE=own SIZE=xl TOKEN={token}"));
    assert_eq!(release.artifact_ids, ["new"]);
    assert_eq!(release.processes["web"].args, ["two"]);
    assert_eq!(release.processes["web"].profiles, ["mine"]);
    assert_eq!(observed.formation.processes, [("web".into(), 7), ("worker".into(), 1)].into());
    assert_eq!(observed.routes[0].domain, "two.example.com");
}

#[test]
fn a_rollback_undoes_an_update_from_any_step() {
    let retired = format!("retired = true\n{FIRST}");
    for (before, fields) in [(Observed::default(), FIRST), (installed(), SECOND), (installed(), &retired)] {
        for steps in 1..8 {
            let mut observed = before.clone();
            let (checkpoint, _) = run_update(&mut observed, fields, "new", steps);

            let lines = run(&mut observed, 20, |observed| roll_back(&checkpoint, observed, &inputs("")));

            assert!((1..20).contains(&lines.len()), "{lines:?}");
            assert_eq!(Observed { checkpoint_release: None, is_scaling: false, ..observed }, before, "{lines:?}");
        }
    }
}

#[test]
fn a_rollback_keeps_the_peers_that_a_scale_out_has_added_during_the_update() {
    let database = "env = { SINGLETON = 'true' }\nprocesses.db = { service = 'db', replicas = 1 }";
    let mut observed = Observed::default();
    run_update(&mut observed, database, "old", 20);
    let (checkpoint, _) = run_update(&mut observed, database, "new", 20);
    observed.release.as_mut().unwrap().env.insert("SINGLETON".into(), "false".into());
    observed.formation.processes.insert("db".into(), 3);

    run(&mut observed, 20, |observed| roll_back(&checkpoint, observed, &inputs("")));

    assert_eq!(observed.count("db"), 3);
    let release = observed.release.unwrap();
    assert_eq!(release.artifact_ids, ["old"]);
    assert_eq!(release.env["SINGLETON"], "false");
}

#[test]
fn a_retired_component_stops_and_keeps_its_data() {
    let (_, lines) = run_update(&mut installed(), &format!("retired = true\n{FIRST}"), "new", 20);
    assert_eq!(lines, ["scaling extra to clock=0 web=0"]);
}

#[test]
fn a_users_app_with_the_name_of_a_component_is_neither_changed_nor_deleted() {
    let observed = Observed { app: Some(App { name: "extra".into(), ..App::default() }), ..installed() };
    assert!(matches!(update(&component(SECOND), &observed, None, &inputs("new")), Some(Change::Impossible(_))));
    assert!(matches!(repair(&component(SECOND), &observed, &inputs("new")), Some(Change::Impossible(_))));
    assert_eq!(roll_back(&Observed::default().checkpoint("extra"), &observed, &inputs("")), None);
}

#[test]
fn an_update_adds_no_component_that_the_operators_manifest_left_out() {
    let component = Catalogue::own().component("gitreceive").unwrap();
    assert_eq!(update(component, &Observed::default(), None, &inputs("new")), None);
}

#[test]
fn a_repair_restores_every_component_and_leaves_nothing_for_an_update() {
    for component in Catalogue::own().active() {
        let mut observed = Observed::default();
        let lines = run(&mut observed, 20, |observed| repair(component, observed, &inputs("old")));

        assert!(lines.len() < 20, "{lines:?}");
        assert_eq!(observed.formation.processes, component.declaration.replicas());
        assert_eq!(update(component, &observed, None, &inputs("old")), None);
    }
}

#[test]
fn a_repair_leaves_an_optional_component_switched_off() {
    let mut observed = installed();
    observed.formation.processes.insert("web".into(), 0);
    assert_eq!(repair(&component(FIRST), &observed, &inputs("new")), None);
}
