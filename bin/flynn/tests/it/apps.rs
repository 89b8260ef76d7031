//! Apps, their environment, limits and metadata.

use http::Method;
use serde_json::{Value, json};

use crate::rig::Rig;

#[tokio::test]
async fn apps_are_created_and_deleted_with_their_remotes() {
    let rig = Rig::start().await;
    rig.flynn(&["create", "plain"]).await.assert_eq(0, "", "Created plain\n");
    rig.home.git(&["init", "-q"]);
    rig.flynn(&["create", "-y", "shop"]).await.assert_eq(0, "", "Created shop\n");
    let remotes = rig.home.git(&["remote", "-v"]);
    assert!(remotes.contains("flynn\thttps://git.default.example.com/shop.git (push)"), "{remotes}");
    rig.flynn(&["apps"]).await.assert_eq(
        0,
        "ID                                    NAME\nUUID  shop\nUUID  plain\n",
        "",
    );

    // The remote exists. Declining to replace it creates no app either.
    let question = "There is already a git remote called flynn\nAre you sure you want to replace it? (yes/no): ";
    let declared = "The remote was not created. Please declare the desired local git remote name with --remote flag.\n";
    let answer = |text: &'static str| rig.home.flynn_with(&["create", "other"], &[], text);
    answer("no\n").await.assert_eq(0, question, declared);
    let again = format!("{question}Please type 'yes' or 'no': ");
    answer("what\nn\n").await.assert_eq(0, &again, declared);
    let unanswered = "nothing was done: no confirmation was entered; use -y to skip the prompt\n";
    answer("").await.assert_eq(1, &format!("{question}\n"), unanswered);
    assert!(!rig.flynn(&["apps"]).await.data().contains("other"));

    rig.flynn(&["create", "-r", "", "none"]).await.assert_eq(0, "", "Created none\n");
    rig.flynn(&["create", "-r", "second", "two"]).await.assert_eq(0, "", "Created two\n");
    let deleted = "Deleted two (removed 1 routes, deleted 0 releases, deprovisioned 0 resources)\n";
    rig.flynn(&["-a", "two", "delete", "--yes", "-r", "second"]).await.assert_eq(0, "", deleted);
    assert_eq!(rig.home.git(&["remote"]), "flynn\n");
    let deleted = "Deleted shop (removed 1 routes, deleted 0 releases, deprovisioned 0 resources)\n";
    rig.flynn(&["delete", "--yes"]).await.assert_eq(0, "", deleted);
    assert_eq!(rig.home.git(&["remote"]), "");
}

#[tokio::test]
async fn remotes_are_added_later() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    rig.flynn(&["-a", "shop", "remote", "add"]).await.assert_eq(0, "", "Must be executed within a git repository.\n");
    rig.home.git(&["init", "-q"]);
    let created = |name: &str| format!("Created remote {name} with url https://git.default.example.com/shop.git.\n");
    rig.flynn(&["-a", "shop", "remote", "add"]).await.assert_eq(0, "", &created("flynn"));
    let declined = rig.home.flynn_with(&["remote", "add"], &[], "no\n").await;
    assert!(declined.stderr.starts_with("The remote was not created."), "{}", declined.stderr);
    rig.flynn(&["remote", "add", "r"]).await.assert_eq(0, "", &created("r"));
    rig.flynn(&["info"]).await.assert_eq(1, "", "error: Multiple apps listed in git remotes, please specify one with the global -a option to disambiguate.\n\nAvailable Flynn remotes:\nflynn\nr\n");
    rig.flynn(&["create", "quoted", "--remote", "\"\""]).await.assert_eq(0, "", "Created quoted\n");
    assert!(rig.home.git(&["remote"]).starts_with("\"\"\n"));
    assert!(rig.flynn(&["-a", "r", "info"]).await.data().starts_with("=== shop\nGit URL:  https://git."));
    // Commands that need no app still work.
    assert!(rig.flynn(&["apps"]).await.data().contains("shop"));
}

