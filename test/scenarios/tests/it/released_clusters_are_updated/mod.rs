//! Three hosts of an earlier release are updated by the steps of the production guide. `script/test-update` builds that
//! release, and runs these tests.

mod team_app;

use std::path::Path;

use flynn_harness::wait_until;
use flynn_scenarios::{CHANGE_TIMEOUT, Servers, User, under_load_via, while_writing};
use flynn_types::controller::App;
use http::Method;
use serde_json::Value;

use self::team_app::TeamApp;
use crate::components_are_confined::{a_router_has_none_of_its_hosts_rights, wait_until_workers_use_their_role};
use crate::servers_are_installed::{FIRST, SECOND};
use crate::users_push_code::{Repository, assert_contains};

const HOSTS: [usize; 3] = [0, 1, 2];
const BRIDGE_ADDRESS: &str = "ip -4 address show flynnbr0 | grep -o 'inet [0-9./]*'";
/// The client of c1e8124 prints this for a backup that it could use, and fails anyway, because it has restored nothing.
const CHECK_PASSED: &str = "This is a complete backup";
/// Names the directory with the release's `bin`, `images` and `layers`.
const RELEASE_DIR: &str = "FLYNN_RELEASED_DIR";

fn release_dir() -> String {
    std::env::var(RELEASE_DIR).expect("script/test-update runs this test")
}

/// Whether the release is 4c84dd0 or later. Since then, databases are in instances, and volumes and resources belong to the app
/// instead of its release.
fn has_instances() -> bool {
    Path::new(&release_dir()).join("images/postgres-17.json").exists()
}

/// Sets the hosts up by hand, because c1e8124 had no installer.
fn released_cluster() -> Servers {
    let source = release_dir();
    let servers = Servers::boot(HOSTS.len()).unwrap();
    std::fs::create_dir_all(servers.dist()).unwrap();
    let copy = std::process::Command::new("cp").arg("-r").arg(&source).arg(servers.dist().join("released")).status();
    assert!(copy.unwrap().success());
    for host in HOSTS {
        servers.configure(host).unwrap();
        let lines = format!(
            "cp released/bin/* /usr/local/bin; cp -r released/images /etc/flynn; \
             sed -i \"s|{source}|$PWD/released|g\" /etc/flynn/images/*"
        );
        servers.run(host, &lines).unwrap();
    }
    servers.bootstrap().unwrap();
    servers
}

/// Pushes `shop`, which has a database, and keeps the release's client as `../old-flynn`.
fn push_shop<'a>(servers: &Servers, user: &'a User<'a>) -> (Repository<'a>, App) {
    let repository = Repository::new(&servers.platform, user, "shop");
    repository.run("cp /usr/local/bin/flynn ../old-flynn; flynn create shop; flynn resource add postgres");
    repository.run("flynn pg psql -- -c 'CREATE TABLE orders AS SELECT 4711'");
    deploy(servers, &repository, "before");
    repository.run("flynn scale web=2");
    (
        repository,
        serde_json::from_value(servers.platform.call(Method::GET, "/apps/shop", Value::Null).unwrap()).unwrap(),
    )
}

