//! The queue.

use flynn_database::tasks::{DeploymentTask, Start, Task};
use flynn_types::controller::{Deployment, DeploymentStatus};
use serde_json::Value;

use crate::cluster::{Cluster, Scheduler, wait_until};

#[tokio::test]
async fn poisoned_rows_are_retried_later_and_block_no_other_job() {
    let cluster = Cluster::start().await;
    let _scheduler = Scheduler::start(&cluster);
    let (app, _) = cluster.running("app", "one-by-one", &[("web", 1)]).await;
    let release = cluster.release(&app, &["web"]).await;
    // Before the deployment's row, and more than can be worked on at a time.
    let poison = r#"INSERT INTO que_jobs (priority, job_class, args, error_count)
        SELECT 1, class, args::json, errors FROM generate_series(1, 10), (VALUES
            ('nothing known', '[]', 0), ('', 'null', 2147483647), ('deployment', '{}', 0),
            ('deployment', '{"ID":"\u0000"}', 3)) poison (class, args, errors)"#;
    cluster.sql(poison).await;
    let deployment = cluster.deploy(&app, &release).await;
    let worker = cluster.worker().await;
    assert_eq!(cluster.wait_until_finished(&deployment).await.status, Some(DeploymentStatus::Complete));
    wait_until("all were tried", async || {
        let queue = cluster.queue().await;
        queue.iter().all(|(_, errors, err)| *errors > 0 && err.is_some()).then_some(())
    })
    .await;
    let rows = cluster.queue().await;
    assert_eq!(rows[0].2.as_deref(), Some(r#"unknown job type: "nothing known""#));
    // Jobs that failed too often are abandoned, and the status reports them.
    let given_up = sqlx::query_as::<_, (String, i64)>(
        "SELECT job_class, count(*) FROM que_jobs WHERE queue = 'failed' GROUP BY 1",
    );
    let given_up = given_up.fetch_all(&mut cluster.database.connect().await).await.unwrap();
    assert_eq!(given_up, [(String::new(), 10)]);
    let status: Value = flynn_http::Client::new(&worker.url).get_json("/.well-known/status").await.expect("healthy");
    assert_eq!(status["data"]["detail"], "10 jobs failed too often and are given up: see que_jobs");
    // 4 s after the first failure, 259 s after the fourth, and never more than a day.
    let mut sql = cluster.database.connect().await;
    let pauses = sqlx::query_as::<_, (i32, f64)>(
        "SELECT error_count, max(extract(epoch FROM run_at - locked_until))::float8 FROM que_jobs
         WHERE priority = 1 GROUP BY 1 ORDER BY 1",
    );
    let pauses = pauses.fetch_all(&mut sql).await.unwrap();
    for (errors, pause) in pauses {
        let expected = (f64::from(errors).powi(4) + 3.0).min(86_400.0);
        assert!((pause - expected).abs() < 0.1, "{pause} s after {errors} failures");
    }
}

#[tokio::test]
async fn finished_and_unknown_deployments_are_skipped() {
    let cluster = Cluster::start().await;
    let scheduler = Scheduler::start(&cluster);
    let (app, _) = cluster.running("app", "one-by-one", &[("web", 1)]).await;
    let release = cluster.release(&app, &["web"]).await;
    let _worker = cluster.worker().await;
    let deployment = cluster.deploy(&app, &release).await;
    cluster.wait_until_finished(&deployment).await;
    let done = scheduler.done(&deployment);
    for id in [deployment.id.as_str(), "00000000-0000-4000-8000-000000000000"] {
        let again = format!(r#"INSERT INTO que_jobs (job_class, args) VALUES ('deployment', '{{"ID":"{id}"}}')"#);
        cluster.sql(&again).await;
    }
    wait_until("the queue is empty of deployments", async || {
        let queue = cluster.queue().await;
        queue.iter().all(|(class, ..)| class != "deployment").then_some(())
    })
    .await;
    assert_eq!(scheduler.done(&deployment), done);
    cluster.wait_until_finished(&deployment).await; // there is one end
}

#[tokio::test]
async fn two_workers_run_each_deployment_once() {
    const APPS: usize = 8;
    let cluster = Cluster::start().await;
    let scheduler = Scheduler::start(&cluster);
    let _workers = (cluster.worker().await, cluster.worker().await);
    let mut deployments = Vec::<Deployment>::new();
    for number in 0..APPS {
        let (app, _) = cluster.running(&format!("app{number}"), "one-by-one", &[("web", 2)]).await;
        let release = cluster.release(&app, &["web"]).await;
        deployments.push(cluster.deploy(&app, &release).await);
    }
    for deployment in deployments {
        assert_eq!(cluster.wait_until_finished(&deployment).await.status, Some(DeploymentStatus::Complete));
        assert_eq!(cluster.requests(&deployment).await, ["new web=1", "old web=1", "new web=2", "old web=0"]);
        let done = scheduler.done(&deployment); // first, what ran before
        assert_eq!(done[2..], ["up new web", "down old web", "up new web", "down old web"]);
    }
}

#[tokio::test]
async fn the_status_is_that_of_the_database() {
    let cluster = Cluster::start().await;
    let worker = cluster.worker().await;
    let status: Value = flynn_http::Client::new(&worker.url).get_json("/.well-known/status").await.expect("healthy");
    assert_eq!((&status["data"]["status"], &status["data"]["version"]), (&"healthy".into(), &"test".into()));
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_waits_for_its_start_time() {
    let cluster = Cluster::start().await;
    let mut sql = cluster.database.connect().await;
    let now = chrono::Utc::now();
    let tomorrow = Task::AppDeletion(flynn_types::controller::App::default());
    let soon = Task::Deployment(DeploymentTask { id: uuid::Uuid::new_v4() });
    tomorrow.enqueue(&mut sql, Start::At(now + chrono::TimeDelta::days(1))).await.unwrap();
    soon.enqueue(&mut sql, Start::At(now + chrono::TimeDelta::seconds(1))).await.unwrap();

    let _worker = cluster.worker().await;
    wait_until("the earlier task is done", async || {
        cluster.queue().await.iter().all(|(class, ..)| class != soon.class()).then_some(())
    })
    .await;

    assert_eq!(cluster.queue().await, [(tomorrow.class().to_owned(), 0, None)]);
}