#[tokio::test]
async fn the_environment_is_set_by_new_releases() {
    let rig = Rig::start().await;
    let (_, before) = rig.shop().await;
    let flynn = async |words: &[&str]| rig.flynn(&[&["-a", "shop"], words].concat()).await;
    flynn(&["env"]).await.assert_eq(0, "A=1\nB=x=y\n", "");
    flynn(&["env", "set", "ENV_TEST=var", "SECOND=a b=c"]).await.assert_eq(0, "", "Created release UUID.\n");
    flynn(&["env"]).await.assert_eq(0, "A=1\nB=x=y\nENV_TEST=var\nSECOND=a b=c\n", "");
    let after = rig.current().await;
    assert_ne!(after["id"], json!(before.id));
    assert_eq!(
        (&after["artifacts"], &after["processes"]["web"]["args"]),
        (&json!(before.artifact_ids), &json!(["serve"]))
    );

    flynn(&["env", "set", "-t", "web", "A=2"]).await.assert_eq(0, "", "Created release UUID.\n");
    flynn(&["env", "get", "A"]).await.assert_eq(0, "1\n", "");
    flynn(&["env", "get", "-t", "web", "A"]).await.assert_eq(0, "2\n", "");
    flynn(&["env", "get", "-t", "web", "B"]).await.assert_eq(0, "x=y\n", "");
    assert!(flynn(&["env", "-t", "web"]).await.data().starts_with("A=2\nB=x=y\n"));
    flynn(&["env", "unset", "A", "ENV_TEST", "SECOND", "NEVER"]).await.assert_eq(0, "", "Created release UUID.\n");
    flynn(&["env", "--json"]).await.assert_eq(0, "{\"B\":\"x=y\"}\n", "");
    flynn(&["env", "get", "NO"]).await.assert_eq(1, "", "var \"NO\" not found in release \"UUID\"\n");
    flynn(&["env", "set", "--", "A=1"]).await.assert_eq(1, "", "invalid var format: \"--\"\n");
    flynn(&["env", "set", "-t", "no", "A=1"]).await.assert_eq(1, "", "process \"no\" in release UUID not found\n");
}

#[tokio::test]
async fn a_variable_that_no_job_could_start_with_is_refused() {
    let rig = Rig::start().await;
    rig.shop().await;
    let set = async |length: usize| {
        let variables = format!("BIG={}", "x".repeat(length));
        rig.home.flynn_with(&["-a", "shop", "env", "set", "--file", "-"], &[], &variables).await
    };

    set(131_067).await.assert_eq(0, "", "Created release UUID.\n");
    let reason = "validation_error: env must have a shorter BIG: \
                  Linux starts no program with a variable of 128 KiB or more, including its name\n";
    set(131_068).await.assert_eq(1, "", reason);
}

#[tokio::test]
async fn a_promotion_without_a_new_build_still_names_the_differences() {
    let rig = Rig::start().await;
    rig.scaled_shop().await;
    let staging = rig.app("staging").await;
    let mut release = rig.current().await;
    release["id"] = json!("");
    release["app_id"] = json!(staging.id);
    release["env"]["EXTRA"] = json!("1");
    release["processes"]["web"]["service"] = json!("");
    release["processes"]["web"]["ports"] = json!([]);
    let release: Value = rig.send(Method::POST, "/releases", &release).await;
    rig.send::<Value>(Method::PUT, "/apps/staging/release", &json!({ "id": release["id"] })).await;

    let output = rig.flynn(&["promote", "staging", "shop"]).await;

    output.assert_eq(0, "shop already has the build of staging.\n", "staging has variables that shop lacks: EXTRA.\n");
}

