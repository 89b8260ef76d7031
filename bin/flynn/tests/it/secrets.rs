//! Commands ask only for the secrets that they show or use, and never store a hidden value.

use http::Method;
use serde_json::{Value, json};

use crate::rig::{Rig, file};

/// Returns the descriptions of the reveals in the audit log, oldest first.
async fn reveals(rig: &Rig) -> Vec<String> {
    let entries = rig.get("/audit?count=1000").await;
    let reveals = entries.as_array().unwrap().iter().rev().filter(|entry| entry["kind"] == "reveal");
    reveals.map(|entry| entry["description"].as_str().unwrap().to_owned()).collect()
}

async fn flynn(rig: &Rig, line: &str) -> String {
    let words: Vec<_> = line.split(' ').collect();
    rig.home.flynn_with(&words, &[("FLYNN_APP", "shop")], "").await.data()
}

/// Adds the provider `db`, whose databases all have the same variables.
async fn add_provider(rig: &Rig) -> impl Sized + use<> {
    let (listener, url) = crate::rig::listen().await;
    let database = || async {
        let env = json!({ "DB_URL": "db://user:hush@db.example.com:5432", "DB_PASSWORD": "hush" });
        axum::Json(json!({ "id": uuid::Uuid::new_v4(), "env": env }))
    };
    let serving = tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(database)).await });
    flynn(rig, &format!("provider add db {url}/databases")).await;
    tokio_util::task::AbortOnDropHandle::new(serving)
}

async fn stored_release(rig: &Rig, app: &str) -> Value {
    let id = rig.get(&format!("/apps/{app}")).await["release"].as_str().unwrap().to_owned();
    rig.get(&format!("/releases/{id}")).await
}

#[tokio::test]
async fn a_working_day_reveals_only_the_variable_that_a_person_asks_for() {
    let rig = Rig::start_with(|config| config.log_aggregator = "invalid".into()).await;
    let web =
        json!({ "args": ["serve"], "env": { "OF_WEB": "hush" }, "ports": [{ "service": { "name": "shop-web" } }] });
    let parts = json!({ "env": { "A": "1", "B": "hush" }, "processes": { "web": web } });
    rig.release(&rig.app("shop").await, parts).await;
    let _provider = add_provider(&rig).await;
    let before = reveals(&rig).await.len();

    for line in [
        "resource add db",
        "resource",
        "env set C=3",
        "env unset C",
        "restart",
        "limit set web memory=512MB",
        "limit",
        "release",
        "release --wide",
        "release rollback -y",
        "deployment",
        "route add http --basic-auth ann:hush shop.org",
        "route update shop.org --compress",
        "route show shop.org",
        "route",
        "maintenance on",
        "info",
        "scale --no-wait web=1",
        "scale",
        "ps",
    ] {
        flynn(&rig, line).await;
    }
    // Both fail for lack of a host, but only after their first requests.
    for words in [&["-a", "shop", "run", "-d", "true"][..], &["-a", "shop", "log"]] {
        rig.home.flynn_with(words, &[("FLYNN_TIMEOUT", "1")], "").await;
    }
    assert_eq!(flynn(&rig, "env get B").await, "hush\n");

    assert_eq!(reveals(&rig).await[before..], ["Reveal B"]);
    let release = stored_release(&rig, "shop").await;
    assert_eq!([&release["env"]["A"], &release["env"]["DB_PASSWORD"]], ["1", "hush"]);
    assert_eq!(release["processes"]["web"]["env"]["OF_WEB"], "hush");
    let policies = rig.get("/apps/shop/route-policies").await.to_string();
    assert!(policies.contains("ann:") && !policies.contains("hidden"), "{policies}");
}

#[tokio::test]
async fn the_commands_that_show_variables_show_their_values() {
    let rig = Rig::start().await;
    rig.shop().await;
    let _provider = add_provider(&rig).await;
    flynn(&rig, "resource add db").await;
    flynn(&rig, "limit set web shm=128MB").await;

    for line in ["env", "env --json", "release show", "release show --json", "release --json", "resource --json"] {
        let output = flynn(&rig, line).await;
        assert!(output.contains("hush") && !output.contains("[hidden]"), "{line}: {output}");
    }
    assert!(flynn(&rig, "limit").await.contains("shm=128MB"));
}

