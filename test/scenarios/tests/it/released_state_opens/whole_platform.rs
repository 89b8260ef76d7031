//! The whole platform runs again on the disk of 4c84dd0, the first release with database instances and a backup bucket.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, DatabaseApp, Node, Platform, User, busybox, forward_port};
use flynn_test_buckets::Bucket;
use flynn_types::host::ActiveJob;
use flynn_types::image::Artifact;
use serde_json::json;

use super::{
    PlatformDatabase, host_with_state_of, interrupted, run_again, samples_of, start_and_check,
    what_a_release_exported_is_imported,
};
use crate::databases::{psql, wait_for_output};
use crate::users_push_code::{Repository, assert_contains};

const RELEASE: &str = "4c84dd0";
const BACKUP_ID: &str = "2026-12-29_050941-4e8167";
/// A second of the archived logs that is later than the backup and than row 1001.
const ARCHIVED_TIME: &str = "2026-12-29T05:11:13Z";

/// Undoes the time since the sample was written. Otherwise the controller would purge the deleted app and the archived logs
/// after a week, and would start the backup and the scheduled job that it has missed. The logs stay because their newest
/// piece gets today's time, as it does while a server is idle.
const RENEW_DEADLINES: &str = "
    UPDATE deleted_objects SET purge_at = now() + '7 days';
    UPDATE archived_logs SET at = greatest(at, now())
        WHERE (series, at) IN (SELECT series, max(at) FROM archived_logs WHERE NOT is_base GROUP BY series);
    UPDATE backup_settings SET scheduled_after = now() + '1 day';
    UPDATE schedules SET next_at = now() + '1 day';";

#[test]
fn the_platform_continues_with_what_4c84dd0_left_on_its_disk_and_in_its_bucket() {
    // On a disk that is nearly full, the controller would purge the deleted app.
    let cluster = host_with_state_of(RELEASE, ClusterOptions::with_empty_disk());
    let platform = Platform::on(cluster).unwrap().with_engines(DatabaseApp::IMAGES).unwrap();
    let bucket = serve_bucket(&platform);
    let jobs = start_and_check(&platform.cluster, "10.213.14.0-24");
    start_platform(&platform, &jobs, bucket);

    // The sample's configuration pins the cluster's certificate, so the end of that certificate does not matter.
    let user = wait_until(CHANGE_TIMEOUT, "the client connects", || User::at(&platform)).unwrap();
    let shell = Repository::new(&platform, &user, "shell");
    shell.run(&format!("ln -s {} samples; cp samples/flynnrc ~/.flynnrc", samples_of(RELEASE).display()));

    wait_for_data(&shell, "shop");
    assert_shop_and_box_are_complete(&platform, &shell);
    a_further_bootstrap_deploys_nothing(&platform, &shell);

    shell.run("flynn undelete gone");
    wait_for_output(&shell, "flynn -a gone pg psql -- -Atc 'TABLE notes'", "5");

    what_a_release_exported_is_imported(&platform, &user, RELEASE);
    wait_for_data(&shell, &format!("exported-{RELEASE}"));

    the_bucket_restores_its_backup_and_a_later_time(&shell);
    the_backup_file_replaces_what_was_lost(&platform, &shell);
    platform.cluster.down().unwrap();
}

/// Puts the sample's objects into a bucket, and returns the address at which the cluster reaches it.
fn serve_bucket(platform: &Platform) -> SocketAddr {
    let bucket = Bucket::from_archive("bars", &samples_of(RELEASE).join("bucket.tar"));
    forward_port(&platform.cluster.host(0), 0, bucket.port())
}

/// Starts the database, a controller and a scheduler. The scheduler then starts all other jobs.
fn start_platform(platform: &Platform, jobs: &BTreeMap<String, ActiveJob>, bucket: SocketAddr) {
    let node = Node::of(platform.cluster.host(0));
    let controller = interrupted(jobs, "controller", "web")[0];
    let server = PlatformDatabase::start(node, jobs);

    // No controller has migrated the schema yet, so these statements stay valid.
    let mut statements = vec![RENEW_DEADLINES.to_owned(), move_bucket(bucket), replace_image(busybox())];
    for image in images_in(&platform.images) {
        statements.push(replace_image(&image));
    }
    server.query(&controller.job.config.env["PGDATABASE"], &statements.concat()).unwrap();

    run_again(node, controller, "flynn-system");
    run_again(node, interrupted(jobs, "controller", "scheduler")[0], "flynn-system");
    platform.wait_for_response("shop", &format!("written by {RELEASE}"), CHANGE_TIMEOUT).unwrap();
}

fn images_in(folder: &Path) -> Vec<Artifact> {
    let mut images = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "json") {
            images.push(serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap());
        }
    }
    images
}

/// Returns the statement that gives the release's image of the same name today's layers, because the sample has none.
fn replace_image(image: &Artifact) -> String {
    let manifest = json!(image.manifest);
    let layer_urls = &image.layer_url_template;
    let name = &image.meta["flynn.component"];
    format!(
        "UPDATE artifacts SET manifest = $${manifest}$$, layer_url_template = '{layer_urls}'
         WHERE meta->>'flynn.component' = '{name}';"
    )
}

