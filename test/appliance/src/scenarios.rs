//! Faults during writes. A round has two or three faults, so the number of rounds is a third of `FLYNN_TEST_REPEAT`.

use std::io::Write as _;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::{APP_PASSWORD, Cluster, Engine, Roles, SERVICE, SqlEngine, Writers, wait_until};

/// A transaction has only a moment to finish, which a test on a busy machine can miss.
const MAX_SWITCH_OVERS: u64 = 4;
/// The test must notice a closed connection early in that moment.
const PING_INTERVAL: Duration = Duration::from_millis(10);

fn rounds() -> u32 {
    std::env::var("FLYNN_TEST_REPEAT").ok().and_then(|text| text.parse().ok()).unwrap_or(1_u32).div_ceil(3)
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Stop,
    Kill,
    Freeze,
    Partition,
}

/// Applies a fault to the primary and then to the sync. Writes must continue without the peer, which then rejoins.
async fn interrupt_primary_and_sync<E: Engine>(cluster: &mut Cluster<E>, writers: &Writers, fault: Fault) {
    for role in ["primary", "sync"] {
        let roles = cluster.wait_until_whole().await;
        let peer = if role == "primary" { roles.primary } else { roles.sync };
        writers.wait_until_written().await;

        let ip = cluster.ip(peer).to_string();
        let start = Instant::now();
        match fault {
            Fault::Stop => cluster.stop(peer).await,
            Fault::Kill => cluster.kill(&[peer]).await,
            Fault::Partition => cluster.partition(peer),
            Fault::Freeze => {
                cluster.freeze(peer);
                cluster.expire(peer).await;
            }
        }

        // A signal takes a moment to stop all threads, so the old primary may acknowledge one more write.
        wait_until("another peer leads", async || {
            let leader = cluster.discovery.leader(SERVICE).await.ok()??;
            (leader.host_port()?.0 != ip).then_some(())
        })
        .await;
        writers.wait_until_written().await;
        let _ =
            writeln!(std::io::stderr(), "{fault:?} of the {role}, peer {peer}: writes after {:.2?}", start.elapsed());

        match fault {
            Fault::Stop | Fault::Kill => cluster.start(peer),
            Fault::Freeze => cluster.thaw(peer),
            Fault::Partition => cluster.heal(peer),
        }
    }
}

/// Scales a singleton out, and then stops peers in order. Even writes that are not durable must survive.
pub async fn planned_changes<E: Engine>() -> Cluster<E> {
    let mut cluster = Cluster::<E>::of_one(&[]).await;
    let writers = Writers::start(&cluster, false).await;
    cluster.stop(1).await;
    for peer in 1..=3 {
        cluster.start(peer);
    }
    for _ in 0..rounds() {
        interrupt_primary_and_sync(&mut cluster, &writers, Fault::Stop).await;
    }
    writers.verify(&cluster).await;

    replace_standbys(&mut cluster).await;
    cluster
}

/// Stops the primary while one client is idle, one is about to commit, and one never ends its transaction.
pub async fn switch_over_during_transactions<E: SqlEngine>(cluster: &mut Cluster<E>) {
    for attempt in 1..=MAX_SWITCH_OVERS {
        let Roles { primary: old, sync, .. } = cluster.wait_until_whole().await;
        let log_start = cluster.log(old).len();
        let mut idle = E::connect(cluster.ip(old)).await.unwrap();
        let mut quick = E::connect(cluster.ip(old)).await.unwrap();
        let mut slow = E::connect(cluster.ip(old)).await.unwrap();

        // No other writer reaches these numbers.
        let [first, second, abandoned] = [0, 1, 2].map(|offset| (attempt << 32) + offset);
        assert!(quick.execute("BEGIN").await && quick.write(first, true).await);
        assert!(slow.execute("BEGIN").await && slow.write(abandoned, true).await);
        let finishing = async {
            while idle.execute("SELECT 1").await {
                tokio::time::sleep(PING_INTERVAL).await;
            }
            quick.write(second, true).await && quick.execute("COMMIT").await
        };
        let ((), is_committed) = tokio::join!(cluster.stop(old), finishing);

        cluster.wait_until_writable(sync).await;
        cluster.start(old);
        let primary = cluster.wait_until_whole().await.primary;
        let stored = E::connect(cluster.ip(primary)).await.unwrap().read().await.unwrap();
        assert!(!stored.contains(&abandoned));
        if is_committed {
            assert!(stored.contains(&first) && stored.contains(&second), "the commit is lost");
            let log = cluster.log(old).split_off(log_start);
            assert!(!log.contains(E::COPY_MESSAGE), "the old primary needed a copy");
            assert!(!log.contains("killing the server"), "the old primary did not shut down cleanly");
            return;
        }
    }
    panic!("each stop of the primary broke a short transaction");
}

