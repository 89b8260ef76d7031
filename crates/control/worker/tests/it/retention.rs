//! Pruning of old history.

use std::time::{Duration, Instant};

use chrono::TimeDelta;
use flynn_types::controller::{Deployment, DeploymentStatus, Event, Job};
use flynn_types::router::Route;
use flynn_worker::{RetentionPolicy, prune};
use http::Method;
use serde_json::json;
use sqlx::PgPool;

use crate::cluster::{Cluster, Scheduler, wait_until};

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
    let started_at = Instant::now();
    let deployment = cluster.deploy(&app, &next).await;
    cluster.wait_until_finished(&deployment).await;
    let without_history = started_at.elapsed();
    let pool = PgPool::connect_with(cluster.database.options()).await.expect("connect");
    let history = "INSERT INTO job_cache (cluster_id, app_id, release_id, process_type, state, created_at, updated_at)
        SELECT 'host-' || n, $1::uuid, $2::uuid, 'web', 'down', at, at
        FROM generate_series(1, $3) n, LATERAL (SELECT now() - interval '7 days' * n / $3 AS at) time";
    let history = sqlx::query(history).bind(&app.id).bind(&release.id).bind(CRASHES).execute(&pool);
    history.await.expect("a history");
    let insert_events = "INSERT INTO events (app_id, object_type, object_id, data, created_at)
        SELECT app_id, 'job', job_id, '{}', created_at FROM job_cache WHERE state = 'down' ORDER BY created_at";
    cluster.sql(insert_events).await;
    cluster.sql("UPDATE events SET created_at = now() - interval '1 year' WHERE object_type = 'deployment'").await;
    cluster.sql("ANALYZE").await;

    // Time a scheduler's startup queries and a deployment before pruning.
    let started_at = Instant::now();
    assert_eq!(cluster.controller().active_jobs().await.expect("jobs").expect("a list").len(), 2);
    cluster.controller().active_formations().await.expect("formations");
    let back = cluster.deploy(&app, &release).await;
    assert_eq!(cluster.wait_until_finished(&back).await.status, Some(DeploymentStatus::Complete));
    let took = started_at.elapsed();
    eprintln!("with {CRASHES} dead jobs: lists and a deployment of two jobs in {took:?}");
    // The first deployment shows how busy the machine is.
    assert!(took < without_history * 3 + flynn_test_support::timeout::seconds(5), "{took:?} after {without_history:?}");

    let started_at = Instant::now();
    let policy = RetentionPolicy { jobs: 100, ..RetentionPolicy::default() };
    let rows = prune(&pool, policy).await.expect("prune");
    eprintln!("{rows} rows are forgotten in {:?}", started_at.elapsed());
    let jobs: Vec<Job> = cluster.get("/apps/crashing/jobs").await;
    let last_hour = CRASHES / 7 / 24 + 1;
    assert!((100..last_hour + 110).contains(&i64::try_from(jobs.len()).unwrap()), "{}", jobs.len());
    let days = CRASHES * 3 / 7 + 100;
    assert!(count(&pool, "events WHERE object_type = 'job'").await <= days);
    // A deployment's status comes from its events, so they are kept at any age.
    let read: Deployment = cluster.get(&format!("/deployments/{}", deployment.id)).await;
    assert_eq!(read.status, Some(DeploymentStatus::Complete));
    worker.stop().await;
}

