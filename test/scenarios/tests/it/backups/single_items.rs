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
    shell.run("flynn cluster log-sink add syslog syslog://127.0.0.1:5140");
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
    // An interrupted `flynn cluster restore` leaves this mark.
    shell.run("flynn create -r '' half; flynn -a half resource add postgres; flynn -a half meta set flynn-restore-unfinished=1");
    assert_contains(
        &shell.refused("flynn backup run"),
        &["has no good copy of the postgres", "of blog (unproven)", "odd", "of half (failed)", "is unfinished"],
    );
    let problems = ["the restore of half is unfinished", "cannot send to the log sink", "refused"];
    assert_contains(&shell.attempt("flynn-host status").1, &problems);
    an_unreadable_database_leaves_the_last_file_and_saves_the_rest_beside_it(&shell);
    the_right_people_learn_of_it(&shell);

    assert_contains(&shell.run("flynn -a blog resource restore --as LATEST"), &["the older copy of", first.trim()]);
    assert_eq!(shell.run("flynn -a blog pg psql --resource LATEST -- -Atc 'TABLE posts'"), "first\n");
    a_database_above_the_default_size_restores(&platform, &shell);
    a_vanished_or_damaged_copy_is_passed_over(&shell, &store, first.trim());

    let replace = "flynn backup configure --destination s3://backups-s3/production --key-file new.txt --replace-key";
    assert_contains(&shell.run(&format!("{credentials}{replace}")), &["Made a new key", "Keep the old key too"]);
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

