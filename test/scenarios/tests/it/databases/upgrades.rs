//! The databases of released clusters reach PostgreSQL 17, by a move and by an upgrade of the platform's server.

use flynn_harness::ClusterOptions;
use flynn_scenarios::{CHANGE_TIMEOUT, User};

use super::{cluster, psql};
use crate::released_state_opens::samples_of;
use crate::users_push_code::{Repository, assert_contains};

const IMAGES: &[&str] = &["postgres-17"];
const DIGEST: &str = "SELECT count(*), md5(string_agg(o::text, '' ORDER BY o::text)) FROM orders o";
const CHECK_INDEXES: &str =
    "/usr/lib/postgresql/17/bin/pg_amcheck --all --install-missing --heapallindexed -h 127.0.0.1 -U postgres";
/// The row is accepted only if the constraint runs without the superuser's rights.
const WARY_TABLE: &str = "CREATE FUNCTION is_humble() RETURNS boolean RETURN session_user NOT IN ('postgres', 'flynn');
    CREATE TABLE wary (n int CHECK (is_humble())); INSERT INTO wary VALUES (1);
    CREATE INDEX ON wary (lower(n::text)); SELECT lo_from_bytea(7, 'large')";

fn version(shell: &Repository<'_>) -> String {
    psql(shell, "shop", "SELECT current_setting('server_version_num')::int / 10000")
}

/// Works on a single host, whose only peer is the primary.
fn check_indexes(shell: &Repository<'_>, server: &str) {
    shell.run(&format!("flynn -a {server} exec $(flynn -a {server} ps -q -t postgres) {CHECK_INDEXES}"));
}

mod slow {
    use super::*;

    #[test]
    fn released_databases_are_moved_and_upgraded_with_every_row() {
        for release in ["c1e8124", "e66fa25"] {
            let platform =
                cluster(ClusterOptions::default(), IMAGES, Some(&samples_of(release).join("cluster-backup.tar")));
            let user = User::at(&platform).unwrap();
            let shell = Repository::new(&platform, &user, "shell");
            let rows = psql(&shell, "shop", DIGEST);
            assert!(rows.starts_with("1000|") && version(&shell) == "15", "{rows}");

            let moved = shell.run("flynn -a shop resource move postgres");
            assert_eq!((version(&shell), psql(&shell, "shop", DIGEST)), ("17".to_owned(), rows.clone()));
            check_indexes(&shell, "flynn-postgres-17");

            let old = &moved[moved.find("OLD_").unwrap()..][..12];
            shell.run(&format!("flynn -a shop resource promote {old}; flynn cluster upgrade-database --check"));
            assert_eq!(version(&shell), "15");
            assert_contains(
                &shell.run("flynn cluster upgrade-database -y"),
                &["will pause for about", "runs PostgreSQL 17"],
            );
            assert_eq!((version(&shell), psql(&shell, "shop", DIGEST)), ("17".to_owned(), rows));
            check_indexes(&shell, "postgres");
            platform.cluster.down().unwrap();
        }
    }

    #[test]
    fn three_hosts_are_upgraded_backed_up_and_go_back() {
        let options = ClusterOptions { hosts: 3, ..ClusterOptions::default() };
        let platform = cluster(options, IMAGES, Some(&samples_of("e66fa25").join("cluster-backup.tar")));
        let user = User::at(&platform).unwrap();
        let shell = Repository::new(&platform, &user, "shell");
        psql(&shell, "shop", WARY_TABLE);

        shell.run("flynn cluster upgrade-database -y");
        psql(
            &shell,
            "shop",
            "DROP FUNCTION is_humble CASCADE; INSERT INTO wary VALUES (2); CREATE VIEW recent AS SELECT any_value(n) FROM wary",
        );
        shell.run("flynn cluster backup -q --file cluster.tar");
        assert_contains(
            &shell.refused("flynn cluster upgrade-database -y --rollback"),
            &["any_value", "nothing was changed"],
        );

        psql(&shell, "shop", "DROP VIEW recent");
        shell.run("flynn cluster upgrade-database -y --rollback");
        assert_eq!(version(&shell), "15");
        assert_eq!(psql(&shell, "shop", "SELECT sum(n), length(lo_get(7)) FROM wary"), "3|5");
        platform.wait_until_healthy(CHANGE_TIMEOUT).unwrap();

        let backup = tempfile::NamedTempFile::new().unwrap();
        std::fs::copy(shell.dir().join("cluster.tar"), &backup).unwrap();
        platform.cluster.down().unwrap();
        let platform = cluster(ClusterOptions::default(), IMAGES, Some(backup.path()));
        let user = User::at(&platform).unwrap();
        assert_eq!(psql(&Repository::new(&platform, &user, "shell"), "shop", "SELECT count(*) FROM recent"), "1");
        platform.cluster.down().unwrap();
    }
}