/// Pushes an app with a volume and two databases. Each start leaves a file. A release without instances gives each of the app's
/// releases a new volume.
fn push_diary<'a>(servers: &Servers, user: &'a User<'a>) -> Repository<'a> {
    let diary = Repository::new(&servers.platform, user, "diary");
    diary.commit("Procfile", "web: touch /data/$DAY; /runner/static .\n");
    diary.commit("volume.json", r#"{"env": {"DAY": "1"}, "processes": {"web": {"volumes": [{"path": "/data"}]}}}"#);
    diary.run("flynn create diary; git push flynn main; flynn resource add postgres; flynn resource add postgres");
    diary.run("flynn release update volume.json; flynn env set DAY=2; flynn env get DATABASE_URL >url");
    diary
}

fn volumes_and_databases_are_adopted(diary: &Repository<'_>) {
    diary.run("flynn env set DAY=3");
    if has_instances() {
        assert_eq!(diary.run("flynn exec web.1 ls /data"), "1\n2\n3\n");
        assert_eq!(diary.run("flynn exec web.1 printenv DATABASE_URL"), diary.run("cat url"));
        return;
    }

    assert_eq!(diary.run("flynn exec web.1 ls /data"), "2\n3\n");
    diary.run("flynn volume attach $(flynn volume --wide | awk '/detached/ { print $1 }')");
    assert_eq!(diary.run("flynn exec web.1 ls /data"), "1\n3\n");

    // These releases had no database, and the other one.
    for position in [1, 2] {
        diary.run(&format!("../old-flynn release rollback -y $(flynn release -q | tail -n {position} | head -n 1)"));
        assert_eq!(diary.run("flynn exec web.1 printenv DATABASE_URL"), diary.run("cat url"));
    }
}

/// The earlier client sends a token in the place of its key.
fn tokens_and_accounts_are_available(repository: &Repository<'_>) {
    repository.run("flynn access | grep 'team default'; flynn-host admin-link | grep https://dashboard.");
    assert!(
        !repository.run("for app in router gitreceive taffy; do flynn -a $app env; done").contains("CONTROLLER_KEY")
    );
    let output = repository.run(
        "token=$(flynn token create --actions reveal,run old-client)
         sed s/$(flynn -a controller env get AUTH_KEY)/$token/ ~/.flynnrc >../limited; export FLYNNRC=$PWD/../limited
         ../old-flynn export -q -f ../shop.tar; ../old-flynn pg psql -- -c 'TABLE orders'; ../old-flynn -a postgres env",
    );
    assert!(output.contains("4711") && !output.contains("PGPASSWORD"), "{output}");
}

/// The earlier client's backup holds the data of instances, even if that client knows nothing of them.
fn engines_are_available_and_backed_up(repository: &Repository<'_>) {
    if !has_instances() {
        repository.run("flynn resource move postgres");
    }

    // The client of c1e8124 only checks a file, so today's client has to restore it.
    let only_checks = repository.run("../old-flynn help cluster").contains("cluster restore [--file");
    let old_restore = if only_checks { "../old-flynn cluster restore" } else { "../old-flynn cluster restore -q -y" };
    repository.run(
        "../old-flynn resource add redis; ../old-flynn redis redis-cli SET fish eel
         ../old-flynn cluster backup -q --file ../engines.tar
         ../old-flynn redis redis-cli DEL fish; ../old-flynn pg psql -- -c 'DROP TABLE orders'",
    );
    let restore = format!("{old_restore} --file ../engines.tar");
    if only_checks {
        assert_contains(&repository.refused(&restore), &[CHECK_PASSED]);
        repository.run("flynn cluster restore -q -y --file ../engines.tar");
    } else {
        repository.run(&restore);
    }
    let read = "flynn redis redis-cli GET fish; flynn pg psql -- -c 'SELECT *, version() FROM orders'";
    assert_contains(&repository.run(read), &["eel", "4711", "PostgreSQL 17"]);

    repository
        .run("flynn backup run; flynn backup download -q --file ../stored.tar; flynn redis redis-cli SET fish cod");
    let restore = format!("{old_restore} --file ../stored.tar");
    if has_instances() {
        repository.run(&restore);
        assert_contains(&repository.run(read), &["eel", "4711"]);
    } else {
        // This client would restore only a part of a current archive, so it has to refuse it.
        let output = repository.refused(&restore);
        assert!(!output.contains(CHECK_PASSED) && !output.contains("usage:"), "{output}");
        assert_contains(&repository.run(read), &["cod", "4711"]);
    }
}

fn deploy(servers: &Servers, repository: &Repository<'_>, content: &str) {
    repository.commit("index.html", content);
    repository.run("git push flynn main");
    servers.platform.wait_for_response("shop", content, CHANGE_TIMEOUT).unwrap();
}

/// Does the guide's steps after the backup, and returns the update's state when it has ended.
fn update_step_by_step(servers: &Servers, version: &str) -> Value {
    // The first host takes the way of docs/operations/update.md instead. It needs the full bundle for PostgreSQL 15.
    servers.run(0, &format!("cd {version}; ./install-flynn --tarball flynn-{version}-full.tar")).unwrap();
    for host in [1, 2] {
        servers.run(host, &format!("install {version}/flynn-host /usr/local/bin; flynn-host download")).unwrap();
    }
    for host in servers.platform.cluster.hosts() {
        host.stop_daemon().unwrap();
        host.start_daemon().unwrap();
    }
    wait_for_update(servers)
}

fn wait_for_update(servers: &Servers) -> Value {
    let ended = wait_until(CHANGE_TIMEOUT * 3, "the update ends", || {
        let state = servers.update_state().map_err(|err| err.to_string())?;
        if state["is_finished"] == true { Ok(state) } else { Err(state.to_string()) }
    });
    ended.unwrap_or_else(|err| panic!("{err:#}\n{}", servers.platform.cluster.logs()))
}

#[test]
fn an_operator_updates_a_released_cluster_while_users_work() {
    let servers = released_cluster();
    let platform = &servers.platform;
    let user = User::at(platform).unwrap();
    let (repository, shop) = push_shop(&servers, &user);
    let bridge_address = servers.run(1, BRIDGE_ADDRESS).unwrap();
    let diary = push_diary(&servers, &user);
    let team_app = has_instances().then(|| TeamApp::create(platform, &user));
    servers.release_with_mongodb(FIRST).unwrap();
    repository.run("flynn cluster backup --file ../backup.tar");
    let ((state, load), writes) = while_writing(platform, &shop, &HOSTS, |writer| {
        let result = under_load_via(platform, &HOSTS, "shop", || update_step_by_step(&servers, FIRST));
        writer.wait_for_new_write(CHANGE_TIMEOUT).unwrap();
        result
    });
    assert_eq!(state["failure"], Value::Null);
    assert_eq!(servers.wait_for_one_version().unwrap(), FIRST);
    assert_eq!(writes.lost(platform, &shop).unwrap(), [0_u64; 0]);
    assert!(load.failed.is_empty(), "{:?}", load.failed);
    assert_contains(&repository.run("flynn pg psql -- -c 'TABLE orders'"), &["4711"]);
    assert_contains(&repository.run("../old-flynn pg psql -- -c 'TABLE orders'"), &["4711"]);
    let encrypted = "flynn -a controller pg psql -- -Atc 'SELECT count(*) FROM encrypted_with'";
    wait_until(CHANGE_TIMEOUT, "hosts and database are encrypted", || {
        let has_tunnel = |host| servers.run(host, "! ip -details link show flannel.1 | grep vxlan").is_ok();
        if HOSTS.into_iter().all(has_tunnel) && repository.run(encrypted).trim() == "1" {
            Ok(())
        } else {
            Err("not yet")
        }
    })
    .unwrap();
    wait_until_workers_use_their_role(&user);
    a_router_has_none_of_its_hosts_rights(platform);
    deploy(&servers, &repository, "after");
    volumes_and_databases_are_adopted(&diary);
    if let Some(app) = &team_app {
        app.check_after_update();
    }
    engines_are_available_and_backed_up(&repository);
    tokens_and_accounts_are_available(&repository);
    repository.run(
        "flynn create -r '' sample; flynn -a sample deploy example welcome
         flynn -a controller log --grep listening | grep listening; flynn metrics | grep '=== web'",
    );

    for host in platform.cluster.hosts() {
        host.kill().unwrap();
    }
    for host in platform.cluster.hosts() {
        host.start().unwrap();
    }
    platform.wait_for_response("shop", "after", CHANGE_TIMEOUT).unwrap();
    assert_eq!(servers.wait_for_one_version().unwrap(), FIRST);
    assert_eq!(servers.run(1, BRIDGE_ADDRESS).unwrap(), bridge_address);
    servers.platform.cluster.down().unwrap();
}

/// The new controller and blob store have migrated their schemas when the update fails.
#[test]
fn the_released_apps_and_daemons_work_again_after_a_failed_update() {
    let servers = released_cluster();
    let platform = &servers.platform;
    let user = User::at(platform).unwrap();
    let (repository, shop) = push_shop(&servers, &user);
    let releases = || {
        ["controller", "blobstore", "router"].map(|app| {
            platform.call(Method::GET, &format!("/apps/{app}/release"), Value::Null).unwrap()["artifacts"].take()
        })
    };
    let before = releases();
    servers.release_broken(SECOND).unwrap();
    let (state, writes) = while_writing(platform, &shop, &HOSTS, |_| update_step_by_step(&servers, SECOND));
    assert_contains(&state["failure"].to_string(), &["deploying gitreceive failed"]);
    assert_eq!(releases(), before);
    for host in HOSTS {
        servers.run(host, "install released/bin/* /usr/local/bin").unwrap();
        platform.cluster.host(host).stop_daemon().unwrap();
        platform.cluster.host(host).start_daemon().unwrap();
    }
    platform.wait_until_healthy(CHANGE_TIMEOUT).unwrap();
    assert_eq!(writes.lost(platform, &shop).unwrap(), [0_u64; 0]);
    repository.run("flynn route add http www.shop.test");
    deploy(&servers, &repository, "after");
    servers.platform.cluster.down().unwrap();
}
