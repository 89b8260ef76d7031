//! Plans for a project that runs.

use flynn_project_plan::{Address, LiveDatabase, expected_counts};
use flynn_types::controller::{App, Processes};

use crate::project::{Project, lines};

const SHOP: &str = "services:
  db: {image: postgres, volumes: ['data:/data'], command: 'postgres --password ${PASSWORD}'}
  migrate: {image: shop, depends_on: [db]}
  web:
    build: .
    ports: ['80']
    environment: [LEVEL=info, API_TOKEN=written-secret, 'URL=postgres://a:${PASSWORD}@db', PRICE=$$5]
    volumes: ['uploads:/uploads', './key.pem:/key.pem:ro']
    depends_on: {migrate: {condition: service_completed_successfully}}
  worker: {image: shop, volumes: ['uploads:/srv'], depends_on: [web]}
volumes: {data: , uploads: }
";

fn shop() -> Project {
    let mut project = Project::compose(SHOP);
    project.write("key.pem", "file-secret");
    project.variables.insert("PASSWORD".into(), "stored-secret".into());
    assert!(!format!("{:?}", project.plan()).contains("secret"));
    project.apply();
    project
}

fn edit(project: &Project, old: &str, new: &str) {
    assert!(SHOP.contains(old));
    project.write("compose.yaml", SHOP.replace(old, new));
}

#[test]
fn a_changed_variable_replaces_only_its_app_and_new_code_also_runs_the_migration() {
    let mut project = shop();
    edit(&project, "LEVEL=info", "LEVEL=debug");
    assert_eq!(lines(&project.plan().changes), ["Change web variable LEVEL"]);
    project.apply();

    project.write("main.py", "");
    assert_eq!(lines(&project.plan().changes), ["Change migrate another run", "Change web code"]);
}

#[test]
fn changes_by_hand_show_as_drift_and_stay_unless_the_file_has_the_setting() {
    let mut project = shop();
    let env = &mut project.cluster.apps.get_mut("web").unwrap().state.release.env;
    env.extend([("LEVEL".into(), "debug".into()), ("EXTRA".into(), "1".into())]);

    let plan = project.plan();
    assert_eq!(lines(&plan.changes), ["Change web variable LEVEL by hand"]);
    assert_eq!(lines(&plan.kept), ["Add web variable EXTRA by hand"]);
    project.apply();
    assert!(project.cluster.apps["web"].state.release.env.contains_key("EXTRA"));
}

#[test]
fn a_volume_keeps_its_data_when_its_path_changes_or_an_earlier_service_begins_to_share_it() {
    for (old, new) in [
        ("uploads:/uploads", "uploads:/files"),
        ("  migrate: {image", "  admin: {image: a, volumes: ['uploads:/a']}\n  migrate: {image"),
    ] {
        let mut project = shop();
        let before = project.cluster.apps["web"].state.mounts.clone();
        edit(&project, old, new);
        project.apply();
        assert_eq!(project.cluster.apps["web"].state.mounts, before);
    }
}

#[test]
fn an_apply_replaces_a_shared_volume_that_was_lost_with_its_host() {
    let mut project = Project::compose(
        "services:
  init: {image: shop, volumes: ['files:/data']}
  web: {image: shop, volumes: ['files:/data'], deploy: {replicas: 2}, depends_on: {init: {condition: service_completed_successfully}}}
volumes: {files: }",
    );
    project.apply();

    project.cluster.apps.get_mut("init").unwrap().named_volumes.clear();
    assert_eq!(lines(&project.plan().changes), ["Change init volume files"]);
    project.apply();
}

#[test]
fn a_renamed_service_is_refused_instead_of_getting_an_empty_volume() {
    let mut project = shop();
    edit(&project, "db", "database");
    project.assert_refused("the data of the volume data is with the app jobs of db");
}

#[test]
fn an_app_cannot_trade_its_own_volume_for_a_shared_one_in_one_apply() {
    let file = "apps.a = { image = 'a', processes.web.volumes.'/a'.name = 'files' }
apps.b = { image = 'b', processes.web.volumes.'/own' = {} }";
    let mut project = Project::with("flynn.toml", file);
    project.apply();

    project.write("flynn.toml", file.replace("'/own' = {}", "'/b'.name = 'files'"));
    project.assert_refused("b has volumes of its own");
}

#[test]
fn a_removed_service_is_stopped_and_keeps_its_volume() {
    let mut project = shop();
    project.write("compose.yaml", "services: {other: {image: a}}");
    project.apply();

    let web = &project.cluster.apps["web"].state;
    assert_eq!((web.counts["app"], web.routes.len(), web.mounts.len()), (0, 0, 1));
}

