//! A backup that is damaged, does not restore or finds no room is never called good, and the status says so.

use std::process::Command;
use std::sync::atomic::Ordering;

use flynn_harness::ClusterOptions;
use flynn_scenarios::{Platform, User};

use super::store::Store;
use super::{UNRESTORABLE, assert_files, assert_rows, manual, shop, write_numbers};
use crate::databases::{psql, wait_for_output};
use crate::problems_are_reported::start_receivers;
use crate::users_push_code::{Repository, assert_contains};

fn wait_for_mail(shell: &Repository<'_>, text: &str) {
    wait_for_output(shell, &format!("sleep 1; grep -m 1 -o '{text}' mails"), text);
}

fn a_full_disk_skips_the_backup_and_purges(platform: &Platform, shop: &Repository<'_>) {
    let state = platform.cluster.host(0).dir().join("state").display().to_string();
    shop.run(
        "for app in empty gone recent; do flynn create -r '' $app; done
        for app in gone recent; do flynn -a $app resource add postgres; done
        flynn -a empty delete -y; flynn -a gone delete -y",
    );
    psql(shop, "controller", "UPDATE deleted_objects SET deleted_at = deleted_at - interval '2 days'");
    shop.run(&format!("flynn -a recent delete -y; cd {state}; fallocate -l $(($(df -B1 --output=avail . | tail -1) - 300000000)) filler"));

    assert_contains(&shop.refused("flynn backup run"), &["is not good (skipped)", "a tenth of a disk"]);
    wait_for_mail(shop, "The last backup is not good");
    wait_for_mail(shop, "The deleted app gone was purged early");
    assert_contains(&shop.refused("flynn undelete gone"), &["is not among"]);
    // The older app has no data on the full disk, and the other one was deleted too recently.
    shop.run("flynn undelete empty; flynn undelete recent");
    shop.run(&format!("rm {state}/filler; flynn backup download -q --file local.tar"));
}

mod slow {
    use flynn_scenarios::{CHANGE_TIMEOUT, DatabaseApp};

    use super::*;

    /// Leaves an instance with only its primary, or only its sync. A stopped peer stays away for a minute.
    fn stop_all_peers_but_one(platform: &Platform, instance: &str, keeps_primary: bool) {
        let state = platform.instance(instance).unwrap();
        let second = if keeps_primary { &state.sync } else { &state.primary };
        for peer in state.asyncs.iter().chain(second) {
            let (ip, port) = peer.host_port().unwrap();
            let url = format!("http://{ip}:{}/stop", port + 1);
            platform.cluster.host(platform.host_of(peer)).output(["curl", "-fsS", "-X", "POST", &url]).unwrap();
        }
    }

    #[test]
    fn a_server_that_takes_no_writes_is_backed_up_and_its_copy_names_what_it_lacks() {
        let options = ClusterOptions { hosts: 3, disk_bytes: Some(8 << 30), ..ClusterOptions::default() };
        let platform = crate::databases::cluster(options, DatabaseApp::IMAGES, None);
        let user = User::at(&platform).unwrap();
        let shell = Repository::new(&platform, &user, "shell");
        shell.run("flynn create -r '' shop; flynn -a shop resource add postgres; flynn -a shop resource add mysql");
        shell.run(
            "flynn -a shop mysql console -- -e 'CREATE TABLE gone (a INT); CREATE VIEW stale AS SELECT a FROM gone;
                DROP TABLE gone'",
        );
        assert_eq!(shell.run("echo 'CREATE TABLE fish (a INT);' | flynn -a shop mysql restore -q"), "");
        shell.run("flynn create -r '' blog; flynn -a blog resource add postgres");
        shell.run("flynn -a blog resource add mysql");
        shell.run("flynn -a blog mysql console -- -e 'CREATE TABLE prices (a INT) WITH SYSTEM VERSIONING'");
        psql(&shell, "blog", "CREATE UNLOGGED TABLE sessions AS SELECT 1");
        for instance in ["flynn-postgres-17", "flynn-mariadb-11"] {
            flynn_harness::wait_until(CHANGE_TIMEOUT, instance, || platform.check_instance(instance)).unwrap();
        }

        stop_all_peers_but_one(&platform, "flynn-postgres-17", false);
        stop_all_peers_but_one(&platform, "flynn-mariadb-11", true);

        let omissions = ["the view `stale`, because", "the history of the table `prices`, because"];
        let output = shell.refused("flynn backup run");
        assert_contains(&output, &["of blog; its other copies are good", "the rows of unlogged tables"]);
        assert!(!output.contains("of shop, "), "{output}");
        assert_contains(&output, &omissions);
        assert_contains(&shell.run("flynn backup copies"), &omissions);

        let stored = shell.run("flynn -a blog backup copies 2>/dev/null | awk '$2 == \"stored\"' | wc -l");
        assert_eq!(stored, "2\n");
        platform.cluster.down().unwrap();
    }

    /// Without the engines' images, the app's database is in the platform's own server, as after an update.
    #[test]
    fn a_damaged_backup_is_never_good_and_raises_the_alarm() {
        let platform = Platform::up(ClusterOptions { disk_bytes: Some(4 << 30), ..ClusterOptions::default() }).unwrap();
        let (user, store) = (User::at(&platform).unwrap(), Store::start());
        let shop = shop(&platform, &user);
        let receivers = start_receivers(platform.cluster.host(0), &shop, "no-backup,disk-filling");

        assert_contains(&shop.run("flynn-host status"), &["do not protect against losing the servers"]);
        shop.run("flynn backup configure --schedule '* * * * *'");
        wait_for_output(&shop, "sleep 1; flynn -a shop backup | grep -m 1 -o good", "good");
        shop.run(&format!(
            "flynn create -r '' thumbnails; {}flynn backup configure --schedule '0 0 29 2 *'",
            manual("Choose the schedule")
        ));
        a_full_disk_skips_the_backup_and_purges(&platform, &shop);

        shop.run(&(store.credentials_for(&platform) + &manual("Set a destination")));
        let last_good = shop.run("flynn backup | grep 'Last good'");
        for change in ["truncate -s -1000 object", "printf altered | dd of=object bs=1 seek=20000 conv=notrunc"] {
            let output = store.back_up_with(&shop, |url| {
                let curl = format!("curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 -u id:secret {url}");
                let line = format!("{curl} -o object; {change}; {curl} -T object");
                assert!(Command::new("sh").args(["-ec", &line]).current_dir(shop.dir()).status().unwrap().success());
            });
            assert_contains(&output, &["is not good (unproven)", "cannot be read back"]);
        }
        psql(&shop, "shop", UNRESTORABLE);
        assert_contains(&shop.refused("flynn backup run"), &["is not good (unproven)", "odd"]);

        store.is_down.store(true, Ordering::Relaxed);
        assert_contains(&shop.refused("flynn backup run"), &["is not good (failed)", "the destination failed"]);
        assert_contains(&shop.run(&manual("See whether")), &[&last_good, "warning: the last backup is not good"]);
        wait_for_output(&shop, "sleep 2; flynn-host status | grep -o 'is not being archived'", "is not being archived");
        store.is_down.store(false, Ordering::Relaxed);

        psql(&shop, "shop", "DROP TABLE odd");
        write_numbers(&shop, 101, 110);
        shop.run(&(manual("Save a backup") + &manual("All apps")));
        assert_rows(&shop, "shop", 100);
        assert_files(&platform, &shop, "shop", 100);
        assert_contains(
            &shop.run(&manual("What a backup holds")),
            &["of shop at /data, as requested", "The backup is good"],
        );
        drop(receivers);
        platform.cluster.down().unwrap();
    }
}