#[tokio::test]
async fn running_jobs_and_recent_history_are_kept_until_the_app_is_deleted() {
    let cluster = Cluster::start().await;
    let _scheduler = Scheduler::start(&cluster);
    let _worker = cluster.worker().await;
    let (app, first) = cluster.running("shop", "one-by-one", &[("web", 1)]).await;
    let mut deployments = Vec::new();
    let second = cluster.release(&app, &["web"]).await;
    for release in [&second, &first, &second] {
        let deployment = cluster.deploy(&app, release).await;
        cluster.wait_until_finished(&deployment).await;
        deployments.push(deployment.id);
    }
    let pool = PgPool::connect_with(cluster.database.options()).await.expect("connect");
    let none = Duration::ZERO;
    let policy = RetentionPolicy {
        jobs: 1,
        jobs_min_age: none,
        deployments: 2,
        deployments_min_age: none,
        scaling_ttl: none,
        events_ttl: none,
        batch_size: 2,
    };
    assert!(prune(&pool, policy).await.expect("prune") > 0);
    let remaining: Vec<Deployment> = cluster.get("/apps/shop/deployments").await;
    let remaining: Vec<_> =
        remaining.into_iter().map(|remaining| (remaining.id, remaining.status.expect("a status").as_str())).collect();
    assert_eq!(remaining, [(deployments[2].clone(), "complete"), (deployments[1].clone(), "complete")]);
    let jobs: Vec<Job> = cluster.get("/apps/shop/jobs").await;
    let states: Vec<_> = jobs.iter().map(|job| job.state.expect("a state").as_str()).collect();
    assert_eq!((states.len(), states.iter().filter(|state| **state == "up").count()), (2, 1), "{states:?}");
    let events: Vec<Event> = cluster.get("/events?object_types=job").await;
    assert_eq!(events.len(), 1, "that the job which runs is up");
    assert_eq!(count(&pool, "scale_requests").await, 0);
    assert_eq!(prune(&pool, policy).await.expect("prune"), 0, "once is enough");

    // One at a time.
    let mut other = cluster.database.connect().await;
    let lock = "SELECT pg_advisory_lock(hashtext('flynn'), hashtext('retention'))";
    sqlx::query(lock).execute(&mut other).await.expect("lock");
    cluster.http.send(Method::DELETE, "/apps/shop").await.expect("ordered");
    wait_until("the app is gone", async || {
        let apps = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM apps WHERE deleted_at IS NULL");
        (apps.fetch_one(&pool).await.expect("apps") == 0).then_some(())
    })
    .await;
    assert_eq!(prune(&pool, policy).await.expect("prune"), 0, "another worker is at it");
    drop(other);
    wait_until("all is forgotten", async || {
        prune(&pool, policy).await.expect("prune");
        (count(&pool, "job_cache").await + count(&pool, "deployments").await == 0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn an_app_that_was_deployed_and_purged_leaves_only_its_own_record_in_the_end() {
    let cluster = Cluster::start().await;
    let scheduler = Scheduler::start(&cluster);
    let _worker = cluster.worker().await;
    let pool = PgPool::connect_with(cluster.database.options()).await.expect("connect");

    let (app, _) = cluster.running("preview", "one-by-one", &[("web", 1)]).await;
    let next = cluster.release(&app, &["web"]).await;
    let deployment = cluster.deploy(&app, &next).await;
    cluster.wait_until_finished(&deployment).await;
    let route = json!({"type": "http", "domain": "preview.example", "service": "preview-web"});
    let _: Route = cluster.send(Method::POST, "/apps/preview/routes", &route).await;
    cluster.http.send(Method::DELETE, "/apps/preview").await.expect("deleted");
    cluster.http.send(Method::DELETE, &format!("/deleted/{}", app.id)).await.expect("purged");
    wait_until("its jobs are down", async || (scheduler.count("down") == 2).then_some(())).await;

    let at_once = RetentionPolicy {
        jobs_min_age: Duration::ZERO,
        deployments_min_age: Duration::ZERO,
        scaling_ttl: Duration::ZERO,
        events_ttl: Duration::ZERO,
        ..RetentionPolicy::default()
    };
    wait_until("its records are gone", async || {
        prune(&pool, at_once).await.expect("prune");
        let mut sql = pool.acquire().await.expect("connect");
        flynn_store::old_records::remove_batch(&mut sql, TimeDelta::zero()).await.expect("remove");
        (count(&pool, "artifacts").await == 0).then_some(())
    })
    .await;

    for table in ["releases", "release_history", "formations", "http_routes"] {
        assert_eq!(count(&pool, table).await, 0, "{table}");
    }
}
