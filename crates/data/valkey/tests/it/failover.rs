use flynn_test_appliance::{ADMIN_PASSWORD, APP_PASSWORD, Writers, scenarios, wait_until};
use flynn_valkey::{Connection, PORT};

use crate::{App, Cluster};

const MAX_HAND_OVERS: usize = 4;

async fn connect_as_administrator(cluster: &Cluster, peer: u8) -> Connection {
    Connection::open((cluster.ip(peer), PORT).into(), "flynn", ADMIN_PASSWORD).await.unwrap()
}

#[tokio::test]
async fn scaling_out_and_switching_over_lose_nothing() {
    scenarios::planned_changes::<App>().await;
}

#[tokio::test]
async fn confirmed_writes_survive_kills() {
    scenarios::kills::<App>().await;
}

#[tokio::test]
async fn confirmed_writes_survive_freezes() {
    scenarios::freezes::<App>().await;
}

#[tokio::test]
async fn partitions_lose_no_promised_write() {
    scenarios::partitions::<App>().await;
}

#[tokio::test]
async fn a_restarted_sync_takes_over_from_a_primary_that_stays_away() {
    let (mut cluster, roles) = Cluster::of_three().await;
    let writers = Writers::start(&cluster, true).await;

    cluster.kill(&[1, 2, 3]).await;
    cluster.start(roles.sync);
    cluster.start(roles.last);

    writers.wait_until_written().await;
    cluster.start(4);
    writers.verify(&cluster).await;
}

#[tokio::test]
async fn writes_stop_while_the_sync_is_behind() {
    let (cluster, roles) = Cluster::of_three().await;
    let write = async || App::of(&cluster, roles.primary).await.call("INCR n").await;
    let mut stray = App::of(&cluster, roles.last).await;

    // A paused replica applies nothing, but still sends heartbeats.
    let mut sync = connect_as_administrator(&cluster, roles.sync).await;
    sync.call(&["CLIENT", "PAUSE", "600000", "WRITE"]).await.unwrap();
    wait_until("writes are refused", async || write().await.err().filter(|err| err.contains("NOREPLICAS"))).await;
    wait_until("the peer says why", async || cluster.log(roles.primary).find("the sync is behind")).await;

    sync.call(&["CLIENT", "UNPAUSE"]).await.unwrap();
    wait_until("writes continue", async || write().await.ok()).await;
    wait_until("the standby disconnects its client", async || stray.call("PING").await.err()).await;
}

