//! One app's trouble costs only that app its backup, and a backup that cannot be used is not offered.

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, DatabaseApp, Platform, User};

use super::store::Store;
use super::{UNRESTORABLE, manual};
use crate::databases::{cluster, psql};
use crate::users_push_code::{Repository, assert_contains};

/// The database is then larger than new databases may be.
const LARGE_TABLE: &str = "CREATE TABLE orders AS SELECT n, repeat('x', 999) FROM generate_series(1, 30000) n";

#[test]
fn a_broken_database_costs_only_its_own_app_the_backup() {
    let platform = cluster(ClusterOptions::with_empty_disk(), DatabaseApp::IMAGES, None);
    let (user, store) = (User::at(&platform).unwrap(), Store::start());
    let shell = Repository::new(&platform, &user, "shell");
    shell.run("flynn team create writers; flynn create -r '' --team writers blog; flynn create -r '' shop");
    shell.run(
        "flynn -a blog resource add postgres; flynn -a shop resource add postgres; flynn -a shop pg limit size=none",
    );
    psql(&shell, "blog", "CREATE TABLE posts AS SELECT 'first' AS title");
    psql(&shell, "shop", "CREATE TABLE early ()");

    let credentials = store.credentials_for(&platform);
    let first = shell.run(&format!("{credentials}{{ {} }} 2>/dev/null | tail -n 1", manual("Set a destination")));
    another_key_is_refused(&shell, &credentials);

    psql(&shell, "blog", &format!("UPDATE posts SET title = 'second'; {UNRESTORABLE}"));
    psql(&shell, "shop", LARGE_TABLE);
    assert_contains(
        &shell.refused("flynn backup run"),
        &["has no good copy of the postgres", "of blog (unproven)", "odd"],
    );
    the_right_people_learn_of_it(&shell);

    assert_contains(&shell.run("flynn -a blog resource restore --as LATEST"), &["the older copy of", first.trim()]);
    assert_eq!(shell.run("flynn -a blog pg psql --resource LATEST -- -Atc 'TABLE posts'"), "first\n");
    a_database_above_the_default_size_restores(&platform, &shell);
    a_vanished_copy_is_passed_over(&shell, &store, first.trim());
    platform.cluster.down().unwrap();
}

fn another_key_is_refused(shell: &Repository<'_>, credentials: &str) {
    let configure = format!("{credentials}flynn backup configure --destination s3://backups-s3/production --key-file");
    assert_contains(&shell.refused(&format!("{configure} absent.txt")), &["have a key already", "--replace-key"]);

    std::fs::write(shell.dir().join("other.txt"), include_str!("../../../../released/4c84dd0/backup-key.txt")).unwrap();
    assert_contains(&shell.refused(&format!("{configure} other.txt")), &["have another key"]);

    // Now only the bucket knows the key.
    shell.run("test ! -e absent.txt; flynn backup configure --destination none");
    assert_contains(&shell.refused(&format!("{configure} other.txt")), &["have another key"]);
    shell.run(&format!("{configure} backup-key.txt"));
}

fn the_right_people_learn_of_it(shell: &Repository<'_>) {
    let overview = shell.run(&manual("See whether"));
    assert_contains(&overview, &["warning: the last backup of the postgres resource", "of blog is not good"]);
    assert!(!overview.contains("of shop is not good"), "{overview}");
    assert_contains(&shell.run("flynn notification problems"), &["no-backup", "of blog is not good"]);

    // The reason quotes a row.
    let viewer = "token=$(flynn -a blog token create --actions read viewer 2>/dev/null)
        FLYNN_TOKEN=$token flynn -a blog backup copies";
    let copies = shell.run(viewer);
    assert!(copies.contains("is not good: it does not restore") && !copies.contains("odd"), "{copies}");
}

fn a_database_above_the_default_size_restores(platform: &Platform, shell: &Repository<'_>) {
    shell.run("flynn -a flynn-postgres-17 env set APP_SIZE=20MB APP_TEMP_FILES=1MB");
    wait_until(CHANGE_TIMEOUT, "the server is back", || platform.check_instance("flynn-postgres-17")).unwrap();

    shell.run("flynn -a shop resource restore --as LARGE");
    assert_eq!(shell.run("flynn -a shop pg psql --resource LARGE -- -Atc 'SELECT count(*) FROM orders'"), "30000\n");
}

fn a_vanished_copy_is_passed_over(shell: &Repository<'_>, store: &Store, first_backup: &str) {
    let newest = shell.run("flynn -a shop backup copies | awk '$2 == \"good\" { print $(NF - 2) \"/\" $1; exit }'");
    assert!(!newest.contains(first_backup), "{newest}");
    store.delete(&format!("production/items/{}.tar.age", newest.trim()));

    shell.run("flynn -a shop resource restore --as EARLY");
    let tables = "SELECT string_agg(tablename, ' ') FROM pg_tables WHERE tableowner = current_user";
    assert_eq!(shell.run(&format!("flynn -a shop pg psql --resource EARLY -- -Atc \"{tables}\"")), "early\n");
    assert_contains(&shell.run("flynn -a shop backup copies"), &[" missing ", "its file is missing"]);
    assert_contains(&shell.run("flynn notification problems"), &["of shop is not good"]);
}
