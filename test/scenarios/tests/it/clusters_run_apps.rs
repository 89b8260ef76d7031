//! A bootstrapped cluster: apps are created, routed, scaled, deployed, rolled back, read and deleted through the API.

use anyhow::Context as _;
use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, block_on, busybox, server, under_load};
use flynn_types::controller::{App, Job, JobState, Release};
use http::{Method, StatusCode};
use serde_json::{Value, json};

/// Deploys a release under load, without a failed request.
fn deploy(platform: &Platform, app: &App, release: &Release) {
    let (status, load) = under_load(platform, &app.name, || {
        let deployment = platform.start_deploy(app, release).unwrap();
        platform.wait_until_deployed(&deployment, CHANGE_TIMEOUT * 2).unwrap()
    });
    assert_eq!(status, "complete");
    assert!(load.succeeded > 10 && load.failed.is_empty(), "{load:?}");
}

/// An app with a release, by the requests of `docs/getting-started/local-cluster.md`.
fn create_with_curl(platform: &Platform) -> anyhow::Result<(App, Release)> {
    let app: App = serde_json::from_value(platform.curl("POST", "/apps", &json!({"name": "shop"}))?)?;
    let artifact = platform.curl("POST", "/artifacts", &serde_json::to_value(busybox())?)?;
    let processes = json!({"web": Platform::web(&app, &server("one"))});
    let release = json!({"app_id": app.id, "artifacts": [artifact["id"]], "processes": processes});
    let release: Release = serde_json::from_value(platform.curl("POST", "/releases", &release)?)?;
    platform.curl("PUT", "/apps/shop/release", &json!({"id": release.id}))?;
    Ok((app, release))
}

/// Runs a shell, resizes its terminal, interrupts a command, and checks the exit status.
fn work_in_a_terminal(platform: &Platform, app: &App, release: &Release) -> anyhow::Result<()> {
    let mut terminal = platform.run_in_terminal("shop", release, &["/bin/sh"], 24, 80)?;
    // The terminal echoes input, so the expected output must not appear in the command.
    terminal.press("tty; stty size\r")?;
    terminal.wait_for("/dev/pts/0\r\n24 80\r\n")?;
    terminal.resize(50, 132)?;
    terminal.press("stty size; touch /data/file && echo $((40 + 2))\r")?;
    terminal.wait_for("50 132\r\n42\r\n")?;
    let one_off = |job: &Job| job.kind.is_empty();
    wait_until(CHANGE_TIMEOUT, "the controller knows the job", || {
        let jobs = platform.jobs(app).map_err(|err| format!("{err:#}"))?;
        let up = jobs.iter().any(|job| one_off(job) && job.state == Some(JobState::Up));
        if up { Ok(()) } else { Err(format!("{jobs:?}")) }
    })?;
    // Use a non-interactive shell, because the interactive one can lose a signal while it starts a program.
    terminal.press("sh -c 'echo be$((0))gun; exec sleep 1000'\r")?;
    terminal.wait_for("be0gun")?;
    terminal.press("\x03")?;
    terminal.press("echo status $?\r")?;
    terminal.wait_for("status 130\r\n")?;
    terminal.press("exit 7\r")?;
    assert_eq!(terminal.wait_until_exited()?, 7);
    wait_until(CHANGE_TIMEOUT, "the controller knows the job's end", || {
        let jobs = platform.jobs(app).map_err(|err| format!("{err:#}"))?;
        let exited = jobs.iter().find(|job| one_off(job) && job.exit_status == Some(7));
        exited.map(drop).ok_or_else(|| format!("{jobs:?}"))
    })
}

