use flynn_test_appliance::{ADMIN_PASSWORD, APP_PASSWORD};
use flynn_types::database::ReachedLimit;

use crate::{App, Cluster};

const TENANT: &str = "default/0";

/// Runs a program of the image with the options that `flynn redis` passes.
async fn tool(cluster: &Cluster, program: &str, rest: &str) -> Result<String, String> {
    cluster.shell(&format!("{program} -h db.discoverd -a {APP_PASSWORD} {rest}")).await
}

#[tokio::test]
async fn a_restored_dump_reaches_the_disk_of_the_sync() {
    let (mut cluster, roles) = Cluster::of_three().await;
    let mut app = App::of(&cluster, roles.primary).await;
    for command in ["SET a 1 EXAT 4000000000", "XADD s 1-1 f v", "XGROUP CREATE s g 0", "SELECT 7", "RPUSH l x y"] {
        app.call(command).await.unwrap();
    }
    let library = "#!lua name=l\nredis.register_function('f', function() return 5 end)";
    app.0.call(&["FUNCTION", "LOAD", library]).await.unwrap();
    assert_eq!(tool(&cluster, "/bin/dump-flynn-redis", ">dump").await.unwrap(), "");
    tool(&cluster, "redis-cli", "-e MSET a 2 later 3").await.unwrap();

    assert_eq!(tool(&cluster, "/bin/restore-flynn-redis", "<dump").await.unwrap(), "");

    cluster.kill(&[1, 2, 3]).await;
    cluster.start(roles.sync);
    cluster.start(roles.last);
    cluster.wait_until_writable(roles.sync).await;
    let mut app = App::of(&cluster, roles.sync).await;
    for (command, expected) in [
        ("MGET a later", "1"),
        ("EXPIRETIME a", "4000000000"),
        ("XREADGROUP GROUP g c STREAMS s >", "s\n1-1\nf\nv"),
        ("FCALL f 0", "5"),
        ("SELECT 7", "OK"),
        ("LRANGE l 0 -1", "x\ny"),
    ] {
        assert_eq!(app.call(command).await.unwrap(), expected, "{command}");
    }
}

#[tokio::test]
async fn a_stream_is_restored_while_the_app_keeps_adding_to_it() {
    let cluster = Cluster::of_one(&[]).await;
    let mut app = App::of(&cluster, 1).await;
    let fill = "for id = 1, 5000 do redis.call('XADD', 'events', id, 'f', 'v') end return 1";
    app.0.call(&["EVAL", fill, "0"]).await.unwrap();
    for command in ["XGROUP CREATE events workers 0", "EXPIREAT events 4000000000", "XADD other 1-1 f v"] {
        app.call(command).await.unwrap();
    }
    tool(&cluster, "/bin/dump-flynn-redis", ">dump").await.unwrap();

    let mut writer = App::of(&cluster, 1).await;
    let keep_adding = async { while writer.call("XADD events * f v").await.is_ok() {} };
    tokio::select! {
        restored = tool(&cluster, "/bin/restore-flynn-redis", "<dump") => assert_eq!(restored.unwrap(), ""),
        () = keep_adding => panic!("the app cannot write"),
    }

    for (command, expected) in [
        ("XRANGE events 5000 5000", "5000-0\nf\nv"),
        ("XREADGROUP GROUP workers one COUNT 1 STREAMS events >", "events\n1-0\nf\nv"),
        ("EXPIRETIME events", "4000000000"),
        ("XLEN other", "1"),
        ("DBSIZE", "2"),
    ] {
        assert_eq!(app.call(command).await.unwrap(), expected, "{command}");
    }
}

#[tokio::test]
async fn a_packed_dump_is_restored() {
    let cluster = Cluster::of_one(&[]).await;
    let mut app = App::of(&cluster, 1).await;
    app.call("SET a original").await.unwrap();
    tool(&cluster, "/bin/dump-flynn-redis", ">dump.rdb").await.unwrap();

    let zip = r#"perl -MIO::Compress::Zip=zip -e 'zip "dump.rdb", "-"'"#;
    for input in ["gzip <dump.rdb", "xz <dump.rdb", "tar -c dump.rdb | zstd", zip] {
        app.call("SET a changed").await.unwrap();

        tool(&cluster, "/bin/restore-flynn-redis", &format!("< <({input})")).await.expect(input);

        assert_eq!(app.call("GET a").await.unwrap(), "original", "{input}");
    }
}