#[test]
fn another_port_behind_a_route_counts_as_publishing() {
    let mut project = shop();
    edit(&project, "['80']", "['8080']");
    assert!(project.plan().publishes());
}

#[test]
fn an_export_has_no_secret_and_gives_an_empty_plan() {
    let mut project = shop();
    project.cluster.apps.get_mut("web").unwrap().state.release.env.insert("BY_HAND".into(), "typed-secret".into());

    let text = flynn_project_plan::export("shop", &project.last, &project.cluster, &project.variables).unwrap();
    assert!(!text.contains("-secret"), "{text}");
    project.write("flynn.toml", &text);
    let plan = project.plan();
    assert_eq!((plan.changes, plan.kept), (Vec::new(), Vec::new()), "{text}");
}

#[test]
fn a_secret_of_the_env_file_stays_out_of_an_export_and_is_missed_in_a_branch() {
    let mut project = Project::web("command: serve ${PASSWORD:-none}");
    project.write(".env", "PASSWORD=local-secret\nUNUSED=1\n");
    project.apply();
    let text = flynn_project_plan::export("shop", &project.last, &project.cluster, &project.variables).unwrap();
    assert!(!text.contains("local-secret"), "{text}");

    project.write(".env", "");
    let (reading, _) = project.read();
    let lost = project.last.lost_variables(&reading);
    assert!(matches!(&lost[..], [only] if only.text.starts_with("PASSWORD came from .env")), "{lost:?}");
}

#[test]
fn a_branch_that_lacks_a_file_of_the_last_apply_is_noticed() {
    for (name, text) in [("compose.override.yaml", "services: {web: {command: live}}"), ("local.env", "KEY=secret")] {
        let line = "env_file: [{path: local.env, required: false}]";
        let mut project = Project::web(line);
        project.write(name, text);
        project.apply();

        let (same, _) = project.read();
        assert_eq!(project.last.files_unlike(&same), None);
        let (of_branch, _) = Project::web(line).read();
        assert!(project.last.files_unlike(&of_branch).unwrap().contains(&name));
    }
}

#[test]
fn a_secret_in_a_command_that_viewers_can_read_is_refused() {
    let text = "secrets.KEY.generate = 32\n[apps.web]\nimage = 'shop'\nprocesses.app.command = 'serve ${KEY}'\n";
    Project::with("flynn.toml", text).assert_refused("viewers can read its commands");
}

#[test]
fn a_file_committed_to_a_folder_for_data_counts_as_detaching_its_volume() {
    let mut project = Project::web("volumes: ['./uploads:/uploads']");
    project.apply();
    project.write("uploads/README.md", "Uploads go here.");
    assert!(project.plan().detaches_a_volume());
}

#[test]
fn haproxy_restarts_with_the_service_behind_it() {
    let mut project = shop();
    let text = SHOP.replace("worker: {image: shop", "worker: {image: 'haproxy:1'");
    project.write("compose.yaml", &text);
    project.apply();

    project.write("compose.yaml", text.replace("LEVEL=info", "LEVEL=debug"));
    assert_eq!(lines(&project.plan().changes), ["Change web variable LEVEL", "Change worker restart"]);
}

#[test]
fn the_files_in_the_manual_give_plans() {
    for (page, fence, name) in [
        (include_str!("../../../../../docs/apps/projects.md"), "```toml\n", "flynn.toml"),
        (include_str!("../../../../../docs/apps/compose.md"), "```yaml\n", "compose.yaml"),
    ] {
        let mut project = Project::with(name, page.split_once(fence).unwrap().1.split_once("```").unwrap().0);
        project.write("index.html", "");
        project.variables.insert("MAIL_PASSWORD".into(), "secret".into());
        assert!(lines(&project.plan().changes).contains(&"Add web route shop.example.com".to_owned()));
    }
}

#[test]
fn the_plan_says_how_to_remove_a_database_that_has_left_the_file() {
    let mut project = shop();
    let cache = LiveDatabase { id: "1a".into(), provider: "redis".into(), ..LiveDatabase::default() };
    project.cluster.apps.get_mut("web").unwrap().databases.insert("CACHE".into(), cache);
    assert!(project.plan().notes[0].1.contains("flynn -a shop-web resource remove redis 1a"));
}

