use bson::doc;
use flynn_mongodb::{Connection, PORT};
use flynn_test_appliance::{APP_PASSWORD, Engine as _, wait_until};
use flynn_types::database::ReachedLimit;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::{App, Cluster, admin};

/// Returns the options that `flynn mongodb` passes to its programs.
fn login(user: &str) -> String {
    format!("--host leader.db.discoverd -u {user} -p {APP_PASSWORD}")
}

async fn console(cluster: &Cluster, user: &str, database: &str, script: &str) -> String {
    cluster.shell(&format!("mongo {} {database} --quiet --eval '{script}'", login(user))).await.unwrap()
}

#[tokio::test]
async fn a_tenant_has_rights_only_in_its_database() {
    let cluster = Cluster::of_one(&[]).await;
    cluster.tenants("PUT", "bob/blog", "").await.unwrap();
    let mut app = App::of(&cluster, 1).await;

    for (database, command) in [
        ("blog", doc! { "find": "posts" }),
        ("blog", doc! { "find": "system.buckets.visits" }),
        ("local", doc! { "find": "oplog.rs" }),
        ("admin", doc! { "replSetStepDown": 60 }),
        ("shop", doc! { "createUser": "second", "pwd": "secret", "roles": [] }),
    ] {
        let refusal = app.0.run(database, command).await.unwrap_err().to_string();
        assert!(refusal.contains("not authorized"), "{refusal}");
    }
    assert!(cluster.tenants("PUT", "bob/admin", "").await.unwrap_err().contains("belongs to the server"));
}

#[tokio::test]
async fn the_server_does_without_the_caches_that_crash_on_the_kernels_of_ubuntu() {
    let cluster = Cluster::of_one(&[("GLIBC_TUNABLES", "glibc.pthread.rseq=0")]).await;

    let status = admin(&cluster, 1).await.run("admin", doc! { "serverStatus": 1, "tcmalloc": 1 }).await.unwrap();

    let allocator = status.get_document("tcmalloc").unwrap();
    assert!(!allocator.get_bool("usingPerCPUCaches").unwrap(), "{allocator}");
}

#[tokio::test]
async fn only_a_new_password_or_a_removal_locks_connections_out() {
    let cluster = Cluster::of_one(&[]).await;
    let mut app = App::of(&cluster, 1).await;
    cluster.tenants("PUT", "ann/shop", "").await.unwrap();
    assert!(app.write(1, true).await);

    cluster.tenants("PUT", "ann/shop", "-u :other").await.unwrap();
    assert!(!app.write(2, true).await && App::connect(cluster.ip(1)).await.is_none());
    let mut app = App(Connection::open((cluster.ip(1), PORT).into(), "shop", "ann", "other").await.unwrap());
    assert_eq!(app.read().await, Some([1].into()));

    for _ in 0..2 {
        cluster.tenants("DELETE", "ann/shop", "").await.unwrap();
    }
    assert!(!app.write(3, true).await);
    assert!(cluster.tenants("GET", "ann/shop/dump", "").await.unwrap_err().contains("no database shop"));
    cluster.tenants("PUT", "ann/shop", "").await.unwrap();
    assert_eq!(App::of(&cluster, 1).await.read().await, Some([].into()));
}

#[tokio::test]
async fn a_database_above_its_limit_can_only_shrink() {
    let cluster = Cluster::of_one(&[]).await;
    let mut app = App::of(&cluster, 1).await;
    cluster.tenants("PUT", "ann/shop/limits", r#"--json '{"connections":5}'"#).await.unwrap_err();
    cluster.tenants("PUT", "ann/shop/limits", r#"--json '{"size_bytes":2000000}'"#).await.unwrap();

    wait_until("writes are refused", async || app.insert_megabyte().await.err()).await;
    let usage = cluster.usage("ann/shop").await;
    assert_eq!((usage.connections, usage.reached_limits), (1, vec![ReachedLimit::Size]));

    app.run(doc! { "delete": "large", "deletes": [{ "q": {}, "limit": 0 }] }).await.unwrap();
    wait_until("writes continue", async || app.insert_megabyte().await.ok()).await;
}

#[tokio::test]
async fn a_dump_loads_into_a_tenant_with_other_names() {
    let cluster = Cluster::of_one(&[]).await;
    cluster.tenants("PUT", "bob/blog", "").await.unwrap();
    cluster.tenants("GET", "ann/shop/dump", "-o empty").await.unwrap();
    cluster.tenants("PUT", "bob/blog/dump", "-T empty").await.unwrap();

    let fill = r#"
        db.fs.files.insertMany([{ n: 1, price: Decimal128("1.10") }, { n: 2 }]);
        db.fs.files.insertOne({ n: 3, long: Long("9007199254740993"), whole: Double(1), zero: -0, nan: NaN, none: null,
            text: "a\0🐬", bytes: BinData(128, "AP8="), id: UUID(), day: new Date(-1), stamp: Timestamp({ t: 1, i: 2 }),
            pattern: /a/im, code: Code("f"), bounds: [MinKey(), MaxKey()], nested: { b: true, a: [[]] } });
        db.fs.files.createIndex({ n: 1 }, { unique: true });
        db.runCommand({ collMod: "fs.files", validator: { price: { $exists: true } } });
        db.createView("first", "fs.files", [{ $match: { n: 1 } }]);
        db.createCollection("weather", { timeseries: { timeField: "at" } });
        db.weather.createIndex({ degrees: 1 });
        db.weather.insertOne({ at: new Date(0) });
        db.createCollection("empty");"#;
    console(&cluster, "ann", "shop", fill).await;
    cluster.tenants("GET", "ann/shop/dump", "-o dump").await.unwrap();
    cluster.tenants("PUT", "bob/blog/dump", "-T dump").await.unwrap();

    let describe = "EJSON.stringify([db.getCollectionNames().sort(), db.fs.files.getIndexes(), db.weather.getIndexes(),
        db.fs.files.find().toArray(), db.first.find().toArray(), db.weather.find().toArray()], null, 0, { relaxed: false })";
    assert_eq!(console(&cluster, "bob", "blog", describe).await, console(&cluster, "ann", "shop", describe).await);

    cluster.shell("head -c -30 dump >cut; echo nonsense >text; : >nothing").await.unwrap();
    for file in ["cut", "text", "nothing"] {
        let refusal = cluster.tenants("PUT", "bob/blog/dump", &format!("-T {file}")).await.expect_err(file);
        assert!(refusal.contains("cannot load the dump"), "{refusal}");
    }
}