#[tokio::test]
async fn a_dump_that_cannot_be_loaded_changes_nothing() {
    let mut cluster = Cluster::of_one(&[]).await;
    let mut app = App::of(&cluster, 1).await;
    app.call("SET a original").await.unwrap();
    cluster.tenants("GET", "default/0/dump", "-o dump").await.unwrap();
    app.call("SETRANGE large 30000000 x").await.unwrap();
    cluster.tenants("GET", "default/0/dump", "-o large").await.unwrap();

    cluster.tenants("DELETE", TENANT, "").await.unwrap();
    cluster.stop(1).await;
    cluster.start_with(1, &[("SERVER_MEMORY", "32MB")]);
    cluster.wait_until_writable(1).await;
    let mut app = App::of(&cluster, 1).await;
    assert_eq!(app.call("SETNX a changed").await.unwrap(), "1");

    for (input, reason) in [
        ("true", "not an RDB dump"),
        ("head -c -12 dump", "damaged"),
        ("xz <dump | head -c -9", "damaged"),
        ("sed s/original/origimal/ dump", "damaged"),
        ("sed 1s/REDIS0011/REDIS0012/ dump", "damaged"),
        ("sed 1s/REDIS0011/VALKEY080/ dump", "too new"),
        ("cat large", "more than the server's 16 MB"),
    ] {
        let message =
            cluster.tenants("PUT", "default/0/dump", &format!("--data-binary @<({input})")).await.unwrap_err();
        assert!(message.contains(reason) && !message.contains("AUTH"), "{input}: {message}");
        assert_eq!(app.call("GET a").await.unwrap(), "changed");
    }
    cluster.tenants("PUT", "default/0/dump", "-T dump").await.unwrap();
    assert_eq!(app.call("GET a").await.unwrap(), "original");
    cluster.shell("dump-flynn-redis -h db.discoverd -a wrong").await.unwrap_err();
}

#[tokio::test]
async fn a_dump_of_redis_8_is_restored_unless_it_uses_a_newer_feature() {
    let cluster = Cluster::of_one(&[]).await;
    let cases = flynn_test_support::checkout::path("test/cases/dumps-of-other-programs").display().to_string();
    cluster.copy_for_shell(&format!("{cases}/redis-8.8.rdb"));
    cluster.copy_for_shell(&format!("{cases}/redis-8.8-expiring-field.rdb"));

    tool(&cluster, "/bin/restore-flynn-redis", "<redis-8.8.rdb").await.unwrap();
    let refusal = tool(&cluster, "/bin/restore-flynn-redis", "<redis-8.8-expiring-field.rdb").await.unwrap_err();

    assert!(refusal.contains("fields that expire"), "{refusal}");
    assert_eq!(App::of(&cluster, 1).await.call("HGET fish cod").await.unwrap(), "1");
}

#[tokio::test]
async fn an_app_cannot_administer_its_server() {
    let cluster = Cluster::of_one(&[]).await;
    cluster.tenants("PUT", TENANT, "").await.unwrap();
    let mut app = App::of(&cluster, 1).await;

    let migrate = format!("MIGRATE {} 6379 a 0 1", cluster.ip(1));
    let commands = "REPLICAOF NO ONE,CONFIG GET *,CONFIG SET appendonly no,SHUTDOWN,DEBUG SLEEP 0,MODULE LIST,ACL LIST,\
        REPLCONF ACK 1,PSYNC ? -1,FAILOVER,CLIENT PAUSE 1,CLIENT KILL TYPE replica";
    for command in commands.split(',').chain([migrate.as_str()]) {
        let refusal = app.call(command).await.unwrap_err();
        assert!(refusal.contains("NOPERM") || refusal.contains("not allowed"), "{refusal}");
    }
    for command in ["INFO everything", "EVAL return(1) 0", "CLIENT LIST", "CLIENT SETNAME a", "SLOWLOG GET", "FLUSHDB"]
    {
        assert!(!app.call(command).await.unwrap().contains(ADMIN_PASSWORD), "{command}");
    }
}

