//! This release opens the state that earlier releases stored. `test/released` has a directory for each release; its
//! README.md lists the expected contents.

mod whole_platform;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use flynn_harness::{Cluster, ClusterOptions, wait_until};
use flynn_scenarios::{
    CHANGE_TIMEOUT, Node, Platform, SETTLE_TIMEOUT, User, block_on, subnets, wait_until_formed, wait_until_networked,
};
use flynn_types::host::{ActiveJob, JobStatus, metadata};
use flynn_types::id::JobId;

/// Timeout until a database that lost its power takes queries.
const DATABASE_RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The releases whose exports need no images of database engines.
pub(crate) const RELEASES: [&str; 2] = ["c1e8124", "e66fa25"];

pub(crate) fn samples_of(release: &str) -> PathBuf {
    flynn_test_support::checkout::path("test/released").join(release)
}

/// One host, down, with the disk that the release left.
fn host_with_state_of(release: &str, options: ClusterOptions) -> Cluster {
    let cluster = Cluster::up(ClusterOptions { start_daemons: false, ..options }).unwrap();
    let archive = samples_of(release).join("host1-state.tar.xz").display().to_string();
    let folder = cluster.host(0).dir().display().to_string();
    cluster.host(0).output(["tar", "-xJf", &archive, "-C", &folder]).unwrap();
    cluster
}

/// Returns the number of rows in the table `orders` of `shop`.
fn orders_of(release: &str) -> &'static str {
    if RELEASES.contains(&release) { "1000" } else { "1001" }
}

/// The jobs of a process type that ran when the power failed; the host notes that they are lost.
fn interrupted<'a>(jobs: &'a BTreeMap<String, ActiveJob>, app: &str, kind: &str) -> Vec<&'a ActiveJob> {
    let was_interrupted = |job: &&ActiveJob| {
        let job_of = (job.job.meta(metadata::APP_NAME), job.job.meta(metadata::TYPE));
        job_of == (app, kind) && job.status == JobStatus::Failed && job.started_at.is_set()
    };
    jobs.values().filter(was_interrupted).collect()
}

#[test]
fn a_host_finds_what_c1e8124_left_on_its_disk() {
    let cluster = host_with_state_of("c1e8124", ClusterOptions::default());
    let jobs = start_and_check(&cluster, "100.100.19.0-24");
    database_continues(Node::of(cluster.host(0)), &jobs);
}

