//! Command-line parsing, help and error messages.

use serde_json::{Value, json};

use crate::rig::{Home, Rig, listen};

/// Returns a home whose cluster must receive no request.
async fn untouched() -> (Home, tokio::net::TcpListener) {
    let (listener, url) = listen().await;
    let home = Home::new();
    home.add_clusters(&[("default", &url, "")]);
    (home, listener)
}

/// Asserts that no client has connected.
async fn assert_untouched(listener: &tokio::net::TcpListener) {
    let requests = tokio::time::timeout(std::time::Duration::ZERO, listener.accept()).await;
    assert!(requests.is_err(), "a request was made");
}

const USAGE: &str = "usage: flynn [-a <app>] [-c <cluster>] <command> [<args>...]\n       flynn --version\n";

#[tokio::test]
async fn without_a_command_there_is_the_usage() {
    let home = Home::new();
    home.flynn(&[]).await.assert_eq(1, USAGE, "");
    home.flynn(&["--unknown"]).await.assert_eq(1, USAGE, "");
    home.flynn(&["-c"]).await.assert_eq(1, &format!("-c requires argument\n{USAGE}"), "");
}

#[tokio::test]
async fn help_is_the_same_however_it_is_asked_for() {
    let home = Home::new();
    let help = home.flynn(&["help"]).await.data();
    for words in [["-h"], ["--help"]] {
        assert_eq!(home.flynn(&words).await.data(), help);
    }
    assert!(help.contains("\n  scale         Show and change how many jobs of an app run\n"), "{help}");
    let scale = home.flynn(&["help", "scale"]).await.data();
    assert_eq!(home.flynn(&["scale", "-h"]).await.data(), scale);
    assert!(scale.starts_with("usage: flynn scale "));
    let json: serde_json::Map<String, Value> =
        serde_json::from_str(&home.flynn(&["help", "--json"]).await.data()).unwrap();
    assert!(json.values().all(|text| text.as_str().unwrap().starts_with("usage: flynn")));
    assert_eq!(json["scale"], scale);
    let commands = home.flynn(&["help", "commands"]).await.data();
    assert!(commands.lines().any(|line| line.split(' ').nth(1) == Some("env")), "{commands}");
}

#[tokio::test]
async fn mistakes_are_noticed_before_any_request() {
    let (home, listener) = untouched().await;
    home.flynn(&["bogus"]).await.assert_eq(1, "", "bogus is not a flynn command. See 'flynn help'\n");
    home.flynn(&["help", "bogus"]).await.assert_eq(1, "", "bogus is not a flynn command. See 'flynn help'\n");
    home.flynn(&["ps", "-x"]).await.assert_eq(1, "usage: flynn ps [-a] [-c] [-q] [-w] [-t <type>] [--json]\n", "");
    let usage = home.flynn(&["-a", "x", "pg", "psql", "-X"]).await;
    assert!(
        usage.status == 1 && usage.stdout.starts_with("usage: flynn pg psql [--resource <name>] [--] "),
        "{usage:?}"
    );
    assert_untouched(&listener).await;
}

#[tokio::test]
async fn options_and_versions() {
    let rig = Rig::start().await;
    rig.shop().await;
    let info = rig.flynn(&["-a", "shop", "info"]).await;
    assert_eq!(rig.flynn(&["-ashop", "info"]).await, info);
    info.assert_eq(0, "=== shop\nWeb URL:  http://shop.example.com\n", "");
    assert_eq!(rig.flynn(&["version"]).await, rig.flynn(&["--version"]).await);
    rig.flynn(&["-c", "nosuch", "apps"]).await.assert_eq(1, "", "unknown cluster \"nosuch\"\n");
    Home::new().flynn(&["apps"]).await.assert_eq(1, "", "no clusters configured\n");
}

#[tokio::test]
async fn api_errors_are_printed_with_their_code() {
    let rig = Rig::start().await;
    let name = "name String must match the pattern: \"^[a-z\\d]+(-[a-z\\d]+)*$\".";
    rig.flynn(&["create", "No_Name"]).await.assert_eq(1, "", &format!("validation_error: {name}\n"));
}