#[tokio::test]
async fn a_dump_lacks_everything_that_the_app_does_while_it_runs() {
    let cluster = Cluster::of_one(&[]).await;
    let mut app = App::of(&cluster, 1).await;
    // The dump waits in this collection until it is read, and comes to the numbers only afterwards.
    for _ in 0..70 {
        app.insert_megabyte().await.unwrap();
    }
    assert!(app.write(1, true).await);
    let mut server = admin(&cluster, 1).await;
    let mut history_seconds = async || {
        let reply = server.run("admin", doc! { "getParameter": 1, "minSnapshotHistoryWindowInSeconds": 1 }).await;
        reply.unwrap().get_i32("minSnapshotHistoryWindowInSeconds").unwrap()
    };

    let tenant = cluster.client(1).tenant("ann", "shop");
    let dump = tenant.dump().await.unwrap().bytes;
    assert!(history_seconds().await > 3600);
    app.run(doc! { "drop": "numbers" }).await.unwrap();
    assert!(app.write(2, true).await);
    let dump: Vec<_> = dump.try_collect().await.unwrap();

    assert!(dump[0].windows(11).any(|bytes| bytes == b"\x08snapshot\0\x01"), "backups look for this field");
    tenant.load(APP_PASSWORD, stream::iter(dump).map(Ok)).await.unwrap();
    assert_eq!(app.read().await, Some([1].into()));

    drop(tenant.dump().await.unwrap());
    wait_until("an abandoned dump releases the history", async || (history_seconds().await == 300).then_some(())).await;
}

#[tokio::test]
async fn the_client_restores_archives_and_tar_files() {
    let cluster = Cluster::of_one(&[]).await;
    let mut app = App::of(&cluster, 1).await;
    assert!(app.write(1, true).await);
    app.run(doc! { "create": "weather", "timeseries": { "timeField": "at" } }).await.unwrap();
    app.run(doc! { "insert": "weather", "documents": [{ "at": bson::DateTime::now() }] }).await.unwrap();
    let options = format!("{} --db shop", login("ann"));
    let dumps = format!(
        "/bin/dump-flynn-mongodb {options} >archive; gzip -k archive
        mongodump {options}; mv dump/shop dump/former; tar -C dump -cf dump.tar .; tar -cf empty.tar -T /dev/null
        mongodump {options} --gzip --out packed; touch packed/shop/._numbers.bson; tar -cf packed.tar packed
        mkdir backup; cp archive.gz backup/export; tar -czf dokku.tgz backup"
    );
    cluster.shell(&dumps).await.unwrap();

    for file in ["archive", "archive.gz", "dump.tar", "packed.tar", "dokku.tgz"] {
        assert!(app.write(2, true).await);
        cluster.shell(&format!("cat {file} | /bin/restore-flynn-mongodb {options}")).await.unwrap();
        assert_eq!(app.read().await, Some([1].into()), "{file}");
        assert_eq!(app.0.query("shop", doc! { "find": "weather" }).await.unwrap().len(), 1, "{file}");
    }
    cluster.shell(&format!("/bin/restore-flynn-mongodb {options} <empty.tar")).await.unwrap();
}

#[tokio::test]
async fn a_file_that_the_client_cannot_restore_changes_nothing() {
    let cluster = Cluster::of_one(&[]).await;
    let mut app = App::of(&cluster, 1).await;
    assert!(app.write(1, true).await);
    app.run(doc! { "create": "other" }).await.unwrap();
    let options = format!("{} --db shop", login("ann"));
    // The first name in an archive is in its table of contents.
    let dumps = format!(
        "/bin/dump-flynn-mongodb {options} >archive; head -c -30 archive >cut; gzip <archive >archive.gz
        head -c -30 archive.gz >cut.gz; perl -0777 -pe 's/shop/blog/' archive >several"
    );
    cluster.shell(&dumps).await.unwrap();
    assert!(app.write(2, true).await);

    let restore = async |file: &str| cluster.shell(&format!("/bin/restore-flynn-mongodb {options} <{file}")).await;
    for (file, cause) in [("cut", "is cut off"), ("cut.gz", "unexpected end of file"), ("several", "2 databases")] {
        let refusal = restore(file).await.expect_err(file);
        assert!(refusal.contains("nothing was restored") && refusal.contains(cause), "{refusal}");
        assert_eq!(app.read().await, Some([1, 2].into()), "{file}");
    }

    cluster.tenants("PUT", "ann/shop/limits", r#"--json '{"size_bytes":2000000}'"#).await.unwrap();
    wait_until("writes are refused", async || app.insert_megabyte().await.err()).await;
    let refusal = restore("archive").await.unwrap_err();
    assert_eq!(app.read().await, Some([1, 2].into()), "{refusal}");
    assert!(refusal.contains("above its size limit"), "{refusal}");
}
