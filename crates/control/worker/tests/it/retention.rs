//! What a cluster remembers, and what not.

use std::time::{Duration, Instant};

use flynn_types::controller::{Deployment, DeploymentStatus, Event, Job};
use flynn_worker::{Keep, prune};
use sqlx::PgPool;

use crate::cluster::{Cluster, Scheduler};

/// Jobs that crashed in a week, for an app that crashes again and again.
const CRASHES: i64 = 100_000;

async fn count(pool: &PgPool, table: &str) -> i64 {
    let count = sqlx::AssertSqlSafe(format!("SELECT count(*) FROM {table}"));
    sqlx::query_scalar(count).fetch_one(pool).await.expect(table)
}

#[tokio::test]
#[expect(clippy::print_stderr, reason = "the times are a result")]
async fn a_hundred_thousand_dead_jobs_slow_nothing_and_are_forgotten() {
    let cluster = Cluster::start().await;
    let _scheduler = Scheduler::start(&cluster);
    let worker = cluster.worker().await;
    let (app, release) = cluster.running("crashing", "one-by-one", &[("web", 2)]).await;
    let next = cluster.release(&app, &["web"]).await;
    let deployment = cluster.deploy(&app, &next).await;
    cluster.over(&deployment).await;
    let pool = PgPool::connect_with(cluster.database.options()).await.expect("connect");
    let history = "INSERT INTO job_cache (cluster_id, app_id, release_id, process_type, state, created_at, updated_at)
        SELECT 'host-' || n, $1::uuid, $2::uuid, 'web', 'down', at, at
        FROM generate_series(1, $3) n, LATERAL (SELECT now() - interval '7 days' * n / $3 AS at) time";
    let history = sqlx::query(history).bind(&app.id).bind(&release.id).bind(CRASHES).execute(&pool);
    history.await.expect("a history");
    let told = "INSERT INTO events (app_id, object_type, object_id, data, created_at)
        SELECT app_id, 'job', job_id, '{}', created_at FROM job_cache WHERE state = 'down' ORDER BY created_at";
    cluster.sql(told).await;
    cluster.sql("UPDATE events SET created_at = now() - interval '1 year' WHERE object_type = 'deployment'").await;
    cluster.sql("ANALYZE").await;

    // What a scheduler asks for when it starts, and a deployment, with all of that still there.
    let began = Instant::now();
    assert_eq!(cluster.controller().active_jobs().await.expect("jobs").expect("a list").len(), 2);
    cluster.controller().active_formations().await.expect("formations");
    let back = cluster.deploy(&app, &release).await;
    assert_eq!(cluster.over(&back).await.status, Some(DeploymentStatus::Complete));
    let took = began.elapsed();
    eprintln!("with {CRASHES} dead jobs: lists and a deployment of two jobs in {took:?}");
    assert!(took < flynn_test_support::timeout::seconds(5), "{took:?}");

    let began = Instant::now();
    let keep = Keep { jobs: 100, ..Keep::default() };
    let rows = prune(&pool, keep).await.expect("prune");
    eprintln!("{rows} rows are forgotten in {:?}", began.elapsed());
    let jobs: Vec<Job> = cluster.get("/apps/crashing/jobs").await;
    let last_hour = CRASHES / 7 / 24 + 1;
    assert!((100..last_hour + 110).contains(&i64::try_from(jobs.len()).unwrap()), "{}", jobs.len());
    let days = CRASHES * 3 / 7 + 100;
    assert!(count(&pool, "events WHERE object_type = 'job'").await <= days);
    // However old: what a deployment is, its events say.
    let read: Deployment = cluster.get(&format!("/deployments/{}", deployment.id)).await;
    assert_eq!(read.status, Some(DeploymentStatus::Complete));
    worker.stop().await;
}

#[tokio::test]
async fn what_runs_and_what_people_did_last_is_kept_and_the_rest_of_apps_that_are_gone_goes() {
    let cluster = Cluster::start().await;
    let _scheduler = Scheduler::start(&cluster);
    let _worker = cluster.worker().await;
    let (app, first) = cluster.running("shop", "one-by-one", &[("web", 1)]).await;
    let mut deployments = Vec::new();
    let second = cluster.release(&app, &["web"]).await;
    for release in [&second, &first, &second] {
        let deployment = cluster.deploy(&app, release).await;
        cluster.over(&deployment).await;
        deployments.push(deployment.id);
    }
    let pool = PgPool::connect_with(cluster.database.options()).await.expect("connect");
    let none = Duration::ZERO;
    let keep = Keep {
        jobs: 1,
        jobs_for: none,
        deployments: 2,
        deployments_for: none,
        course_for: none,
        events_for: none,
        step: 2,
    };
    assert!(prune(&pool, keep).await.expect("prune") > 0);
    let known: Vec<Deployment> = cluster.get("/apps/shop/deployments").await;
    let known: Vec<_> = known.into_iter().map(|known| (known.id, known.status.expect("a status").as_str())).collect();
    assert_eq!(known, [(deployments[2].clone(), "complete"), (deployments[1].clone(), "complete")]);
    let jobs: Vec<Job> = cluster.get("/apps/shop/jobs").await;
    let states: Vec<_> = jobs.iter().map(|job| job.state.expect("a state").as_str()).collect();
    assert_eq!((states.len(), states.iter().filter(|state| **state == "up").count()), (2, 1), "{states:?}");
    let events: Vec<Event> = cluster.get("/events?object_types=job").await;
    assert_eq!(events.len(), 1, "that the job which runs is up");
    assert_eq!(count(&pool, "scale_requests").await, 0);
    assert_eq!(prune(&pool, keep).await.expect("prune"), 0, "once is enough");

    // One at a time.
    let mut other = cluster.database.connect().await;
    let lock = "SELECT pg_advisory_lock(hashtext('flynn'), hashtext('retention'))";
    sqlx::query(lock).execute(&mut other).await.expect("lock");
    cluster.http.send(http::Method::DELETE, "/apps/shop").await.expect("ordered");
    crate::cluster::until("the app is gone", async || {
        let apps = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM apps WHERE deleted_at IS NULL");
        (apps.fetch_one(&pool).await.expect("apps") == 0).then_some(())
    })
    .await;
    assert_eq!(prune(&pool, keep).await.expect("prune"), 0, "another worker is at it");
    drop(other);
    crate::cluster::until("all is forgotten", async || {
        prune(&pool, keep).await.expect("prune");
        (count(&pool, "job_cache").await + count(&pool, "deployments").await == 0).then_some(())
    })
    .await;
}
