//! The blob store keeps files on volumes of the hosts: through deployments, power cuts and the loss of the whole
//! cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, User, block_on};

use crate::users_push_code::{Repository, assert_contains};

const PAGE: &str = include_str!("../../../../docs/operations/upgrading.md");
/// Much shorter than the start of a job, so that no state of a deployment goes unseen.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

fn three_hosts() -> Platform {
    let platform = Platform::up(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
    platform.wait_until_converged(CHANGE_TIMEOUT).unwrap();
    platform
}

fn push(platform: &Platform, site: &Repository<'_>, content: &str) {
    site.commit("index.html", &format!("{content}\n"));
    assert_contains(&site.run("git push flynn main"), &["Application deployed"]);
    platform.wait_for_response("site", content, CHANGE_TIMEOUT).unwrap();
}

/// Runs a query in the blob store's database and returns the distinct rows.
fn query(site: &Repository<'_>, sql: &str) -> BTreeSet<String> {
    site.run(&format!("flynn -a blobstore pg psql -- -Atc '{sql}'")).lines().map(str::to_owned).collect()
}

fn assert_all_files_in(site: &Repository<'_>, backend: &str) {
    assert_eq!(query(site, "SELECT backend FROM files WHERE deleted_at IS NULL"), [backend.to_owned()].into());
}

/// Returns the smallest number of blob stores that were registered while `work` ran.
fn fewest_instances(platform: &Platform, work: impl FnOnce() + Send) -> usize {
    let node = Node::of(platform.cluster.host(0));
    std::thread::scope(|scope| {
        let working = scope.spawn(work);
        let mut fewest = usize::MAX;
        while !working.is_finished() {
            fewest = fewest.min(block_on(node.discoverd().instances("blobstore")).unwrap().len());
            std::thread::sleep(SAMPLE_INTERVAL);
        }
        fewest
    })
}

#[test]
fn a_file_outlives_the_host_that_took_it() {
    let platform = three_hosts();
    let lost = platform.host_of(&platform.database().unwrap().primary.unwrap());
    platform.blobstore_request_on(lost, &["--request", "PUT", "--data-binary", "acknowledged"], "/new").unwrap();
    platform.cluster.host(lost).kill().unwrap();
    for other in (0..3).filter(|host| *host != lost) {
        platform.use_router_of(other);
        wait_until(CHANGE_TIMEOUT, "the file is served", || {
            let served = platform.blobstore_request_on(other, &[], "/new").map_err(|err| format!("{err:#}"))?;
            if served == "acknowledged" { Ok(()) } else { Err(served) }
        })
        .unwrap();
    }
    platform.cluster.down().unwrap();
}

mod slow {
    use super::*;

    #[test]
    fn users_push_while_an_operator_deploys_the_blob_store_with_good_and_bad_settings() {
        let platform = three_hosts();
        let user = User::at(&platform).unwrap();
        let site = Repository::new(&platform, &user, "site");
        site.run("flynn create site");
        push(&platform, &site, "before");
        let volumes = query(&site, "SELECT volume_id FROM volumes");
        assert_eq!(volumes.len(), 3);

        for (setting, is_good) in [("COLOUR=red", true), ("BACKEND=tape", false), ("COLOUR=blue", true)] {
            let fewest = fewest_instances(&platform, || {
                std::thread::scope(|scope| {
                    scope.spawn(|| push(&platform, &site, setting));
                    let (succeeded, output) = site.attempt(&format!("flynn -a blobstore env set {setting}"));
                    assert_eq!(succeeded, is_good, "{output}");
                    assert!(is_good || output.contains(r#"unknown backend "tape""#), "{output}");
                });
                platform.wait_until_converged(CHANGE_TIMEOUT).unwrap();
            });
            assert_eq!(fewest, 2, "{setting}: one host at a time");
        }
        assert_eq!(query(&site, "SELECT volume_id FROM volumes"), volumes, "no host has an empty volume");
        assert_eq!(
            site.run("git clone -q $(git remote get-url flynn) ../copy; git -C ../copy show HEAD~3:index.html"),
            "before\n"
        );
        platform.cluster.down().unwrap();
    }

    /// Clients of every release make the backup by `pg_dumpall --clean --if-exists` in a job, and know nothing of volumes.
    #[test]
    fn an_operator_restores_a_backup_on_new_hosts_and_users_push_again() {
        let dir = tempfile::tempdir().unwrap();
        let [backup, identity] = ["cluster.tar", "key.txt"].map(|name| dir.path().join(name));
        let key = age::pq::Identity::generate();
        std::fs::write(&identity, age::secrecy::ExposeSecret::expose_secret(&key.to_string())).unwrap();
        let old = three_hosts();
        let user = User::at(&old).unwrap();
        let site = Repository::new(&old, &user, "site");
        site.run("flynn create site");
        push(&old, &site, "before");
        assert_all_files_in(&site, "volumes");
        site.run(&format!("flynn cluster backup -q --file ../cluster.tar --recipient {}", key.to_public()));
        std::fs::copy(old.cluster.dir().join("cluster.tar"), &backup).unwrap();
        old.cluster.down().unwrap();

        let platform = Platform::hosts(ClusterOptions::default()).unwrap();
        let mut restore = platform.bootstrap_command().unwrap();
        let refused = restore.arg("--from-backup").arg(&backup).output().unwrap();
        assert_contains(&String::from_utf8_lossy(&refused.stderr), &["is encrypted", "--identity"]);
        let restored = restore.arg("--identity").arg(&identity).output().unwrap();
        assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
        platform.wait_for_response("site", "before", CHANGE_TIMEOUT).unwrap();
        let user = User::at(&platform).unwrap();
        let site = Repository::new(&platform, &user, "site");
        assert_contains(&site.run("flynn -a site remote add -y; git pull -q flynn main; cat index.html"), &["before"]);
        push(&platform, &site, "after");
        platform.cluster.down().unwrap();
    }

    #[test]
    fn an_operator_moves_the_files_of_an_older_cluster_from_the_database_to_volumes() {
        let platform = Platform::up(ClusterOptions::default()).unwrap();
        let user = User::at(&platform).unwrap();
        let site = Repository::new(&platform, &user, "site");
        let older = r#"{"env": {"BACKEND": ""}, "processes": {"web": {"omni": false, "volumes": []}}}"#;
        site.run(&format!("echo '{older}' >../older.json; flynn -a blobstore release update ../older.json"));
        site.run("flynn -a blobstore scale web=2; flynn create site");
        push(&platform, &site, "before");
        assert_all_files_in(&site, "postgres");

        let steps = flynn_documents::blocks(PAGE).into_iter().find(|block| block.text.contains("release update"));
        site.run(&format!("cd ..\n{}", steps.expect("the page has the steps").text));
        assert_all_files_in(&site, "volumes");
        push(&platform, &site, "after");
        assert_eq!(
            site.run("git clone -q $(git remote get-url flynn) ../copy; git -C ../copy show HEAD~:index.html"),
            "before\n"
        );
        platform.cluster.down().unwrap();
    }
}