/// Replaces the async and then the sync, as an update does. An app that keeps its connection must see no error.
pub async fn replace_standbys<E: Engine>(cluster: &mut Cluster<E>) {
    let primary = cluster.wait_until_whole().await.primary;
    let writers = Writers::on_kept_connections(cluster, primary).await;
    for _ in 0..rounds() {
        for role in ["async", "sync"] {
            let roles = cluster.wait_until_whole().await;
            let peer = if role == "sync" { roles.sync } else { roles.last };

            let start = Instant::now();
            cluster.stop(peer).await;
            writers.wait_until_written().await;
            let _ = writeln!(std::io::stderr(), "Replacement of the {role}: writes after {:.2?}", start.elapsed());
            cluster.start(peer);
        }
    }
    writers.verify(cluster).await;
}

/// Kills single peers, and then all at once.
pub async fn kills<E: Engine>() {
    let (mut cluster, _) = Cluster::<E>::of_three().await;
    let writers = Writers::start(&cluster, true).await;
    for _ in 0..rounds() {
        interrupt_primary_and_sync(&mut cluster, &writers, Fault::Kill).await;
        cluster.wait_until_whole().await;
        cluster.kill(&[1, 2, 3]).await;
        for peer in 1..=3 {
            cluster.start(peer);
        }
    }
    writers.verify(&cluster).await;
}

/// Returns the cluster, which is whole again.
pub async fn freezes<E: Engine>() -> Cluster<E> {
    let (mut cluster, _) = Cluster::<E>::of_three().await;
    let writers = Writers::start(&cluster, true).await;
    for _ in 0..rounds() {
        interrupt_primary_and_sync(&mut cluster, &writers, Fault::Freeze).await;
    }
    writers.verify(&cluster).await;
    cluster
}

/// Needs [`Engine::HAS_NETWORK`].
pub async fn partitions<E: Engine>() {
    let (mut cluster, _) = Cluster::<E>::of_three().await;
    let writers = Writers::start(&cluster, true).await;
    for _ in 0..rounds() {
        interrupt_primary_and_sync(&mut cluster, &writers, Fault::Partition).await;
    }
    writers.verify(&cluster).await;
}

/// Dumps a tenant from the primary and then from the sync, each while it is the only peer, and loads both dumps.
pub async fn dumps_of_the_last_peer<E: Engine>(user: &str, database: &str) {
    let (mut cluster, _) = Cluster::<E>::of_three().await;
    Writers::start(&cluster, true).await.verify(&cluster).await;
    let mut roles = cluster.wait_until_whole().await;
    let numbers = E::connect(cluster.ip(roles.primary)).await.unwrap().read().await.unwrap();

    let mut dumps = Vec::new();
    for is_primary in [true, false] {
        let (survivor, other) = if is_primary { (roles.primary, roles.sync) } else { (roles.sync, roles.primary) };
        cluster.kill(&[roles.last, other, survivor]).await;
        cluster.start(survivor);
        wait_until("the peer runs", async || {
            cluster.status(survivor).await?.database.filter(|it| it.running && it.user_exists && !it.read_write)
        })
        .await;

        let tenant = cluster.client(survivor).tenant(user, database);
        assert!(tenant.usage().await.unwrap().size_bytes > 0);
        assert!(tenant.remove().await.is_err(), "the peer takes no writes");
        dumps.push(tenant.dump_with_counts(true).await.unwrap().bytes.try_collect::<Vec<_>>().await.unwrap());

        cluster.start(other);
        cluster.start(roles.last);
        roles = cluster.wait_until_whole().await;
    }

    let tenant = cluster.client(roles.primary).tenant(user, database);
    for dump in dumps {
        tenant.remove().await.unwrap();
        tenant.ensure(APP_PASSWORD).await.unwrap();
        tenant.load(APP_PASSWORD, stream::iter(dump).map(Ok)).await.unwrap();

        // A write may have been on its way when the numbers were read.
        let restored = E::connect(cluster.ip(roles.primary)).await.unwrap().read().await.unwrap();
        assert!(restored.is_superset(&numbers), "{restored:?} lacks some of {numbers:?}");
    }
}