#[test]
fn an_app_that_has_gone_back_to_its_original_database_is_not_led_to_the_abandoned_copy() {
    let mut project = Project::with("flynn.toml", "databases.main.engine = 'postgres'\napps.web.databases = ['main']");
    project.apply();
    let attach = |project: &mut Project, databases: &[(&str, &str)]| {
        let attached = &mut project.cluster.apps.get_mut("web").unwrap().databases;
        attached.clear();
        for &(name, id) in databases {
            let database = LiveDatabase { id: id.into(), provider: "postgres".into(), ..LiveDatabase::default() };
            attached.insert(name.into(), LiveDatabase { is_main: id == "1a", ..database });
        }
    };

    attach(&mut project, &[("OLD_1A", "1a"), ("MAIN", "2b")]);
    project.assert_refused("attach 2b --as OLD_2B --no-restart` and `flynn -a shop-web resource attach 1a --as MAIN`");
    attach(&mut project, &[("OLD_1A", "1a")]);
    project.assert_refused("run `flynn -a shop-web resource attach 1a --as MAIN`");

    attach(&mut project, &[("MAIN", "1a"), ("OLD_2B", "2b")]);
    assert_eq!(project.plan().changes, []);

    // The original was moved once more, and that copy has no name.
    attach(&mut project, &[("POSTGRES", "1a"), ("MAIN", "2b")]);
    let note = project.plan().notes.remove(0).1;
    assert!(note.contains("lead to the database POSTGRES") && !note.contains("remove"), "{note}");

    let two =
        "databases = { main.engine = 'postgres', counts.engine = 'postgres' }\napps.web.databases = ['main', 'counts']";
    project.write("flynn.toml", two);
    attach(&mut project, &[("OLD_1A", "1a"), ("MAIN", "2b"), ("COUNTS", "3c")]);
    project.assert_refused("one of COUNTS, MAIN is its copy");
}

#[test]
fn an_app_that_becomes_private_also_loses_its_address_in_a_former_domain_of_the_cluster() {
    let private = "[apps.web]\nimage = 'shop'\n";
    let mut project = Project::with("flynn.toml", format!("{private}public = true"));
    project.apply();
    project.cluster.former_domains.push("old.example".into());
    let app = project.cluster.apps.get_mut("web").unwrap();
    let former = Address::Http { domain: format!("{}.old.example", app.name), path: String::new() };
    app.state.routes.insert(former, format!("{}-web", app.name));

    project.write("flynn.toml", private);
    project.apply();

    assert!(project.cluster.apps["web"].state.routes.is_empty());
}

#[test]
fn a_file_sets_sleep_and_autoscaling_without_a_restart_and_leaves_the_count_to_the_autoscaler() {
    let plain = "[apps.web]\nimage = 'shop'\npublic = true\n";
    let elastic = format!("{plain}sleep.after = '15m'\nprocesses.web.autoscale = {{ max = 5, requests = 20 }}\n");
    let mut project = Project::with("flynn.toml", plain);
    project.apply();

    project.write("flynn.toml", &elastic);
    assert!(!project.plan().work["web"].releases);
    project.apply();
    let state = &mut project.cluster.apps.get_mut("web").unwrap().state;
    assert_eq!(state.scaling.autoscale["web"].to_string(), "min=1 max=5 requests=20");
    state.counts.insert("web".into(), 4);

    let exported = flynn_project_plan::export("shop", &project.last, &project.cluster, &project.variables).unwrap();
    project.write("flynn.toml", exported);
    assert_eq!([project.plan().changes, project.plan().kept].concat(), []);

    project.write("flynn.toml", plain);
    project.apply();
    assert_eq!(project.cluster.apps["web"].state.scaling, Default::default());

    for (line, reason) in [
        ("processes.web.count = 2", "either a count or autoscale"),
        ("processes.web.volumes.'/data' = {}", "has a volume"),
        ("sleep.ignore = ['/health/*']", "cannot ignore"),
        ("[apps.proxy]\nimage = 'nginx'\ndepends_on = ['web']", "which sleeps"),
    ] {
        project.write("flynn.toml", format!("{elastic}{line}"));
        project.assert_refused(reason);
    }
}

#[test]
fn an_apply_that_lowers_the_most_jobs_of_a_type_waits_only_for_those_that_stay() {
    let counts = |web, worker| Processes::from([("web".to_owned(), web), ("worker".to_owned(), worker)]);
    let rule = ("autoscale.web".to_owned(), "min=1 max=4 requests=20".to_owned());
    let app = App { meta: [rule].into(), ..App::default() };

    assert_eq!(expected_counts(&counts(8, 2), &counts(4, 1), &app), counts(4, 2));
    assert_eq!(expected_counts(&counts(2, 2), &counts(4, 2), &app), counts(2, 2));
}
