//! A connection to the pool outlasts its server, but neither its password nor its pooler's registration.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdout, Stdio};

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, User, block_on};
use flynn_types::engine::DATABASES;
use flynn_types::host::metadata;

use super::{IMAGES, cluster};
use crate::users_push_code::{Repository, assert_contains};

const POOL_SERVICE: &str = "flynn-postgres-17-pool";

/// An open `psql`, which exits when its connection breaks.
struct Session {
    psql: Child,
    output: BufReader<ChildStdout>,
}

impl Session {
    /// Connects to the pool of `owner`'s database, under the name that its jobs get.
    ///
    /// The job belongs to the app `other`, because a rotation waits for the jobs of the database's own app.
    fn open(platform: &Platform, user: &User<'_>, owner: &str) -> Self {
        let line = format!(
            r#"url=$(flynn -a {owner} env get DATABASE_CONNECTION_POOL_URL | sed 's/leader.flynn-postgres-17/{POOL_SERVICE}/')
            flynn -a other pg psql -- "$url?sslmode=verify-full&sslrootcert=/etc/database-ca.crt" -qAt"#
        );
        let mut shell = user.shell_with_timeout(&platform.cluster.dir(), &line, "10m").unwrap();
        let mut psql = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();

        let mut session = Self { output: BufReader::new(psql.stdout.take().unwrap()), psql };
        assert_eq!(session.ask("SELECT 'open'"), "open");
        session
    }

    /// Returns the first line of the result, or of the error.
    fn ask(&mut self, query: &str) -> String {
        writeln!(self.psql.stdin.as_ref().unwrap(), "{query};").unwrap();
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        line.trim().to_owned()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.psql.wait(); // closes the input first
    }
}

/// Waits until the ids of the poolers' jobs satisfy `check`, and returns them.
pub(super) fn wait_for_poolers(
    platform: &Platform,
    what: &str,
    check: impl Fn(&BTreeSet<String>) -> bool,
) -> BTreeSet<String> {
    let found = wait_until(CHANGE_TIMEOUT, what, || {
        let mut poolers = BTreeSet::new();
        for host in platform.cluster.hosts() {
            let mut jobs = block_on(Node::of(host).api().jobs(true))?;
            jobs.retain(|_, active| active.job.meta(metadata::APP_NAME) == DATABASES);
            poolers.extend(jobs.into_keys());
        }
        anyhow::ensure!(check(&poolers), "{poolers:?}");
        Ok(poolers)
    });
    found.unwrap()
}

#[test]
fn a_client_of_the_pool_outlasts_a_restart_of_its_single_server_but_not_a_rotation() {
    let platform = cluster(ClusterOptions::with_empty_disk(), IMAGES, None);
    let user = User::at(&platform).unwrap();
    let shell = Repository::new(&platform, &user, "shop");
    shell.run("for app in shop other; do flynn create -r $app $app; flynn -a $app resource add postgres; done");
    let [mut shop, mut other] = ["shop", "other"].map(|owner| Session::open(&platform, &user, owner));
    assert_eq!(shop.ask("CREATE TABLE orders AS SELECT 0 AS id; TABLE orders"), "0");
    assert_ne!(shop.ask("SHOW shared_buffers"), "32MB", "the buffers do not follow the instance's memory");

    // The other app's transaction never ends, and must not keep the server from restarting.
    assert_eq!(other.ask("BEGIN; SELECT 1"), "1");
    let mut orders = 1;
    std::thread::scope(|scope| {
        let restart = scope.spawn(|| shell.run("flynn -a flynn-postgres-17 env set NOTE=new"));
        while !restart.is_finished() {
            // The statement is slow, so that a transaction is open when the pause begins.
            assert_eq!(shop.ask("INSERT INTO orders SELECT 1 FROM pg_sleep(0.1) RETURNING id"), "1");
            orders += 1;
        }
    });
    assert_eq!(shop.ask("SELECT count(*) FROM orders"), orders.to_string());
    assert_contains(&other.ask("SELECT 1"), &["FATAL"]);

    // The login with the new password gives the pooler a way into the server, which the old client must not use.
    other = Session::open(&platform, &user, "other");
    shell.run("flynn -a shop resource rotate --immediate -y postgres");
    drop(Session::open(&platform, &user, "shop"));
    assert_contains(&shop.ask("SELECT count(*) FROM orders"), &["FATAL"]);
    assert_eq!(other.ask("SELECT 1"), "1");

    a_pooler_that_has_lost_its_registration_is_replaced(&platform);
    assert_ne!(other.ask("SELECT 1"), "1");
    drop([shop, other, Session::open(&platform, &user, "shop")]);

    shell.run("flynn -a shop resource add postgres --dedicated");
    wait_for_poolers(&platform, "a dedicated instance has its own pooler", |jobs| jobs.len() == 2);
    shell.run("flynn -a shop delete -y");
    wait_for_poolers(&platform, "that pooler ends when its instance stops", |jobs| jobs.len() == 1);
    platform.cluster.down().unwrap();
}

fn a_pooler_that_has_lost_its_registration_is_replaced(platform: &Platform) {
    let before = wait_for_poolers(platform, "the host has one pooler", |jobs| jobs.len() == 1);
    let discovery = Node::of(platform.cluster.host(0)).discoverd();
    let registered = block_on(discovery.instances(POOL_SERVICE)).unwrap();

    block_on(discovery.remove_instance(POOL_SERVICE, &registered[0].id)).unwrap();

    wait_for_poolers(platform, "another pooler starts", |jobs| jobs.len() == 1 && *jobs != before);
    block_on(discovery.wait_for_instances(POOL_SERVICE, 1, CHANGE_TIMEOUT)).unwrap();
}
