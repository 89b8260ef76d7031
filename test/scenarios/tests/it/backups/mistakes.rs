//! People drop tables, overwrite files and delete apps, and get them back while another app stays as it is.

use flynn_harness::ClusterOptions;
use flynn_scenarios::{DatabaseApp, Platform, User};

use super::store::Store;
use super::{
    SETTINGS, UNRESTORABLE, assert_files, assert_rows, manual, note_time, shop, wait_for_ranges, write_numbers,
};
use crate::databases::{cluster, psql, wait_for_output};
use crate::users_push_code::{Repository, assert_contains};

const MYSQL: &str = "flynn -a shop mysql console -- -Ne";

#[test]
fn a_dropped_table_comes_back_as_it_was_a_moment_before() {
    let platform = cluster(ClusterOptions::with_empty_disk(), DatabaseApp::IMAGES, None);
    let (user, store) = (User::at(&platform).unwrap(), Store::start());
    let shop = shop(&platform, &user);
    shop.run("flynn create -r '' blog; flynn -a blog resource add postgres; flynn resource add mysql; flynn resource add redis");
    shop.run(&format!(
        "{MYSQL} 'CREATE TABLE orders SELECT seq FROM seq_1_to_100'; flynn redis redis-cli SET fish cod"
    ));

    assert_contains(
        &shop.run(&(store.credentials_for(&platform) + &manual("Set a destination"))),
        &["The backup is good"],
    );
    assert_eq!(shop.run("flynn -a controller log | grep 'scratch server' | grep -c 'rows.*100'"), "2\n");
    ["postgres", "mysql"].iter().for_each(|resource| wait_for_ranges(&shop, resource, 1));

    write_numbers(&shop, 101, 150);
    shop.run(&format!(
        "{MYSQL} 'INSERT INTO orders SELECT seq FROM seq_101_to_150; CREATE VIEW total AS SELECT COUNT(*) FROM orders'"
    ));
    let before = note_time(&shop);
    write_numbers(&shop, 151, 160);
    an_app_that_does_not_start_on_the_copy_is_switched_back(&platform, &shop, 160);
    psql(&shop, "shop", "DROP TABLE orders");
    psql(&shop, "blog", "CREATE TABLE posts AS SELECT 'later'");
    shop.run(&format!("{MYSQL} 'DROP TABLE orders'; flynn redis redis-cli FLUSHALL"));

    assert_contains(
        &shop.run(&manual("Rows or tables").replace("10 minutes ago", &before)),
        &["150\n(1 row)", "The old copy stays"],
    );
    assert_rows(&shop, "shop", 150);
    assert_contains(
        &shop.refused("flynn resource restore mysql --at '2 days ago'"),
        &["cannot be restored", "Z to 20"],
    );
    shop.run(&format!("flynn resource restore mysql --at {before} --replace; flynn resource restore redis --replace"));
    assert_eq!(shop.run(&format!("{MYSQL} 'SELECT * FROM total'; flynn redis redis-cli GET fish")), "150\ncod\n");

    shop.run(&manual("Files of a volume"));
    assert_files(&platform, &shop, "shop", 100);
    write_numbers(&shop, 151, 160);

    shop.run(&manual("An app has to go back"));
    psql(&shop, "shop-yesterday", "INSERT INTO orders VALUES (101)");
    for (app, last) in [("shop", 100), ("shop-yesterday", 101)] {
        assert_rows(&shop, app, last);
        assert_files(&platform, &shop, app, 100);
    }
    assert_eq!(psql(&shop, "blog", "TABLE posts"), "later");
    platform.cluster.down().unwrap();
}

#[test]
fn a_deleted_app_comes_back_with_its_data() {
    let platform = cluster(ClusterOptions::with_empty_disk(), DatabaseApp::IMAGES, None);
    let user = User::at(&platform).unwrap();
    let shop = shop(&platform, &user);
    shop.run(
        "flynn resource add redis; flynn redis redis-cli SET fish cod; flynn cron add @yearly echo report
        flynn create -r '' blog; flynn -a blog resource add postgres; flynn run -d sleep 1000",
    );
    let url = shop.run("flynn env get DATABASE_URL");
    let old_login =
        format!("flynn -a blog pg psql -- {} -c '' >/dev/null 2>&1 && echo works || echo refused", url.trim());
    assert_eq!(shop.run(&old_login), "works\n");

    shop.run("flynn delete -y -r ''");
    wait_for_output(&shop, &old_login, "refused");
    wait_for_output(&shop, "flynn-host ps | grep -cE 'shop|valkey'", "0");

    shop.run(&manual("An app or a resource"));
    assert_rows(&shop, "shop", 100);
    assert_files(&platform, &shop, "shop", 100);
    wait_for_output(&shop, "flynn redis redis-cli GET fish", "cod");
    assert_contains(&shop.run("flynn cron"), &["echo report"]);

    shop.run("flynn resource remove -y postgres; flynn undelete $(flynn undelete | awk '/postgres/ { print $1 }')");
    assert_rows(&shop, "shop", 100);

    a_new_app_keeps_the_name(&platform, &shop);
    shop.run("flynn -a old delete -y; flynn undelete --purge -y old");
    assert_contains(&shop.refused("flynn undelete old"), &["is not among"]);
    wait_for_output(&shop, "flynn-host volume list | grep -cE 'number=1|type=valkey'", "0");
    wait_for_output(
        &shop,
        "flynn -a blog pg psql -- -Atc 'SELECT count(*) FROM pg_database WHERE length(datname) = 32'",
        "1",
    );
    platform.cluster.down().unwrap();
}