#[test]
fn a_host_finds_what_e66fa25_left_on_its_disk() {
    let cluster = host_with_state_of("e66fa25", ClusterOptions::default());
    let jobs = start_and_check(&cluster, "10.213.54.0-24");
    let node = Node::of(cluster.host(0));
    database_continues(node, &jobs);

    // The controller decrypts the environment only with the key of the host's stored secret.
    let controller = run_again(node, interrupted(&jobs, "controller", "web")[0], "flynn-system");
    let release = fetch(node, &controller, "AUTH_KEY", "/apps/shop/release");
    assert!(release.contains(r#""COLOUR":"red""#), "{release}");

    let blobstore = run_again(node, interrupted(&jobs, "blobstore", "web")[0], "flynn-system");
    let shop = interrupted(&jobs, "shop", "web")[0].job.meta(metadata::APP);
    let repository = fetch(node, &blobstore, "BLOBSTORE_KEY", &format!("/repos/{shop}/manifest.json"));
    assert!(repository.contains("refs/heads/"), "{repository}");
}

/// Waits until a component answers a request that has the key of its environment.
fn fetch(node: Node<'_>, component: &ActiveJob, key_variable: &str, path: &str) -> String {
    let user = format!(":{}", component.job.config.env[key_variable]);
    let url = format!("http://{}{path}", component.internal_ip);
    wait_until(CHANGE_TIMEOUT, &url, || node.host.output(["curl", "-sSf", "-m", "10", "-u", &user, &url])).unwrap()
}

/// Starts a job of the release with today's image, because the samples have no layers.
fn run_again(node: Node<'_>, old: &ActiveJob, image: &str) -> ActiveJob {
    let id = JobId::new(&node.host.id().parse().unwrap(), uuid::Uuid::new_v4());
    let mut job = old.again(&id);
    job.mountspecs = Platform::image(image).unwrap().mountspecs();
    node.add(&job).unwrap();
    node.wait_for_status(&job.id, JobStatus::Running, SETTLE_TIMEOUT).unwrap()
}

/// Starts the daemon, and checks what the samples of all releases have. Returns the recorded jobs.
fn start_and_check(cluster: &Cluster, subnet: &str) -> BTreeMap<String, ActiveJob> {
    let node = Node::of(cluster.host(0));
    node.host.start_daemon().unwrap();
    wait_until_networked(cluster, SETTLE_TIMEOUT).unwrap();
    wait_until_formed(cluster, 1, SETTLE_TIMEOUT).unwrap();

    let jobs = block_on(node.api().jobs(false)).unwrap();
    assert_eq!(interrupted(&jobs, "shop", "web").len(), 2, "{jobs:?}");
    let boxes = interrupted(&jobs, "box", "worker");
    assert_eq!(boxes.len(), 1, "{jobs:?}");

    let volume = &boxes[0].job.config.volumes[0].volume;
    let file = format!("{}/state/volumes/dir/data/{volume}/tree/file", node.host.dir().display());
    assert_eq!(node.host.output(["cat", &file]).unwrap().trim(), "kept");
    let volumes: BTreeSet<_> = block_on(node.api().volumes()).unwrap().into_iter().map(|volume| volume.id).collect();
    assert!(volumes.contains(volume), "{volumes:?}");

    assert_eq!(subnets(node).unwrap().into_values().collect::<Vec<_>>(), [subnet]);
    let services = block_on(node.discoverd().services()).unwrap();
    for service in ["postgres", "controller", "shop-web", "cluster-monitor"] {
        assert!(services.iter().any(|name| name == service), "{service} is not among {services:?}");
    }
    jobs
}

/// The platform's PostgreSQL, as a job of today's image on the volume of the release.
struct PlatformDatabase<'a> {
    node: Node<'a>,
    job: ActiveJob,
}

impl<'a> PlatformDatabase<'a> {
    /// Waits until the server takes writes.
    fn start(node: Node<'a>, jobs: &BTreeMap<String, ActiveJob>) -> Self {
        let job = run_again(node, interrupted(jobs, "postgres", "postgres")[0], "postgres");
        let server = Self { node, job };
        wait_until(DATABASE_RECOVERY_TIMEOUT, "the database takes writes", || {
            server.query("postgres", "CREATE TEMPORARY TABLE probe ()")
        })
        .unwrap();
        server
    }

    fn query(&self, database: &str, statement: &str) -> Result<String, String> {
        let password = &self.job.job.config.env["PGPASSWORD"];
        let address = format!("host={} user=flynn password={password} dbname={database}", self.job.internal_ip);
        self.node.host.output(["psql", "-XAtc", statement, &address]).map_err(|err| format!("{err:#}"))
    }
}

/// The database's volume serves again: a job of today's image on it has the rows that were acknowledged.
fn database_continues(node: Node<'_>, jobs: &BTreeMap<String, ActiveJob>) {
    let server = PlatformDatabase::start(node, jobs);
    let databases = server.query("postgres", "SELECT datname FROM pg_database WHERE NOT datistemplate").unwrap();
    let has_orders = "SELECT to_regclass('orders') IS NOT NULL";
    let shop = databases.lines().find(|name| server.query(name, has_orders).unwrap().trim() == "t");

    let shop = shop.expect("a database has the table orders");
    assert_eq!(server.query(shop, "SELECT count(*) FROM orders").unwrap().trim(), "1000");
}

/// An app that a release exported, its database's dump, and that client's configuration.
pub(crate) fn what_a_release_exported_is_imported(platform: &Platform, user: &User<'_>, release: &str) {
    let app = format!("exported-{release}");
    let run = |line: &str| {
        let output = user.shell(&samples_of(release), line).unwrap().env("APP", &app).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{line}: {printed}");
        printed
    };
    let count = "flynn -a $APP pg psql -- -Atc 'SELECT count(*) FROM orders'";
    run("flynn import --quiet --name $APP --file shop.tar");
    platform.wait_for_response(&app, &format!("written by {release}"), CHANGE_TIMEOUT).unwrap();
    assert_eq!(run(count).trim(), orders_of(release));
    assert_eq!(run("flynn -a $APP env get COLOUR").trim(), "red");
    run("flynn -a $APP pg psql -- -qc 'DROP TABLE orders'");
    run("flynn -a $APP pg restore --quiet --file shop.pgdump");
    assert_eq!(run(count).trim(), orders_of(release));
    assert!(run("FLYNNRC=flynnrc flynn cluster").contains("controller.demo.localhost"));
}