/// Writes 30 MB, and returns the first error.
async fn fill(app: &mut App) -> Result<(), String> {
    for number in 0..300 {
        app.call(&format!("SETRANGE {number} 100000 x")).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_full_server_refuses_writes_and_keeps_its_keys() {
    let cluster = Cluster::of_one(&[("SERVER_MEMORY", "32MB")]).await;
    let mut app = App::of(&cluster, 1).await;

    assert!(fill(&mut app).await.unwrap_err().contains("OOM"));

    assert_eq!(cluster.usage(TENANT).await.reached_limits, [ReachedLimit::Size]);
    assert_eq!(app.call("DEL 0").await.unwrap(), "1");
}

#[tokio::test]
async fn a_full_server_restores_its_own_dump_and_can_be_cloned() {
    let cluster = Cluster::of_one(&[("SERVER_MEMORY", "32MB")]).await;
    let fill = include_str!("../../../../../test/cases/redis-full/fill.sh");
    let refusals = tool(&cluster, "redis-cli", &format!("--pipe < <({fill}) 2>&1 | uniq")).await.unwrap_err();
    assert!(refusals.contains("OOM"), "{refusals}");
    let mut app = App::of(&cluster, 1).await;
    let length = app.call("LLEN jobs").await.unwrap();
    tool(&cluster, "dump-flynn-redis", ">dump").await.unwrap();

    assert_eq!(tool(&cluster, "restore-flynn-redis", "<dump").await.unwrap(), "");
    assert_eq!(app.call("LLEN jobs").await.unwrap(), length);

    app.call("FLUSHALL SYNC").await.unwrap();
    cluster.tenants("PUT", "default/0/dump", "-T dump").await.unwrap();
    assert_eq!(app.call("LLEN jobs").await.unwrap(), length);
}

#[tokio::test]
async fn values_that_are_larger_than_a_request_may_be_are_restored() {
    let cluster = Cluster::of_one(&[("SERVER_MEMORY", "64MB")]).await;
    let mut app = App::of(&cluster, 1).await;
    let element = "e".repeat(600_000);
    for commands in [vec!["SETRANGE k 20000000 end".to_owned()], vec![format!("RPUSH k {element}"); 30]] {
        app.call("FLUSHALL SYNC").await.unwrap();
        for command in &commands {
            app.call(command).await.unwrap();
        }
        tool(&cluster, "dump-flynn-redis", ">dump").await.unwrap();
        let before = tool(&cluster, "redis-cli", "DUMP k | md5sum").await.unwrap();

        tool(&cluster, "restore-flynn-redis", "<dump").await.unwrap();

        assert_eq!(tool(&cluster, "redis-cli", "DUMP k | md5sum").await.unwrap(), before);
    }
}

#[tokio::test]
async fn the_empty_dump_that_a_backup_stores_for_a_cache_loads() {
    let cluster = Cluster::of_one(&[("CACHE", "true")]).await;
    let mut app = App::of(&cluster, 1).await;
    app.call("SET a 1").await.unwrap();
    cluster.shell(r"printf 'REDIS0009\xff\0\0\0\0\0\0\0\0' >dump").await.unwrap();

    cluster.tenants("PUT", "default/0/dump", "-T dump").await.unwrap();

    assert_eq!(app.call("DBSIZE").await.unwrap(), "0");
}

#[tokio::test]
async fn a_cache_evicts_and_restarts_empty_on_any_volume() {
    let vars = [("CACHE", "true"), ("SERVER_MEMORY", "32MB")];
    let mut cluster = Cluster::of_one(&vars).await;
    fill(&mut App::of(&cluster, 1).await).await.unwrap();
    tool(&cluster, "dump-flynn-redis", ">dump").await.unwrap();

    for volume in [1, 2] {
        cluster.kill(&[1]).await;
        cluster.start_with(volume, &vars);
        cluster.wait_until_writable(volume).await;
        assert_eq!(App::of(&cluster, volume).await.call("DBSIZE").await.unwrap(), "0");
    }
}