#[tokio::test]
async fn retryable_errors_are_retried() {
    let (listener, url) = listen().await;
    let home = Home::new();
    home.add_clusters(&[("default", &url, "")]);
    let requests = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let count = requests.clone();
    let refusal = || {
        let error = json!({ "code": "service_unavailable", "message": "m", "retry": true });
        std::future::ready((http::StatusCode::SERVICE_UNAVAILABLE, axum::Json(error)))
    };
    let respond = move || {
        let refused = count.fetch_add(1, std::sync::atomic::Ordering::Relaxed) < 3;
        async move { if refused { refusal().await } else { (http::StatusCode::OK, axum::Json(json!([]))) } }
    };
    let router = axum::Router::new().route("/apps", axum::routing::get(respond));
    let router = router.route("/providers", axum::routing::get(refusal));
    let serving = tokio::spawn(async move { axum::serve(listener, router).await });
    home.flynn(&["apps"]).await.assert_eq(0, "ID  NAME\n", "");
    assert_eq!(requests.load(std::sync::atomic::Ordering::Relaxed), 4);
    home.flynn_with(&["provider"], &[("FLYNN_TIMEOUT", "1")], "").await.assert_eq(1, "", "service_unavailable: m\n");
    serving.abort();
}

#[tokio::test]
async fn a_user_names_the_app_after_the_command_of_a_one_off_job() {
    let rig = Rig::start().await;
    rig.app("production").await;
    rig.app("staging").await;
    let run = async |options: &[&str]| rig.flynn(&[&["-a", "production", "run", "rake"], options].concat()).await;
    let no_release = "No app release, specify a release with -release\n";
    let notice = "This command runs in production, because options after a command belong to it. \
                  For the app staging, type `flynn -a staging run COMMAND`.";

    for options in [&["--app", "staging"][..], &["-a", "staging"], &["--app=staging"]] {
        run(options).await.assert_eq(1, "", &format!("{notice}\n{no_release}"));
    }
    for options in [["-a", "folder"], ["--app", "production"]] {
        run(&options).await.assert_eq(1, "", no_release);
    }
}

#[tokio::test]
async fn commands_report_a_missing_release() {
    let rig = Rig::start().await;
    rig.app("x").await;
    rig.flynn(&["-a", "x", "env"]).await.assert_eq(0, "", "");
    rig.flynn(&["-a", "x", "env", "get", "V"]).await.assert_eq(1, "", "no app release found\n");
    rig.flynn(&["-a", "x", "run", "c"]).await.assert_eq(1, "", "No app release, specify a release with -release\n");
    rig.flynn(&["-a", "x", "scale"]).await.assert_eq(1, "", "No app release, specify a release with --release\n");
    rig.flynn(&["-a", "x", "env", "set", "A=1"]).await.assert_eq(0, "", "Created release UUID.\n");
    rig.flynn(&["-a", "x", "run", "c"]).await.assert_eq(1, "", "App release has no image, push a release first\n");
}

#[tokio::test]
async fn a_user_who_copies_the_counterpart_of_a_heroku_command_changes_the_app_that_they_named() {
    let (home, _listener) = untouched().await;
    for (typed, ours) in [
        (
            "pg:reset -a shop",
            "flynn -a shop resource add postgres --as NEW_NAME && flynn -a shop resource promote NEW_NAME",
        ),
        ("-a shop addons:destroy heroku-redis", "flynn -a shop resource remove PROVIDER"),
        ("-c staging pg:push local DATABASE_URL --app=shop", "flynn -c staging -a shop pg restore -f FILE"),
        ("apps:destroy shop", "flynn -a shop delete"),
        ("apps:destroy --confirm shop shop", "flynn -a shop delete"),
        ("apps:destroy -r staging", "flynn -a staging delete"),
        ("apps:destroy --confirm=shop", "flynn -a shop delete"),
        ("addons:destroy heroku-redis --confirm shop", "flynn -a shop resource remove PROVIDER"),
        ("pg:push local DATABASE_URL -ashop", "flynn -a shop pg restore -f FILE"),
        ("pg:push local DATABASE_URL -a=shop", "flynn -a shop pg restore -f FILE"),
        ("pg:pull shop::DATABASE local -a blog", "flynn -a shop pg dump -f FILE"),
        ("pg:backups:restore blog::b101 shop::DATABASE_URL", "flynn -a shop pg restore -f FILE"),
        ("pg:backups:restore blog::b101 DATABASE_URL -a shop", "flynn -a shop pg restore -f FILE"),
        ("-a shop ps:exec -- ls -a /tmp", "flynn -a shop exec web.1"),
        ("apps:destroy", "flynn delete"),
        ("apps:destroy shop -a blog", "flynn -a shop delete"),
        ("pg:pull -c shop shop::DATABASE local", "flynn -a shop pg dump -f FILE"),
        ("pg:pull --exclude-table-data logs shop::DATABASE local", "flynn -a shop pg dump -f FILE"),
        ("ps:exec -a shop -r staging", "flynn -a shop exec web.1"),
        ("push", "git push flynn main"),
        ("push -a shop", "git push REMOTE main"),
    ] {
        let output = home.flynn(&typed.split(' ').collect::<Vec<_>>()).await;

        assert!(output.stderr.ends_with(&format!("Here that is `{ours}`.\n")), "{output:?}");
    }
}
