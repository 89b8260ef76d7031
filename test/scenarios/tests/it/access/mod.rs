//! Access can be taken back, and one team cannot touch another.

mod leaving;
mod model;
mod sequences;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, User, block_on};
use flynn_types::controller::App;
use flynn_types::host::{ActiveJob, JobStatus, metadata};
use http::Method;
use serde_json::json;

use crate::databases::cluster;
use crate::users_push_code::Repository;

/// Creates an app that runs `app.py`, with a database of PostgreSQL that has the table `orders`.
fn start_app(platform: &Platform, operator: &Repository<'_>, team: &str, name: &str) -> App {
    let app = platform.call(Method::POST, &format!("/apps?team={team}"), json!({"name": name})).unwrap();
    let app: App = serde_json::from_value(app).unwrap();

    let mut web = Platform::web(&app, "");
    web["args"] = json!(["python3", "-c", include_str!("app.py")]);
    // The page itself logs in at every database. On a busy machine that outlasts a check, which takes the only job out of service.
    web["ports"][0]["service"]["check"]["path"] = json!("/health");
    let release = platform.release_of(&app, &Platform::app_image("test-database-app").unwrap(), web).unwrap();
    platform.set_release(&app, &release).unwrap();

    operator.run(&format!(
        "export FLYNN_APP={name}; flynn deployment min-uptime 0; flynn env set SECRET=secret-of-{}; flynn resource add postgres
        flynn pg psql -- -c 'CREATE TABLE orders AS SELECT 7 AS id'; flynn scale web=1",
        app.id
    ));
    app
}

/// Returns the address of the app's only job.
fn job_address(platform: &Platform, app_id: &str) -> anyhow::Result<String> {
    let jobs = block_on(Node::of(platform.cluster.host(0)).api().jobs(true))?;
    let is_web = |job: &&ActiveJob| (job.job.meta(metadata::APP), job.job.meta(metadata::TYPE)) == (app_id, "web");
    let job =
        jobs.values().filter(is_web).find(|job| job.status == JobStatus::Running).context("the app has no job")?;
    Ok(format!("{}:8080", job.internal_ip))
}

/// Sends a request of `app.py` with these addresses to the app's job, and returns the addresses that work there.
fn ask_job(platform: &Platform, app_id: &str, path: &str, urls: &BTreeSet<String>) -> BTreeSet<String> {
    let query: Vec<_> = urls.iter().map(|url| url.replace('%', "%25").replace('&', "%26")).collect();
    let answer = wait_until(CHANGE_TIMEOUT, "the job answers", || {
        let url = format!("http://{}{path}?{}", job_address(platform, app_id)?, query.join("&"));
        platform.cluster.host(0).output(["curl", "-sSfm", "60", "--globoff", &url])
    });
    serde_json::from_str(&answer.unwrap()).unwrap()
}

/// Both parts share a cluster, because starting it and its databases takes as long as either part.
#[test]
fn a_developer_leaves_under_load_and_two_teams_stay_apart() {
    let mut platform = cluster(ClusterOptions::default(), &["postgres-17", "valkey", "mariadb"], None);
    // Each request logs in at four databases. Without this rest, the logins would leave little of the processor to the rotations.
    platform.client_delay = Duration::from_secs(1);
    let user = User::at(&platform).unwrap();

    let operator = Repository::new(&platform, &user, "operator");
    leaving::a_developer_leaves(&platform, &operator, &["mysql", "redis"]);
    sequences::run(&platform, &operator, sequences::ROUND.len());
}

mod slow {
    use super::*;
    use crate::databases::wait_for_output;
    use crate::everyday_commands_lose_nothing::STEPS_VAR;

    #[test]
    fn a_developer_of_an_app_with_mongodb_leaves_and_a_release_command_hangs() {
        let platform = cluster(ClusterOptions::default(), &["postgres-17", "mongodb"], None);
        let user = User::at(&platform).unwrap();

        leaving::a_developer_leaves(&platform, &Repository::new(&platform, &user, "operator"), &["mongodb"]);
        a_release_command_ends_at_the_time_limit(&Repository::new(&platform, &user, "hanging"));
    }

    /// Earlier releases put the databases of apps there, and a restore keeps their addresses.
    #[test]
    fn a_developer_of_an_app_in_the_platforms_server_leaves() {
        let platform = Platform::up(ClusterOptions::default()).unwrap();
        let user = User::at(&platform).unwrap();
        let operator = Repository::new(&platform, &user, "operator");

        leaving::a_developer_leaves(&platform, &operator, &[]);

        operator
            .run("flynn cluster restore -q -y --file before.tar --app shop; flynn -a shop resource rotate postgres");
        let url = operator.run("flynn -a shop env get DATABASE_URL");
        operator.run("flynn cluster restore -q -y --file before.tar --app shop");
        assert_eq!(operator.run("flynn -a shop env get DATABASE_URL"), url);
        assert_eq!(crate::databases::psql(&operator, "shop", "TABLE orders"), "7");
    }

    #[test]
    fn a_sleeping_app_wakes_with_a_password_that_works_after_its_rotation_was_cancelled() {
        let platform = cluster(ClusterOptions::default(), &["postgres-17"], None);
        let user = User::at(&platform).unwrap();
        let operator = Repository::new(&platform, &user, "operator");
        start_app(&platform, &operator, "default", "shop");
        // With this variable, the page logs in at the database.
        operator.run("flynn -a shop env set ORDERS=yes");

        // The rotation waits for this job after it has deployed the app with the interim user.
        operator.run("flynn -a shop sleep after 1s; flynn -a shop run --detached sleep 600");
        wait_for_output(&operator, "flynn -a shop ps -t run 2>/dev/null | grep -c ' up '", "1");
        let earlier = platform.call(Method::GET, "/apps/shop/release", json!(null)).unwrap();
        operator.run("flynn -a shop resource rotate -y postgres >../rotation 2>&1 </dev/null &");
        let is_deployed = || {
            let deployments = platform.call(Method::GET, "/apps/shop/deployments", json!(null)).unwrap();
            let newest = &deployments[0];
            let is_complete = newest["old_release"] == earlier["id"] && newest["status"] == "complete";
            is_complete.then_some(()).ok_or(deployments)
        };
        wait_until(CHANGE_TIMEOUT, "the app has the interim user", is_deployed).unwrap();
        wait_for_output(&operator, "flynn -a shop ps -q -t web 2>/dev/null", "");

        operator.run("flynn -a shop operation cancel");

        // These requests keep the woken job awake, so a job with the interim user would never be replaced.
        platform.wait_for_response("shop", r#""orders""#, CHANGE_TIMEOUT).unwrap();
    }

    fn a_release_command_ends_at_the_time_limit(shell: &Repository<'_>) {
        shell.commit("index.html", "hanging");
        shell.commit("Procfile", "release: while :; do echo migrating; sleep 1; done\n");
        shell.run("flynn team create slow; flynn team quota slow build-minutes=1; flynn create --team slow hanging");

        crate::users_push_code::assert_contains(&shell.refused("git push flynn main"), &["time limit of 1 min"]);
        wait_for_output(shell, "flynn ps -q", "");
    }

    #[test]
    fn two_teams_stay_apart_in_a_long_sequence() {
        let steps = std::env::var(STEPS_VAR).map_or(6 * sequences::ROUND.len(), |text| text.parse().unwrap());
        let platform = cluster(ClusterOptions::default(), &["postgres-17"], None);
        let user = User::at(&platform).unwrap();

        sequences::run(&platform, &Repository::new(&platform, &user, "operator"), steps);
    }
}
