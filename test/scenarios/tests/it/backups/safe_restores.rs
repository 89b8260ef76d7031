//! A restore that cannot work leaves the app as it was, and a database that was lost before its cluster still comes back.

mod slow {
    use flynn_harness::ClusterOptions;
    use flynn_scenarios::{DatabaseApp, Platform, User};

    use crate::backups::store::Store;
    use crate::backups::{assert_files, assert_rows, manual, shop, write_numbers};
    use crate::databases::{cluster, psql, wait_for_output};
    use crate::users_push_code::{Repository, assert_contains};

    const COUNT_TENANTS: &str =
        "flynn -a shop pg psql -- -Atc 'SELECT count(*) FROM pg_database WHERE length(datname) = 32'";

    #[test]
    fn restores_that_cannot_work_change_nothing_and_a_lost_database_comes_back_with_its_cluster() {
        let platform = cluster(ClusterOptions::with_empty_disk(), DatabaseApp::IMAGES, None);
        let (user, store) = (User::at(&platform).unwrap(), Store::start());
        let shop = shop(&platform, &user);

        // The app starts only on its present database.
        let database = shop.run("flynn env get PGDATABASE");
        shop.commit(".profile", &format!(r#"test "$PGDATABASE" = {} || exit 1"#, database.trim()));
        shop.run("git push -q flynn main; flynn create -r '' blog; flynn -a blog resource add postgres");
        psql(&shop, "blog", "CREATE TABLE posts AS SELECT 'hello' AS title");
        shop.run(&format!(
            "flynn -a blog pg limit connections=70; {}{}",
            store.credentials_for(&platform),
            manual("Set a destination")
        ));
        write_numbers(&shop, 101, 110);

        a_copy_without_room_is_refused(&platform, &shop);
        an_app_that_does_not_start_as_the_backup_has_it_is_switched_back(&platform, &shop);

        let lose = "INSERT INTO lost_tenants SELECT resource_id FROM app_resources JOIN apps USING (app_id)
            WHERE apps.name = 'blog'";
        psql(&shop, "controller", lose);
        assert_contains(&shop.run("flynn backup run"), &["of blog, which was lost with its server"]);
        let key = shop.run("cat backup-key.txt");
        platform.cluster.down().unwrap();

        a_new_cluster_has_the_lost_database(&store, &key);
    }

    fn a_copy_without_room_is_refused(platform: &Platform, shop: &Repository<'_>) {
        // The removal of the proof's scratch server would free some room.
        let state = platform.cluster.host(0).dir().join("state").display().to_string();
        wait_for_output(shop, "sleep 1; flynn apps | grep -cE 'flynn-postgres-17-[0-9a-f]{8}'", "0");
        shop.run(&format!("cd {state}; fallocate -l $(($(df -B1 --output=avail . | tail -1) - 600000000)) filler"));

        for command in ["restore postgres --replace", "restore postgres --as COPY"] {
            assert_contains(&shop.refused(&format!("flynn resource {command}")), &["there is no room for the copy"]);
        }

        shop.run(&format!("rm {state}/filler"));
        assert_rows(shop, "shop", 110);
        wait_for_output(shop, COUNT_TENANTS, "2");
    }

    fn an_app_that_does_not_start_as_the_backup_has_it_is_switched_back(platform: &Platform, shop: &Repository<'_>) {
        let before = shop.run("flynn env");

        assert_contains(
            &shop.refused("flynn cluster restore -y --backup latest --app shop"),
            &["back on its previous release and data", "shop does not start as the backup has it"],
        );

        assert_eq!(shop.run("flynn env"), before);
        assert_rows(shop, "shop", 110);
        assert_files(platform, shop, "shop", 110);
        assert!(!shop.run("flynn meta").contains("flynn-restore-unfinished"));
    }

    fn a_new_cluster_has_the_lost_database(store: &Store, key: &str) {
        let platform = Platform::hosts_with_engines(ClusterOptions::with_empty_disk(), DatabaseApp::IMAGES).unwrap();
        let (host, folder) = (platform.cluster.host(0), platform.cluster.dir());
        std::fs::write(folder.join("backup-key.txt"), key).unwrap();

        let command = manual("The whole cluster").trim().replace("10.0.0.1,10.0.0.2,10.0.0.3", &host.ip().to_string());
        let options = format!("--images {} --state restore.json", platform.images.display());
        let line = format!("cd {}; {}{command} {options}", folder.display(), store.credentials_for(&platform));
        let output = host.command_in("sh").unwrap().args(["-ec", &line]).output().unwrap();

        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && !printed.contains("which was lost"), "{printed}");
        assert_contains(&printed, &["of blog was lost with its server, and has its copy of 20"]);

        let user = User::at(&platform).unwrap();
        let shell = Repository::new(&platform, &user, "shell");
        assert_eq!(psql(&shell, "blog", "TABLE posts"), "hello");
        assert_contains(&shell.run("flynn -a blog pg info"), &["of 70"]);
        assert_rows(&shell, "shop", 110);
        platform.cluster.down().unwrap();
    }
}