fn an_unreadable_database_leaves_the_last_file_and_saves_the_rest_beside_it(shell: &Repository<'_>) {
    // The record then names a database that its server lacks.
    let database = shell.run("flynn -a half env get PGDATABASE");
    let update = "UPDATE resources SET external_id = left(external_id, -8) || '00000000' WHERE external_id LIKE";
    psql(shell, "controller", &format!("{update} '%:{}'", database.trim()));

    let failure = shell.refused("echo last >cluster.tar; flynn cluster backup -q --file cluster.tar");
    assert_contains(&failure, &["cannot back up the postgres resource", "of half", "cluster.tar.incomplete"]);
    assert_eq!(shell.run("cat cluster.tar"), "last\n");

    let summary = shell.run("flynn cluster restore --check --file cluster.tar.incomplete");
    assert_contains(&summary, &["an incomplete backup", "of half, which cannot be read"]);
    assert!(!summary.contains("of shop"), "{summary}");
    shell.run("flynn -a half delete -y");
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

fn a_vanished_or_damaged_copy_is_passed_over(shell: &Repository<'_>, store: &Store, first_backup: &str) {
    let newest = shell.run("flynn -a shop backup copies | awk '$2 == \"good\" { print $(NF - 2) \"/\" $1; exit }'");
    assert!(!newest.contains(first_backup), "{newest}");
    let file = format!("production/items/{}.tar.age", newest.trim());
    let restore = "flynn -a shop resource restore --as EARLY";
    store.delete(&file);

    assert_contains(&shell.refused(restore), &["its file is missing", "Choose an earlier backup"]);
    assert_contains(&shell.run(restore), &["(missing)", "the older copy of", first_backup]);
    let tables = "SELECT string_agg(tablename, ' ') FROM pg_tables WHERE tableowner = current_user";
    assert_eq!(shell.run(&format!("flynn -a shop pg psql --resource EARLY -- -Atc \"{tables}\"")), "early\n");
    assert_contains(&shell.run("flynn -a shop backup copies"), &[" missing ", "its file is missing"]);
    assert_contains(&shell.run("flynn notification problems"), &["of shop is not good"]);

    // The file comes back, but with other bytes.
    store.overwrite(&file, "age-encryption.org/v1 and then something else");
    let (_, backup) = newest.trim().split_once('/').unwrap();
    let failure = shell.refused(&format!("flynn -a shop resource restore --backup {backup} --as DAMAGED"));
    assert_contains(&failure, &[backup, "is damaged", "Choose an earlier backup"]);
    assert_contains(&shell.run("flynn -a shop backup copies"), &[" unproven ", "its file is damaged"]);

    let failure = shell.refused(&format!("flynn cluster restore -y --backup {backup} --app shop --as damaged"));
    assert_contains(&failure, &["of shop: the file of the backup", "is damaged"]);
}

fn in_volume(shell: &Repository<'_>, app: &str, script: &str) -> String {
    shell.run(&format!("flynn -a {app} exec web.1 sh -ec 'cd /data; {script}'"))
}

#[test]
fn lost_volumes_come_back_although_their_empty_successors_have_newer_copies() {
    let platform = cluster(ClusterOptions::with_empty_disk(), DatabaseApp::IMAGES, None);
    let user = User::at(&platform).unwrap();
    let shop = Repository::new(&platform, &user, "shop");
    shop.commit("index.html", "shop");
    shop.run("flynn create shop; flynn deployment min-uptime 0");
    shop.run("flynn volume add web /config; flynn volume add web /data; git push -q flynn main");
    in_volume(&shop, "shop", "echo old | tee notes /config/notes");
    shop.run("flynn backup run");

    in_volume(&shop, "shop", "echo new | tee notes /config/notes");
    shop.run("flynn volume restore --backup latest --replace web.1; flynn backup run");
    assert_eq!(in_volume(&shop, "shop", "cat notes /config/notes"), "old\nold\n");

    // The removal of a lost host gives its volumes up in the same way.
    shop.run("flynn volume -w | awk '/web.1/ { print $1 }' | xargs -n1 flynn volume decommission; flynn restart");
    shop.run("flynn backup run");
    let advice = shop.run("flynn volume restore --backup latest --replace web.1 2>&1");
    assert_eq!(in_volume(&shop, "shop", "find . /config -name notes"), "");

    for command in advice.split('`').filter(|part| part.contains("volume restore")) {
        shop.run(command);
    }
    assert_eq!(in_volume(&shop, "shop", "cat notes /config/notes"), "old\nold\n", "{advice}");
    platform.cluster.down().unwrap();
}

mod slow {
    use std::io::Write as _;

    use flynn_scenarios::{Node, block_on};
    use flynn_types::host::JobStatus;
    use http::Method;
    use serde_json::Value;

    use super::*;
    use crate::databases::wait_for_output;

    /// 4,000 files of 4 KB that do not compress, and a second name for one of them.
    const FILL: &str = "head -c 16000k /dev/urandom | split -b 4k -a 4 -d; ln x0001 link";
    const CHANGE: &str = "for file in x*00; do head -c 4k /dev/urandom >$file; done";
    const DESCRIBE: &str = r#"{ stat -c "%n %a %u %g %h %y" . *; cat *; } | sha256sum"#;

    /// Newest first.
    fn copies(platform: &Platform) -> Vec<Value> {
        serde_json::from_value(platform.call(Method::GET, "/apps/shop/backup-copies", Value::Null).unwrap()).unwrap()
    }

    /// Returns the objects in the repositories of all volumes whose names contain this part.
    fn objects(shell: &Repository<'_>, credentials: &str, part: &str) -> Vec<String> {
        let listing =
            shell.run(&format!(r#"{credentials}curl -fsS "$S3_ENDPOINT/backups-s3?prefix=production/items/""#));
        let names = listing.split("<Key>").filter_map(|rest| Some(rest.split_once("</Key>")?.0));
        names.filter(|name| name.contains("/restic/") && name.contains(part)).map(str::to_owned).collect()
    }

    /// Makes a backup, after which all earlier copies expire.
    fn expire_earlier_copies(shell: &Repository<'_>) {
        psql(shell, "controller", "UPDATE backup_copies SET created_at = created_at - interval '2 days'");
        shell.run("flynn backup configure --daily 1 --weekly 0 --monthly 0; flynn backup run");
    }

    #[test]
    fn a_large_volume_uploads_only_its_changes_and_comes_back_in_every_way() {
        let platform = cluster(ClusterOptions::with_empty_disk(), DatabaseApp::IMAGES, None);
        let (user, store) = (User::at(&platform).unwrap(), Store::start());
        let shop = Repository::new(&platform, &user, "shop");
        shop.commit("index.html", "shop");
        shop.run(
            "flynn create shop; flynn deployment min-uptime 0; flynn volume add web /data; git push -q flynn main",
        );
        platform.wait_for_response("shop", "shop", CHANGE_TIMEOUT).unwrap();

        let first_files = in_volume(&shop, "shop", &format!("{FILL}; {DESCRIBE}"));
        let credentials = store.credentials_for(&platform);
        shop.run(&format!(
            "flynn meta set backup.large-volume-size=10MB; {credentials}{}",
            manual("Set a destination")
        ));
        in_volume(&shop, "shop", CHANGE);
        shop.run("flynn backup run");

        let [second, first] = <[Value; 2]>::try_from(copies(&platform)).unwrap();
        let uploaded_bytes = second["size_bytes"].as_u64().unwrap();
        let _ = writeln!(std::io::stderr(), "uploaded {} bytes, and then {uploaded_bytes}", first["size_bytes"]);
        assert!(second["state"] == "good" && uploaded_bytes <= (16_000 << 10) / 20, "{first}\n{second}");

        let backup = first["backup"].as_str().unwrap();
        let volume = shop.run(&format!("flynn volume restore --backup {backup} web.1 2>/dev/null"));
        let restored =
            shop.run(&format!("flynn run --volume {} sh -ec 'cd /data; {DESCRIBE}' </dev/null", volume.trim()));
        assert_eq!(restored, first_files);

        expire_earlier_copies(&shop);
        wait_until(CHANGE_TIMEOUT, "the old snapshots are gone", || match copies(&platform).len() {
            1 => Ok(()),
            count => Err(format!("{count} copies")),
        })
        .unwrap();
        assert_eq!(objects(&shop, &credentials, "/snapshots/").len(), 1);

        lost_data_begins_a_new_repository(&platform, &shop, &store, &credentials);
        let files = a_killed_backup_leaves_no_job_and_spoils_no_other(&platform, &shop);

        shop.run("flynn backup download --file cluster.tar; flynn cluster restore -y --file cluster.tar --app shop --as copy");
        platform.wait_for_response("copy", "shop", CHANGE_TIMEOUT).unwrap();
        assert_eq!(in_volume(&shop, "copy", DESCRIBE), files);

        let key = shop.run("cat backup-key.txt");
        platform.cluster.down().unwrap();
        a_new_cluster_has_the_files(&store, &key, &files);
    }

    fn lost_data_begins_a_new_repository(platform: &Platform, shop: &Repository<'_>, store: &Store, credentials: &str) {
        store.delete(&objects(shop, credentials, "/data/")[0]);
        shop.run("flynn backup run");

        let copies = copies(platform);
        assert!(copies[0]["state"] == "good" && copies[0]["size_bytes"].as_u64() > Some(16_000 << 10), "{copies:?}");
        assert_contains(copies[1]["error"].as_str().unwrap(), &["its repository is damaged"]);
        assert_eq!(objects(shop, credentials, "/config").len(), 2);
    }

    fn find_job(platform: &Platform, words: [&str; 2]) -> Result<String, String> {
        let host = Node::of(platform.cluster.host(0)).api();
        let jobs = block_on(host.jobs(true)).map_err(|err| err.to_string())?.into_values();
        let mut running = jobs.filter(|it| it.status == JobStatus::Running);
        let job = running.find(|it| words.iter().all(|word| it.job.config.args.iter().any(|arg| arg == word)));
        job.map(|it| it.job.id).ok_or_else(|| format!("no job runs {words:?}"))
    }

    /// Returns the id of restic's job.
    fn back_up_until_restic_saves(platform: &Platform) -> String {
        platform.call(Method::POST, "/backups", Value::Null).unwrap();
        wait_until(CHANGE_TIMEOUT, "restic saves", || find_job(platform, ["restic-job", "save"])).unwrap()
    }

    fn the_volume_is_uploaded_whole_if_restic_dies(platform: &Platform, shell: &Repository<'_>) {
        let saving = back_up_until_restic_saves(platform);
        block_on(Node::of(platform.cluster.host(0)).api().signal_job(&saving, 9)).unwrap();

        wait_for_output(shell, "sleep 1; flynn -a shop backup copies 2>&1 | grep -c ' good '", "1");
        assert_eq!(psql(shell, "controller", "SELECT count(snapshot) FROM backup_copies"), "0");
        wait_for_output(shell, "sleep 1; flynn backup 2>&1 | grep -c 'Left out: a snapshot of restic'", "1");
    }

    /// Returns the description of the files in the last backup.
    fn a_killed_backup_leaves_no_job_and_spoils_no_other(platform: &Platform, shop: &Repository<'_>) -> String {
        let node = Node::of(platform.cluster.host(0));
        let controller = find_job(platform, ["/bin/flynn-system", "controller"]).unwrap();

        // The upload then takes long enough to be interrupted.
        in_volume(shop, "shop", "head -c 200M /dev/urandom >video");
        let saving = back_up_until_restic_saves(platform);
        shop.run(&format!("sleep 1; flynn-host signal {controller} 9"));
        node.wait_until_exited(&saving, CHANGE_TIMEOUT).unwrap();

        wait_for_output(shop, "sleep 1; flynn backup copies 2>&1 | grep -c ' failed '", "1");
        let files = in_volume(shop, "shop", &format!("rm video; {DESCRIBE}"));
        shop.run("flynn backup run");
        let copies = copies(platform);
        assert!(copies[0]["size_bytes"].as_u64() < Some(1 << 20), "the repository goes on: {copies:?}");
        files
    }

    fn a_new_cluster_has_the_files(store: &Store, key: &str, files: &str) {
        let platform = Platform::hosts_with_engines(ClusterOptions::with_empty_disk(), DatabaseApp::IMAGES).unwrap();
        let (host, folder) = (platform.cluster.host(0), platform.cluster.dir());
        std::fs::write(folder.join("backup-key.txt"), key).unwrap();

        let command = manual("The whole cluster").trim().replace("10.0.0.1,10.0.0.2,10.0.0.3", &host.ip().to_string());
        let options = format!("--images {} --state restore.json", platform.images.display());
        let line = format!("cd {}; {}{command} {options}", folder.display(), store.credentials_for(&platform));
        let output = host.command_in("sh").unwrap().args(["-ec", &line]).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        let user = User::at(&platform).unwrap();
        platform.wait_for_response("shop", "shop", CHANGE_TIMEOUT).unwrap();
        let shell = Repository::new(&platform, &user, "shell");
        assert_eq!(in_volume(&shell, "shop", DESCRIBE), files);

        the_volume_is_uploaded_whole_if_restic_dies(&platform, &shell);
        platform.cluster.down().unwrap();
    }
}