/// Returns the statements that replace the endpoint of the sample's bucket.
fn move_bucket(address: SocketAddr) -> String {
    let endpoint = json!(format!("http://{address}"));
    format!(
        "UPDATE backup_settings SET settings = jsonb_set(settings, '{{destination,env,S3_ENDPOINT}}', '{endpoint}');
         UPDATE stored_backups SET place = jsonb_set(place, '{{bucket,env,S3_ENDPOINT}}', '{endpoint}');"
    )
}

/// Waits until each of the app's three databases has the data of the sample.
fn wait_for_data(shell: &Repository<'_>, app: &str) {
    wait_for_output(shell, &format!("flynn -a {app} pg psql -- -Atc 'SELECT count(*) FROM orders'"), "1001");
    wait_for_output(shell, &format!("flynn -a {app} mysql console -- -Ne 'SELECT * FROM stock'"), "7");
    wait_for_output(shell, &format!("flynn -a {app} redis redis-cli GET basket"), "cod");
}

fn assert_shop_and_box_are_complete(platform: &Platform, shell: &Repository<'_>) {
    let shop = shell.run("for list in env meta route cron access; do flynn -a shop $list; done");
    assert_contains(&shop, &["COLOUR=red", r#"NOTE=with spaces, "quotes" and ü"#, "ann", "www.shop.test", "3000"]);
    assert_contains(&shop, &["Happy new year", "belongs to the team web"]);
    assert_contains(&shell.run("flynn cluster network"), &["shop", "10.1.0.0/16"]);
    assert_contains(&shell.run(&format!("cat {}", files_of_box(platform))), &["kept"]);

    // The token ends in 2099.
    shell.run("FLYNN_TOKEN=$(cat samples/token.txt) flynn -a shop ps");
    shell.refused("FLYNN_TOKEN=$(cat samples/token.txt) flynn -a box ps");
}

/// Returns a pattern for `file` in the volume of `box` and in its restored copies.
fn files_of_box(platform: &Platform) -> String {
    format!("{}/state/volumes/dir/data/*/tree/file", platform.cluster.host(0).dir().display())
}

fn a_further_bootstrap_deploys_nothing(platform: &Platform, shell: &Repository<'_>) {
    let releases = "SELECT name, release_id FROM apps ORDER BY app_id";
    let before = psql(shell, "controller", releases);

    std::fs::copy(samples_of(RELEASE).join("bootstrap.json"), platform.cluster.dir().join("bootstrap.json")).unwrap();
    platform.bootstrap().unwrap();
    assert_eq!(psql(shell, "controller", releases), before);
}

fn the_bucket_restores_its_backup_and_a_later_time(shell: &Repository<'_>) {
    assert_contains(&shell.run("flynn backup"), &[BACKUP_ID, "good"]);

    let count = "-- -Atc 'SELECT count(*) FROM orders'";
    shell.run(&format!("flynn -a shop resource restore postgres --backup {BACKUP_ID} --as SAVED"));
    assert_eq!(shell.run(&format!("flynn -a shop pg psql --resource SAVED {count}")), "1000\n");
    shell.run(&format!("flynn -a shop resource restore postgres --at {ARCHIVED_TIME} --as LATER"));
    assert_eq!(shell.run(&format!("flynn -a shop pg psql --resource LATER {count}")), "1001\n");

    // Today's server cannot continue the release's archive.
    wait_for_output(shell, "flynn -a shop resource info mysql | grep -c '^Gap: .*Z to .*Z: .*earlier release'", "1");
    assert_contains(&shell.run("flynn backup 2>&1"), &["the archived log of flynn-mariadb-11 has a gap"]);

    shell.run("flynn -a shop mysql console -- -e 'DELETE FROM stock'");
    shell.run(&format!("flynn -a shop resource restore mysql --at {ARCHIVED_TIME} --replace"));
    assert_eq!(shell.run("flynn -a shop mysql console -- -Ne 'SELECT * FROM stock'"), "7\n");
}

fn the_backup_file_replaces_what_was_lost(platform: &Platform, shell: &Repository<'_>) {
    shell.run(&format!(
        "export FLYNN_APP=shop; echo lost | tee {}
         flynn pg psql -- -c 'DROP TABLE orders'; flynn mysql console -- -e 'DROP TABLE stock'
         flynn redis redis-cli DEL basket; flynn token revoke ci; flynn access move default; flynn team delete web",
        files_of_box(platform)
    ));
    // A restore brings back a token that was lost, but never one that the cluster knows as revoked.
    psql(shell, "controller", "DELETE FROM removed_access");

    let output = shell.run("flynn cluster restore -q -y --file samples/cluster-backup.tar");
    assert_contains(&output, &["shop: replaced", "box: replaced"]);
    platform.wait_for_response("shop", &format!("written by {RELEASE}"), CHANGE_TIMEOUT).unwrap();
    wait_for_data(shell, "shop");

    // The team is back, but an app that is replaced stays in its present team.
    shell.run("flynn -a shop access move --force web");
    assert_shop_and_box_are_complete(platform, shell);
}
