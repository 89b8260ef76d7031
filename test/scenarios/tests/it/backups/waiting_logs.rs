//! The archive of MySQL's log survives failovers, an update and a bucket that is away.

mod slow {
    use std::sync::atomic::Ordering;

    use flynn_harness::{ClusterOptions, wait_until};
    use flynn_scenarios::{CHANGE_TIMEOUT, DatabaseApp, Platform, User};

    use crate::backups::store::Store;
    use crate::backups::{manual, note_time, wait_for_ranges};
    use crate::databases::{cluster, wait_for_output};
    use crate::users_push_code::Repository;

    const SERVER: &str = "flynn-mariadb-11";
    const SLOTS: &str = r#"flynn -a shop pg psql -- -Atc "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'flynn_archive'""#;

    fn write_numbers(platform: &Platform, shell: &Repository<'_>, first: u32, last: u32) {
        wait_until(CHANGE_TIMEOUT, SERVER, || platform.check_instance(SERVER)).unwrap();
        let insert =
            format!("INSERT IGNORE INTO orders SELECT seq FROM seq_{first}_to_{last}; SELECT MAX(n) FROM orders");
        wait_for_output(shell, &format!("flynn -a shop mysql console -- -Ne '{insert}'"), &last.to_string());
    }

    #[test]
    fn mysql_goes_back_to_a_second_between_an_update_and_a_failover_while_the_bucket_was_away() {
        let options = ClusterOptions { hosts: 3, disk_bytes: Some(8 << 30), ..ClusterOptions::default() };
        let platform = cluster(options, DatabaseApp::IMAGES, None);
        let (user, store) = (User::at(&platform).unwrap(), Store::start());
        let shell = Repository::new(&platform, &user, "shell");
        shell.run(
            "flynn create shop; flynn resource add postgres; flynn resource add mysql
            flynn mysql console -- -e 'CREATE TABLE orders (n INT PRIMARY KEY)'",
        );
        write_numbers(&platform, &shell, 1, 10);
        let setup = manual("Set a destination").replace("flynn backup run", "");
        shell.run(&(store.credentials_for(&platform) + &setup));
        wait_for_ranges(&shell, "mysql", 1);
        wait_for_output(&shell, SLOTS, "1");

        write_numbers(&platform, &shell, 11, 20);
        shell.run(&format!("flynn -a {SERVER} env set NOTE=new"));
        store.is_down.store(true, Ordering::Relaxed);
        write_numbers(&platform, &shell, 21, 30);
        let between = note_time(&shell);
        write_numbers(&platform, &shell, 31, 40);

        let primary = platform.instance(SERVER).unwrap().primary.unwrap();
        shell.run(&format!("flynn-host stop {}", primary.meta["FLYNN_JOB_ID"]));
        write_numbers(&platform, &shell, 41, 50);
        let end = note_time(&shell);
        store.is_down.store(false, Ordering::Relaxed);

        // The later time comes first, because a restore waits only for a recent time.
        shell.run(&format!("flynn resource restore mysql --at {end} --as LATER"));
        shell.run(&format!("flynn resource restore mysql --at {between} --as EARLIER"));
        assert_eq!(shell.run("flynn resource info mysql | grep -oE '^(Restorable|Gap)'"), "Restorable\n");
        for (name, rows) in [("LATER", "50\t50\n"), ("EARLIER", "30\t30\n")] {
            shell.run(&format!("flynn resource promote {name}"));
            assert_eq!(shell.run("flynn mysql console -- -Ne 'SELECT MAX(n), COUNT(*) FROM orders'"), rows);
        }

        shell.run("flynn backup configure --destination none");
        wait_for_output(&shell, SLOTS, "0");
        platform.cluster.down().unwrap();
    }
}
