//! Updates add components of the catalogue and take them back, and `flynn-host fix` restores them.

use flynn_harness::{ClusterOptions, wait_until};
use flynn_identity::{Grant, Right};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, Servers, User, block_on};
use http::{Method, StatusCode};
use serde_json::Value;

use crate::apis_follow_their_rules::{ASK, assert_grant, run_as};
use crate::servers_are_installed::{FIRST, SECOND};
use crate::users_push_code::{Repository, assert_contains};

/// A small web server with one right. The cluster is unhealthy without it.
pub(crate) const GREETER: &str = r#"
[[components]]
name = "flynn-greeter"
image = "slugrunner"
consequence_of_loss = "nobody is greeted"
database = true
route = { subdomain = "greeter", service = "flynn-greeter" }
env = { GREETING = "hello", DOMAIN = { from = "domain" } }

[components.processes.web]
args = ["/bin/sh", "-c", """
  mkdir -p /tmp/www/.well-known; cd /tmp/www; touch .well-known/status
  echo $GREETING $DOMAIN $PGHOST >index.html; exec /runner/static .
"""]
ports = [{ port = 8080, proto = "tcp", service = { name = "flynn-greeter", create = true, check = { type = "tcp" } } }]
service = "flynn-greeter"
replicas = 2
rights = ["read-logs"]
probe = {}
"#;

const CRASHER: &str = r#"
[[components]]
name = "flynn-crasher"
image = "slugrunner"
processes.web = { args = ["/bin/sh", "-c", "exit 7"], service = "flynn-crasher", replicas = 1 }
"#;

/// Needs three hosts that were updated to a release with [`GREETER`].
pub(crate) fn the_greeter_runs_with_exactly_its_rights(platform: &Platform) {
    platform.wait_for_response("greeter", "hello demo.localhost leader.postgres.discoverd", CHANGE_TIMEOUT).unwrap();
    assert_contains(&platform.get("status", "/").unwrap().text(), &["flynn-greeter"]);
    assert_contains(&platform.api(Method::DELETE, "/apps/flynn-greeter", None).unwrap().text(), &["nobody is greeted"]);

    assert_grant(
        platform,
        "flynn-greeter",
        "web",
        Grant { instance: None, service: Some("flynn-greeter"), rights: &[Right::ReadLogs] },
    );

    // The registrations are incomplete, so an admitted one gets 400.
    let script = format!(
        "{ASK}\nip=${{DISCOVERD#http://}}
        for service in flynn-greeter postgres; do ask PUT ${{ip%:*}} 1111 /services/$service/instances/1; done
        wget -qO- $DISCOVERD/services/controller/instances"
    );
    let output = run_as(platform, "flynn-greeter", "web", &script);
    assert_contains(&output, &["flynn-greeter/instances/1 400", "postgres/instances/1 403"]);
    assert!(!output.contains("AUTH_KEY"), "{output}");
    assert_contains(&run_as(platform, "shop", "web", &script), &["flynn-greeter/instances/1 403"]);
}

fn object_ids(platform: &Platform) -> Vec<String> {
    let mut ids = Vec::new();
    for path in ["/apps", "/routes", "/resources"] {
        let objects = platform.call(Method::GET, path, Value::Null).unwrap();
        ids.extend(objects.as_array().unwrap().iter().map(|object| format!("{path} {}", object["id"])));
    }
    ids.sort();
    ids
}

mod slow {
    use super::*;

    #[test]
    fn a_failed_update_removes_the_components_that_it_added() {
        let servers = Servers::boot(1).unwrap();
        servers.release(FIRST).unwrap();
        servers.release_with(SECOND, &format!("{GREETER}{CRASHER}")).unwrap();
        servers.install(0, FIRST).unwrap();
        servers.bootstrap().unwrap();
        assert_eq!(servers.wait_for_one_version().unwrap(), FIRST);
        let before = object_ids(&servers.platform);

        let output = servers.refused(0, &format!("flynn-host update --tarball {SECOND}/flynn-{SECOND}.tar")).unwrap();

        assert_contains(&output, &["routing greeter.demo.localhost to flynn-greeter", "removing flynn-greeter"]);
        assert_contains(&output, &["failed and was undone: starting flynn-crasher failed", "exit status 7"]);
        assert_eq!(servers.wait_for_one_version().unwrap(), FIRST);
        assert_eq!(object_ids(&servers.platform), before);
        assert!(!servers.run(0, "flynn-host ps").unwrap().contains("flynn-greeter"));
        servers.platform.cluster.down().unwrap();
    }

    #[test]
    fn an_operator_restores_deleted_components_without_a_router() {
        let platform = Platform::up(ClusterOptions::default()).unwrap();
        let user = User::at(&platform).unwrap();
        let shell = Repository::new(&platform, &user, "shop");
        let discoverd = Node::of(platform.cluster.host(0)).discoverd();

        // The router goes last, because these requests pass through it.
        for app in ["gitreceive", "status", "blobstore"] {
            platform.api(Method::DELETE, &format!("/apps/{app}?force=true"), None).unwrap();
            let deleted = wait_until(CHANGE_TIMEOUT, "the app is deleted", || {
                let status = platform.api(Method::GET, &format!("/apps/{app}"), None).unwrap().status;
                if status == StatusCode::NOT_FOUND { Ok(()) } else { Err(app) }
            });
            deleted.unwrap();
        }
        platform.api(Method::DELETE, "/apps/router?force=true", None).unwrap();
        let stopped = wait_until(CHANGE_TIMEOUT, "the router is gone", || {
            if block_on(discoverd.instances("router-api")).unwrap().is_empty() {
                Ok(())
            } else {
                Err("it is registered")
            }
        });
        stopped.unwrap();

        let fix = format!("flynn-host fix --min-hosts 1 --images {}", platform.images.display());
        assert_contains(&shell.run(&format!("{fix} --dry-run")), &["would restore router"]);
        assert_contains(
            &shell.refused("flynn-host fix --min-hosts 1 --images /none"),
            &["the image gitreceive is missing"],
        );
        assert_contains(&shell.run(&fix), &["deploying router", "cluster fix complete"]);

        platform.wait_until_healthy(CHANGE_TIMEOUT).unwrap();
        shell.commit("index.html", "shop");
        shell.run("flynn create shop; git push flynn main");
        platform.wait_for_response("shop", "shop", CHANGE_TIMEOUT).unwrap();
        assert_eq!(shell.run(&fix), "cluster fix complete\n");
        platform.cluster.down().unwrap();
    }
}