/// The controller's key and the host API each give full control. An app's job can discover the controller but gets
/// neither, nor does a one-off job of a component; the same script in the operator's system app `tools` gets both.
fn only_system_apps_get_the_key_and_the_host_api(platform: &Platform, release: &Release) -> anyhow::Result<()> {
    let host = platform.cluster.host(0).ip();
    let script = format!(
        "ask() {{ timeout 10 wget -q -O - $1 | grep -c $2; }}
        echo found $(ask $DISCOVERD/services/controller/instances addr) \
            key $(ask $DISCOVERD/services/controller/instances AUTH_KEY) \
            host $(ask http://{host}:1113/host/jobs metadata)."
    );
    let (neither, both) = ("found 1 key 0 host 0.", "found 1 key 1 host 1.");
    for (app, expected) in [("shop", neither), ("status", neither), ("tools", both)] {
        let mut job = platform.run_in_terminal(app, release, &["/bin/sh", "-c", &script], 24, 80)?;
        job.wait_for(expected).context(app)?;
        assert_eq!(job.wait_until_exited()?, 0);
    }
    Ok(())
}

#[test]
fn one_node_is_bootstrapped_and_runs_an_app_from_its_first_release_to_its_end() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let node = Node::of(platform.cluster.host(0));

    // A second bootstrap changes nothing.
    let jobs = || block_on(node.api().jobs(true)).unwrap().into_keys().collect::<Vec<_>>();
    let before = jobs();
    let printed = platform.bootstrap().unwrap();
    assert!(printed.contains("flynn cluster add -p "), "{printed}");
    assert_eq!(jobs(), before, "a second bootstrap starts nothing");
    let line = node.host.output(["flynn-host", "cli-add-command"]).unwrap();
    assert!(printed.contains(line.trim()), "{line} is not in {printed}");

    let meta = json!({"flynn-system-app": "true", "flynn-cluster-access": "true"});
    platform.call(Method::POST, "/apps", json!({"name": "tools", "meta": meta})).unwrap();
    let resources_before = platform.settled_resources().unwrap();
    let inventory_before = node.baseline().unwrap();
    let (app, one) = create_with_curl(&platform).unwrap();
    platform.scale(&app, &one, "web", 1).unwrap();
    platform.wait_for_response("shop", "one", CHANGE_TIMEOUT).unwrap();
    platform.scale(&app, &one, "web", 3).unwrap();
    assert_eq!(platform.up_jobs(&app, &one).unwrap(), 3);

    let two = platform.release(&app, &server("two")).unwrap();
    deploy(&platform, &app, &two);
    platform.wait_for_response("shop", "two", CHANGE_TIMEOUT).unwrap();
    let up = |release| platform.up_jobs(&app, release).unwrap();
    assert_eq!((up(&one), up(&two)), (0, 3));

    // Roll back.
    deploy(&platform, &app, &one);
    platform.wait_for_response("shop", "one", CHANGE_TIMEOUT).unwrap();

    let log = platform.api(Method::GET, &format!("/apps/{}/log?lines=100", app.id), None).unwrap();
    assert_eq!(log.status, StatusCode::OK);
    assert!(log.text().contains("serving one") && log.text().contains("serving two"), "{}", log.text());

    work_in_a_terminal(&platform, &app, &one).unwrap();
    only_system_apps_get_the_key_and_the_host_api(&platform, &one).unwrap();

    // These are the files that a git push leaves.
    for file in [format!("/repos/{}.tar", app.id), format!("/{}-cache.tgz", app.id)] {
        platform.blobstore_request(&["--upload-file", "/etc/hostname"], &file).unwrap();
    }
    let more = platform.resources().unwrap().len() - resources_before.len();
    assert!(more >= 2 + 1 + 1 + 1 + 2 * 3, "two files, app, route, formation, three jobs as both know them: {more}");
    assert!(platform.buffered_log(&app).unwrap().contains("serving one"));
    platform.call(Method::DELETE, &format!("/apps/{}?purge=true", app.id), Value::Null).unwrap();
    platform.wait_until_no_leaks(&resources_before).unwrap();
    node.wait_until_no_leaks(&inventory_before).unwrap();
    assert_eq!(platform.get("shop", "/").unwrap().status, StatusCode::NOT_FOUND);
    assert_eq!(platform.buffered_log(&app).unwrap(), "");
}