#[tokio::test]
async fn a_write_waits_without_an_error_for_a_sync_that_catches_up_or_restarts() {
    let (mut cluster, roles) = Cluster::of_three().await;
    let mut app = App::of(&cluster, roles.primary).await;
    let mut sync = connect_as_administrator(&cluster, roles.sync).await;
    let mut primary = connect_as_administrator(&cluster, roles.primary).await;

    sync.call(&["CLIENT", "PAUSE", "600000", "WRITE"]).await.unwrap();
    let has_stopped = || cluster.log(roles.primary).contains("the sync is behind");
    let writing = async {
        while !cluster.log(roles.primary).contains("the sync has caught up") {
            app.call("INCR n").await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    let catching_up = async {
        wait_until("a write waits", async || {
            let is_waiting = !primary.call(&["INFO", "clients"]).await.unwrap().contains("blocked_clients:0");
            (has_stopped() && is_waiting).then_some(())
        })
        .await;
        sync.call(&["CLIENT", "UNPAUSE"]).await.unwrap();
    };
    tokio::join!(writing, catching_up);

    for (password, generation, refusal) in
        [(APP_PASSWORD, 1, "only the peers"), (ADMIN_PASSWORD, 99, "takes no writes")]
    {
        let request = format!("curl -s -u :{password} -X POST leader.db.discoverd:6380/generations/{generation}/hold");
        let response = cluster.shell(&request).await.unwrap();
        assert!(response.contains(refusal), "{response}");
    }

    // Without an async, the same sync returns, and no new generation ends the wait.
    let writers = Writers::on_kept_connections(&cluster, roles.primary).await;
    cluster.stop(roles.last).await;
    cluster.stop(roles.sync).await;
    cluster.start(roles.sync);
    writers.wait_until_written().await;
}

#[tokio::test]
async fn a_volume_that_lost_its_data_does_not_start_empty() {
    let mut cluster = Cluster::of_one(&[]).await;
    cluster.stop(1).await;
    std::fs::remove_dir_all(cluster.volume(1).join("db")).unwrap();

    cluster.start(1);

    wait_until("the peer refuses", async || cluster.log(1).find("DataLost")).await;
}

#[tokio::test]
async fn a_server_comes_back_after_a_power_cut_has_torn_its_last_write() {
    let mut cluster = Cluster::of_one(&[]).await;
    let file = cluster.volume(1).join("db/appendonlydir/appendonly.aof.1.incr.aof");
    for (count, torn) in [("1", ""), ("2", "*2\r\n$4\r\nIN")] {
        App::of(&cluster, 1).await.call("INCR n").await.unwrap();
        cluster.stop(1).await;
        std::fs::write(&file, [&std::fs::read(&file).unwrap(), torn.as_bytes(), &[0; 300]].concat()).unwrap();

        cluster.start(1);
        cluster.wait_until_writable(1).await;
        assert_eq!(App::of(&cluster, 1).await.call("GET n").await.unwrap(), count);
    }
}

#[tokio::test]
async fn a_peer_that_has_lost_the_others_can_be_backed_up() {
    scenarios::dumps_of_the_last_peer::<App>("default", "0").await;
}

#[tokio::test]
async fn a_primary_that_is_stopped_waits_only_for_a_sync_that_lacks_writes() {
    for is_behind in [false, true] {
        let (cluster, roles) = Cluster::of_three().await;
        let has_waited = || cluster.log(roles.primary).contains("Waiting for replicas before shutting down");
        let mut app = App::of(&cluster, roles.primary).await;
        let mut sync = connect_as_administrator(&cluster, roles.sync).await;
        if is_behind {
            sync.call(&["CLIENT", "PAUSE", "600000", "WRITE"]).await.unwrap();
        }

        let mut last = app.call("INCR orders").await.unwrap();
        let writing = async {
            loop {
                match app.call("INCR orders").await {
                    Ok(count) => last = count,
                    Err(err) => return err,
                }
            }
        };
        let catching_up = async {
            if is_behind {
                wait_until("the primary waits", async || has_waited().then_some(())).await;
                sync.call(&["CLIENT", "UNPAUSE"]).await.unwrap();
            }
        };
        let primary = cluster.client(roles.primary);
        let (stopped, error, ()) = tokio::join!(primary.stop(), writing, catching_up);
        stopped.unwrap();
        assert!(!error.contains("NOREPLICAS") && !error.contains("READONLY"), "{error}");

        cluster.wait_until_writable(roles.sync).await;
        assert_eq!(App::of(&cluster, roles.sync).await.call("GET orders").await, Ok(last));
        // On a busy machine, a healthy sync may be too slow as well.
        let was_late = cluster.log(roles.primary).contains("the sync has not confirmed");
        assert!(was_late || !has_waited());
    }
}

#[tokio::test]
async fn clients_that_wait_for_confirmations_do_not_delay_the_stop_of_the_primary() {
    // The hand-over takes only a moment for these clients, which a busy machine can miss.
    for _ in 0..MAX_HAND_OVERS {
        let (cluster, roles) = Cluster::of_three().await;
        let mut careful = App::of(&cluster, roles.primary).await;
        let mut hopeless = App::of(&cluster, roles.primary).await;
        let mut sync = connect_as_administrator(&cluster, roles.sync).await;
        let mut primary = connect_as_administrator(&cluster, roles.primary).await;

        // The sync confirms nothing until just before the stop.
        sync.call(&["CONFIG", "SET", "appendfsync", "no"]).await.unwrap();
        careful.call("INCR orders").await.unwrap();
        let stopping = async {
            let waiting = async || primary.call(&["INFO", "clients"]).await.unwrap().find("blocked_clients:2");
            wait_until("both clients wait", waiting).await;
            sync.call(&["CONFIG", "SET", "appendfsync", "everysec"]).await.unwrap();
            cluster.client(roles.primary).stop().await.unwrap();
        };
        let (confirmation, no_answer, ()) =
            tokio::join!(careful.call("WAITAOF 1 1 0"), hopeless.call("WAIT 2 0"), stopping);
        no_answer.unwrap_err();

        cluster.wait_until_writable(roles.sync).await;
        assert_eq!(App::of(&cluster, roles.sync).await.call("GET orders").await.unwrap(), "1");
        if confirmation.as_deref() == Ok("1\n1") && cluster.log(roles.primary).contains("the sync has all writes") {
            return;
        }
    }
    panic!("in each hand-over, the primary waited for the sync, or left a client without its confirmation");
}

#[tokio::test]
async fn a_long_script_that_runs_during_a_stop_is_finished_first() {
    const SCRIPT: &str = "redis.call('INCR', 'orders')
        local deadline = redis.call('TIME')[1] + 3
        while tonumber(redis.call('TIME')[1]) < deadline do end
        return 'finished'";

    let (cluster, roles) = Cluster::of_three().await;
    let mut app = App::of(&cluster, roles.primary).await;
    let mut primary = connect_as_administrator(&cluster, roles.primary).await;
    primary.call(&["CONFIG", "SET", "busy-reply-threshold", "10"]).await.unwrap();

    let stopping = async {
        let busy = async || primary.call(&["DBSIZE"]).await.err().filter(|err| err.to_string().contains("BUSY"));
        wait_until("the script runs", busy).await;
        cluster.client(roles.primary).stop().await.unwrap();
    };
    let (result, ()) = tokio::join!(app.0.call(&["EVAL", SCRIPT, "0"]), stopping);

    assert_eq!(result.unwrap(), "finished");
    cluster.wait_until_writable(roles.sync).await;
    assert_eq!(App::of(&cluster, roles.sync).await.call("GET orders").await.unwrap(), "1");
}