#[tokio::test]
async fn a_database_console_reveals_its_credentials_and_nothing_of_the_server() {
    let rig = Rig::start().await;
    rig.release(&rig.app("server").await, json!({ "env": { "PGPASSWORD": "root", "OWN": "hush" } })).await;
    let env = json!({
        "FLYNN_POSTGRES": "server", "PGHOST": "h", "PGUSER": "u", "PGPASSWORD": "p", "PGDATABASE": "d",
        "FLYNN_REDIS": "server", "REDIS_PASSWORD": "p", "OTHER": "hush",
    });
    rig.release(&rig.app("shop").await, json!({ "env": env })).await;
    let before = reveals(&rig).await.len();

    // Both fail for lack of a host.
    for [command, verb] in [["pg", "psql"], ["redis", "redis-cli"]] {
        rig.home.flynn_with(&["-a", "shop", command, verb], &[("FLYNN_TIMEOUT", "1")], "").await;
    }

    assert_eq!(
        reveals(&rig).await[before..],
        ["Reveal FLYNN_POSTGRES, PGDATABASE, PGHOST, PGPASSWORD, PGUSER", "Reveal FLYNN_REDIS, REDIS_PASSWORD"]
    );
}

#[tokio::test]
async fn a_person_who_updates_an_old_release_gets_its_values_and_not_the_current_ones() {
    let rig = Rig::start().await;
    let (_, old) = rig.shop().await;
    flynn(&rig, "env set A=2").await;
    flynn(&rig, "env unset B").await;
    let changes = file(&rig.home.work, "changes.json", r#"{"env": {"C": "3"}}"#);

    flynn(&rig, &format!("release update {changes} {}", old.id)).await;

    assert_eq!(rig.current().await["env"], json!({ "A": "1", "B": "x=y", "C": "3" }));
}

#[tokio::test]
async fn a_new_app_and_a_system_app_get_the_real_variables_of_a_resource() {
    let rig = Rig::start().await;
    let _provider = add_provider(&rig).await;
    rig.app("new").await;
    let system =
        rig.send(Method::POST, "/apps", &json!({ "name": "own", "meta": { "flynn-system-app": "true" } })).await;
    rig.release(&system, json!({ "env": { "A": "1" } })).await;

    for app in ["new", "own"] {
        flynn(&rig, &format!("-a {app} resource add db")).await;
        assert_eq!(stored_release(&rig, app).await["env"]["DB_PASSWORD"], "hush", "{app}");
    }

    flynn(&rig, "-a own env set DB_URL=elsewhere").await;
    flynn(&rig, "-a own resource detach db").await;
    assert_eq!(stored_release(&rig, "own").await["env"], json!({ "A": "1", "DB_URL": "elsewhere" }));
}

#[tokio::test]
async fn a_person_learns_that_their_own_value_wins_over_a_new_resource() {
    let rig = Rig::start().await;
    rig.release(&rig.app("shop").await, json!({ "env": { "DB_URL": "elsewhere" } })).await;
    let _provider = add_provider(&rig).await;

    let output = rig.flynn(&["-a", "shop", "resource", "add", "db"]).await;

    let remark = "DB_URL keeps the value that you have set. `flynn env unset DB_URL` switches to the resource.";
    output.assert_eq(0, "", &format!("Created resource UUID and release UUID.\n{remark}\n"));
}

#[tokio::test]
async fn a_placeholder_without_a_value_behind_it_is_not_deployed() {
    let rig = Rig::start().await;
    let (_, release) = rig.shop().await;

    let output = rig.flynn(&["-a", "shop", "env", "set", "GONE=[hidden]"]).await;

    assert!(output.status == 1 && output.stderr.contains("GONE"), "{output:?}");
    assert_eq!(rig.current().await["id"], release.id);
}