#[tokio::test]
async fn limits_are_sizes_and_numbers() {
    let rig = Rig::start().await;
    rig.shop().await;
    let flynn = async |words: &[&str]| rig.flynn(&[&["-a", "shop", "limit"], words].concat()).await;
    flynn(&["set", "web", "memory=512MB", "max_fd=12k", "cpu=2000"]).await.assert_eq(0, "Created release UUID\n", "");
    flynn(&["-t", "web"]).await.assert_eq(0, "web:  cpu=2000  max_fd=12000  memory=512MB  temp_disk=100MB\n", "");
    let release = rig.current().await;
    assert_eq!(release["processes"]["web"]["resources"]["memory"]["limit"], json!(536_870_912));
    let warning = "Warning: \"new\" is not an existing process type, setting anyway\n";
    flynn(&["set", "new", "cpu=1"]).await.assert_eq(0, "Created release UUID\n", warning);
    flynn(&["set", "slugbuilder", "cpu=1"]).await.assert_eq(0, "Created release UUID\n", "");
    flynn(&["set", "web", "colour=1"]).await.assert_eq(1, "", "invalid resource limit type: [\"colour\" \"1\"]\n");
    flynn(&["set", "web", "cpu"]).await.assert_eq(1, "", "invalid resource limit: \"cpu\"\n");
    flynn(&["set", "web", "cpu=x"]).await.assert_eq(1, "", "invalid resource limit value: \"x\"\n");
    flynn(&["-t", "no"]).await.assert_eq(1, "", "unknown process type \"no\"\n");
}

#[tokio::test]
async fn metadata_updates_preserve_other_keys() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    let flynn = async |words: &[&str]| rig.flynn(&[&["-a", "shop"], words].concat()).await;
    flynn(&["meta", "set", "colour=red", "size=3"]).await.assert_eq(0, "", "");
    flynn(&["deployment", "batch-size"]).await.assert_eq(0, "not set\n", "");
    flynn(&["deployment", "batch-size", "3"]).await.assert_eq(0, "", "");
    flynn(&["deployment", "batch-size"]).await.assert_eq(0, "3\n", "");
    flynn(&["meta", "unset", "gc.max_inactive_slug_releases"]).await.assert_eq(0, "", "");
    flynn(&["meta"]).await.assert_eq(0, "KEY                      VALUE\ncolour                   red\nflynn-deploy-batch-size  3\nsize                     3\n", "");
    flynn(&["meta", "unset", "colour", "size", "flynn-deploy-batch-size"]).await.assert_eq(0, "", "");
    assert_eq!(rig.get("/apps/shop").await["meta"], json!({}));
    flynn(&["deployment", "timeout"]).await.assert_eq(0, "120\n", "");
    flynn(&["deployment", "timeout", "150"]).await.assert_eq(0, "", "");
    flynn(&["deployment", "timeout"]).await.assert_eq(0, "150\n", "");
}

#[tokio::test]
async fn connecting_a_repository_again_keeps_the_branch_and_the_host_keys() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    let folder = tempfile::tempdir().unwrap();
    let keys = folder.path().join("known_hosts").display().to_string();
    std::fs::write(&keys, "example.org ssh-ed25519 AAAA\n").unwrap();
    let connect = async |words: &[&str]| {
        let output = rig.flynn(&[&["-a", "shop", "repository", "connect"], words].concat()).await;
        assert_eq!(output.status, 0, "{}", output.stderr);
        let stored = rig.get("/apps/shop/repository").await;
        ["branch", "known_hosts"].map(|name| stored[name].as_str().unwrap_or_default().to_owned())
    };

    let first = connect(&["--branch", "production", "--known-hosts", &keys, "git@example.org:me/shop.git"]).await;
    assert_eq!(first, ["production", "example.org ssh-ed25519 AAAA\n"]);
    assert_eq!(connect(&["git@example.org:me/shop.git"]).await, first);
    assert_eq!(connect(&["git@example.net:me/shop.git"]).await, ["production", ""]);
}
