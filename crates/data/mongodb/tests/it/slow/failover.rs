use flynn_test_appliance::{APP_PASSWORD, Engine as _, scenarios, wait_until};

use crate::{App, Cluster};

#[tokio::test]
async fn scaling_out_and_switching_over_lose_nothing() {
    scenarios::planned_changes::<App>().await;
}

/// Every restart gives a peer a new address, also when all three restart at once.
#[tokio::test]
async fn acknowledged_writes_survive_kills() {
    scenarios::kills::<App>().await;
}

#[tokio::test]
async fn acknowledged_writes_survive_freezes() {
    scenarios::freezes::<App>().await;
}

#[tokio::test]
async fn acknowledged_writes_survive_partitions() {
    scenarios::partitions::<App>().await;
}

#[tokio::test]
async fn a_driver_follows_the_primary_without_an_error() {
    let (cluster, roles) = Cluster::of_three().await;
    let script = format!(
        "mongo 'mongodb://ann:{APP_PASSWORD}@db.discoverd:27017/shop?replicaSet=rs0' --quiet --eval '
            const first = db.hello().me;
            for (let n = 0; db.hello().me == first; n++) db.numbers.insertOne({{ _id: Long.fromNumber(n) }});
            db.numbers.insertOne({{ _id: Long.fromNumber(-1) }}).acknowledged'"
    );

    let switch_over = async {
        let mut app = App::of(&cluster, roles.primary).await;
        wait_until("the driver writes", async || app.read().await?.pop_first()).await;
        cluster.shell("curl -fsS -X POST leader.db.discoverd:27018/stop").await.unwrap();
    };
    let (output, ()) = tokio::join!(cluster.shell(&script), switch_over);

    assert_eq!(output.as_deref(), Ok("true"));
}

#[tokio::test]
async fn a_peer_that_has_lost_the_others_can_be_backed_up() {
    scenarios::dumps_of_the_last_peer::<App>("ann", "shop").await;
}
