//! The file of a pull request, as its preview gets it.

use flynn_project_file::Description;
use flynn_project_plan::{Cluster, LiveDatabase, PreviewRules, variables_for_mask};

use crate::project::Project;

const SHOP: &str = "
secrets.MAIL = {}
[apps.search]
image = 'search'
[apps.web]
image = 'shop'
app = 'production'
domains = [{ host = 'shop.org' }]
tcp_ports = [22]
secrets = ['MAIL']
env.HOST = '${web.domain}'
processes.web.count = 8
schedules = [{ cron = '@daily', command = 'send-mail' }]
previews = {}
";

fn shop(text: &str) -> Project {
    let mut project = Project::with("flynn.toml", text);
    project.variables.insert("MAIL".into(), "live".into());
    project
}

fn preview_of(text: &str) -> Result<Description, String> {
    let mut preview = Project::with("flynn.toml", text);
    preview.withheld = Some(["MAIL".into()].into());
    let mut description = preview.goal()?.description;

    let rules = PreviewRules {
        main_service: "web".into(),
        linked_service: "web".into(),
        sleep: "15m".into(),
        ..PreviewRules::default()
    };
    rules.enforce(&mut description, &shop(SHOP).goal()?.description, "c0ffee").map(|()| description)
}

#[test]
fn a_pull_request_gets_none_of_the_apps_addresses_schedules_and_secrets_of_production() {
    let apps = preview_of(&format!("{SHOP}[apps.adminer]\nimage = 'adminer'\npublic = true")).unwrap().apps;

    let web = &apps["web"];
    assert_eq!((web.app.as_str(), web.env["HOST"].as_str()), ("shop-web", "shop-web.example.com"));
    assert!(web.domains.is_empty() && web.tcp_ports.is_empty() && web.schedules.is_empty() && web.previews.is_none());
    assert_eq!((web.env["MAIL"].len(), web.processes["web"].count), (64, Some(1)));
    assert!(web.public && !apps["adminer"].public);
}

#[test]
fn the_app_with_the_link_sleeps_unless_another_app_needs_it() {
    let apps = preview_of(SHOP).unwrap().apps;
    assert!(apps["web"].sleep.is_some() && apps["search"].sleep.is_none());

    let apps = preview_of(&format!("{SHOP}[apps.crawler]\nimage = 'crawler'\ndepends_on = ['web']")).unwrap().apps;
    assert!(apps["web"].sleep.is_none());
}

#[test]
fn a_file_that_cannot_have_a_preview_says_why() {
    assert!(preview_of("apps.site.image = 'shop'").unwrap_err().contains("no longer has web"));
    assert!(preview_of("apps.web.image = 'shop:${TAG}'").unwrap_err().contains("FOR_PREVIEWS_TAG"));
    shop(&format!("{SHOP}[apps.search.previews]")).assert_refused("for only one app");
}

#[test]
fn a_database_container_and_its_app_agree_on_a_password_that_outlasts_the_next_commit() {
    let mut preview = Project::compose(
        "services:
  app: {image: shop, environment: ['PASSWORD=${DB_PASSWORD:-dev}', 'LEVEL=${LEVEL:-info}', 'OPTIONAL=${API_KEY}']}
  db: {image: db, environment: ['PASSWORD=${DB_PASSWORD:?}']}",
    );
    preview.withheld = Some(["DB_PASSWORD".into(), "LEVEL".into()].into());

    let first = preview.app("app").env;

    assert_eq!(first["PASSWORD"], preview.app("db").env["PASSWORD"]);
    assert_eq!((first["PASSWORD"].len(), first["LEVEL"].as_str(), first["OPTIONAL"].as_str()), (64, "info", ""));
}

#[test]
fn the_mask_finds_the_copy_by_the_apps_own_variables_and_finds_no_real_server() {
    let mut project = shop(
        "databases = { main.engine = 'postgres', queue.engine = 'redis' }
[apps.web.env]
SQL_ENGINE = 'django.db.backends.postgresql'
SQL_HOST = '${main.host}'
BROKER = '${queue.url}'
CRM_HOST = 'crm.example.org'
CRM_PASSWORD = 'live'
WAREHOUSE = 'host=warehouse.example.org'",
    );
    let copy = LiveDatabase { env: [("PGHOST".into(), "copy".into())].into(), ..LiveDatabase::default() };
    let mut seed = Cluster::default();
    seed.apps.entry("web".into()).or_default().databases.insert("MAIN".into(), copy);

    let env = variables_for_mask(&project.goal().unwrap(), &seed, "web");

    assert_eq!(Vec::from_iter(env.values()), ["django.db.backends.postgresql", "copy"]);
}