/// While the file `.pinned` exists, the app starts only on the database that the file names.
fn an_app_that_does_not_start_on_the_copy_is_switched_back(platform: &Platform, shop: &Repository<'_>, last_row: u32) {
    shop.commit(".profile", r#"test ! -e /data/.pinned || grep -qx "$PGDATABASE" /data/.pinned"#);
    shop.run(
        "flynn exec web.1 sh -c \"echo $(flynn env get PGDATABASE) >/data/.pinned\"
        git push -q flynn main; flynn run -d sleep 1000",
    );
    let (url, running_jobs) = (shop.run("flynn env get DATABASE_URL"), "flynn ps | grep -c ' up '");
    wait_for_output(shop, running_jobs, "2");

    assert_contains(
        &shop.refused("flynn resource restore postgres --replace"),
        &["shop does not start on the restored copy", "stays attached as RESTORED_", "was undone"],
    );

    assert_eq!(shop.run("flynn env get DATABASE_URL"), url);
    assert_rows(shop, "shop", last_row);
    platform.wait_for_response("shop", "shop", flynn_scenarios::CHANGE_TIMEOUT).unwrap();
    wait_for_output(shop, running_jobs, "1");
    shop.run("flynn exec web.1 rm /data/.pinned");
}

fn a_new_app_keeps_the_name(platform: &Platform, shop: &Repository<'_>) {
    shop.commit("index.html", "new");
    shop.run("flynn delete -y; flynn create shop; git push -q flynn main");
    assert_contains(&shop.refused("flynn undelete shop"), &["--as"]);

    shop.run("flynn undelete shop --as old");
    assert_files(platform, shop, "old", 100);
    for _ in 0..20 {
        assert_eq!(["old", "shop"].map(|app| platform.get(app, "/").unwrap().text()), ["shop", "new"]);
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_restored_app_and_its_undeleted_original_keep_their_own_databases() {
        const RESTORE: &str = "flynn cluster restore -y --file ../before.tar --app shop";
        let platform = cluster(ClusterOptions::with_empty_disk(), DatabaseApp::IMAGES, None);
        let user = User::at(&platform).unwrap();
        let shop = shop(&platform, &user);
        shop.run("flynn cluster backup -q --file ../before.tar");
        write_numbers(&shop, 101, 110);

        shop.run(&format!("flynn delete -y -r ''; {RESTORE}; flynn undelete shop --as old"));
        psql(&shop, "shop", "DELETE FROM orders WHERE n > 50");
        shop.run(RESTORE);

        assert_rows(&shop, "shop", 100);
        assert_rows(&shop, "old", 110);
        platform.cluster.down().unwrap();
    }

    /// An update leaves the databases of apps there.
    #[test]
    fn an_admin_restores_a_database_in_the_platforms_server() {
        let platform = cluster(ClusterOptions::with_empty_disk(), DatabaseApp::IMAGES, None);
        let (user, store) = (User::at(&platform).unwrap(), Store::start());
        let shell = Repository::new(&platform, &user, "shell");
        let older =
            platform.curl("POST", "/providers/postgres/resources", &serde_json::json!({})).unwrap()["id"].take();
        shell.run(&format!(
            "flynn create shop; flynn resource attach {older}; flynn env get PGHOST | grep leader.postgres"
        ));
        psql(&shell, "shop", &format!("{SETTINGS} CREATE TABLE orders AS SELECT 1 AS n"));

        shell.run(&(store.credentials_for(&platform) + &manual("Set a destination")));
        wait_for_ranges(&shell, "postgres", 1);
        psql(&shell, "shop", "INSERT INTO orders VALUES (2)");
        let before = note_time(&shell);
        psql(&shell, "shop", "DROP TABLE orders");

        let with_token = |actions: &str| {
            format!("export FLYNN_TOKEN=$(flynn token create --actions {actions} {} 2>&-);", actions.len())
        };
        assert_contains(&shell.refused(&(with_token("deploy,reveal,run") + "flynn resource restore")), &["\"manage\""]);
        shell.run(&(with_token("deploy,reveal,run,manage") + "flynn resource restore --replace"));
        assert_rows(&shell, "shop", 1);

        shell.run(&format!("flynn resource restore {older} --at {before} --as LATER; flynn resource promote LATER"));
        assert_rows(&shell, "shop", 2);

        psql(&shell, "shop", UNRESTORABLE);
        assert_contains(
            &shell.refused("flynn backup run"),
            &["has no good copy of", "of shop (unproven): it does not restore", "odd"],
        );
        platform.cluster.down().unwrap();
    }
}
