//! Restores, without their load. The scenarios in `backups::mistakes` have the load, and jobs that really run.

use flynn_test_controller::{Company, id_of};
use flynn_types::controller::{Formation, HistoryEntry, Release, ReleaseStatus, ResourceAttachment, ScaleRequest};
use flynn_types::operation::{Operation, OperationState, StepState};
use serde_json::{Value, json};

use crate::{DATABASE, company, formation, wait_until};

const RESTORE: &str = "/apps/shop/resources/33333333-3333-3333-3333-333333333333/restore";
const COPY: &str = "44444444-4444-4444-4444-444444444444";
const OLD_URL: &str = "postgres://a:f00d@server/b";
const NEW_URL: &str = "postgres://c:beef@leader.flynn-postgres-17.discoverd:5432/d";

async fn run_sql(company: &Company, statements: &str) {
    let mut sql = company.controller.database.connect().await;
    sqlx::raw_sql(sqlx::AssertSqlSafe(statements.to_owned())).execute(&mut sql).await.unwrap();
}

/// Each restore finds its copy loaded, as it would after the death of the controller that has loaded it.
async fn company_with_copy() -> Company {
    let company = company().await;
    let env = json!({ "PGUSER": "c", "PGPASSWORD": "beef", "DATABASE_URL": NEW_URL });
    let copy = json!({ "external_id": "/instances/flynn-postgres-17/c:d", "env": env });
    company.controller.put(&format!("/providers/postgres/resources/{COPY}"), &copy).await.json::<Value>();

    let statements = format!(
        r#"CREATE FUNCTION load_copy() RETURNS trigger LANGUAGE plpgsql AS
             'BEGIN NEW.data = NEW.data || ''{{"copy_id": "{COPY}"}}''; RETURN NEW; END';
           CREATE TRIGGER load_copy BEFORE INSERT ON operations FOR EACH ROW EXECUTE FUNCTION load_copy();
           UPDATE apps SET meta = '{{"deploy.min_uptime": "0"}}' WHERE name = 'shop'"#
    );
    run_sql(&company, &statements).await;
    company
}

async fn restore(company: &Company) -> Operation {
    company.controller.post(RESTORE, &json!({})).await.json()
}

async fn current_release(company: &Company) -> Release {
    company.controller.get("/apps/shop/release").await.json()
}

async fn set_own_variables(company: &Company, change: impl FnOnce(&mut Value)) {
    let controller = &company.controller;
    let mut release: Value = controller.get("/apps/shop/release").await.json();
    release["id"].take();
    change(&mut release);
    let release = json!({ "id": id_of(&controller.post("/releases", &release).await) });
    controller.put("/apps/shop/release", &release).await.json::<Value>();
}

/// Returns the name and the role of the old database, and of the copy if the app has it.
async fn roles(company: &Company) -> Vec<(String, bool)> {
    let mut attached: Vec<ResourceAttachment> = company.controller.get("/apps/shop/attachments").await.json();
    attached.retain(|it| it.provider_name == "postgres");
    attached.sort_by(|a, b| a.resource.id.cmp(&b.resource.id));
    attached.into_iter().map(|it| (it.name, it.is_main)).collect()
}

/// Returns the releases that have jobs, with the number of their web jobs.
async fn running(company: &Company) -> Vec<(String, i64)> {
    let formations: Vec<Formation> = company.controller.get("/apps/shop/formations").await.json();
    formations.into_iter().map(|it| (it.release_id, it.processes["web"])).filter(|(_, count)| *count > 0).collect()
}

/// Waits for a scale request that asks for this number of web jobs.
async fn scale_request(company: &Company, count: i64) -> ScaleRequest {
    let find = async || {
        let formations: Vec<Formation> = company.controller.get("/apps/shop/formations").await.json();
        for Formation { release_id, .. } in formations {
            let path = format!("/apps/shop/formations/{release_id}?expand=true");
            let pending = company.controller.get(&path).await.json::<Value>()["pending_scale_request"].take();
            if pending["new_processes"]["web"] == count {
                return Some(serde_json::from_value(pending).unwrap());
            }
        }
        None
    };
    wait_until(async || find().await.is_some()).await;
    find().await.unwrap()
}

async fn report(company: &Company, request: &ScaleRequest, state: &str, error: &str) {
    let report = json!({ "id": request.id, "state": state, "error": error });
    company.controller.put(&format!("/apps/shop/scale/{}", request.release_id), &report).await.json::<Value>();
}

async fn complete_scale(company: &Company, count: i64) {
    report(company, &scale_request(company, count).await, "complete", "").await;
}

async fn ended(company: &Company, operation: &Operation) -> Operation {
    let read = async || company.controller.get(&format!("/apps/shop/operations/{}", operation.id)).await.json();
    wait_until(async || Operation::clone(&read().await).state.has_ended()).await;
    read().await
}

async fn cancel(company: &Company, operation: &Operation) {
    company.controller.delete(&format!("/apps/shop/operations/{}", operation.id)).await.json::<Operation>();
}

/// Plays the scheduler while the app goes back from the copy, and checks that it never has two databases.
async fn assert_switches_back(company: &Company, operation: &Operation) -> Operation {
    let stop = scale_request(company, 0).await;
    assert_eq!(current_release(company).await.env["DATABASE_URL"], NEW_URL);
    report(company, &stop, "complete", "").await;
    complete_scale(company, 2).await;
    let ended = ended(company, operation).await;

    let release = current_release(company).await;
    assert_eq!(release.env["DATABASE_URL"], OLD_URL);
    assert!(!release.env.keys().any(|name| name.starts_with("OLD_")), "{:?}", release.env);
    assert_eq!(running(company).await, [(release.id, 2)]);
    assert_eq!(roles(company).await, [(String::new(), true), ("RESTORED_44444444".to_owned(), false)]);

    assert!(ended.steps.iter().all(|step| step.state != StepState::Failed), "{ended:?}");
    assert!(ended.messages[0].contains("stays attached as RESTORED_44444444"), "{ended:?}");
    assert_eq!(removals(company).await, 0);
    ended
}

async fn removals(company: &Company) -> i64 {
    let count = sqlx::query_scalar("SELECT count(*) FROM tenant_removals WHERE external_id LIKE '%/c:d'");
    count.fetch_one(&mut company.controller.database.connect().await).await.unwrap()
}

#[tokio::test]
async fn a_restore_switches_the_stopped_app_and_keeps_the_old_database() {
    let company = company_with_copy().await;
    let operation = restore(&company).await;

    let stop = scale_request(&company, 0).await;
    assert_eq!(current_release(&company).await.env["DATABASE_URL"], OLD_URL);
    report(&company, &stop, "complete", "").await;
    complete_scale(&company, 2).await;

    let ended = ended(&company, &operation).await;
    let release = current_release(&company).await;
    assert_eq!((ended.state, &*ended.result["resource"]), (OperationState::Succeeded, COPY));
    assert_eq!(
        ended.messages,
        ["The old copy stays attached. `flynn resource remove postgres OLD_33333333` deletes it."]
    );
    assert_eq!((&*release.env["DATABASE_URL"], &*release.env["OLD_33333333_DATABASE_URL"]), (NEW_URL, OLD_URL));
    assert_eq!(running(&company).await, [(release.id, 2)]);
    assert_eq!(roles(&company).await, [("OLD_33333333".to_owned(), false), (String::new(), true)]);
}

#[tokio::test]
async fn the_app_keeps_running_while_the_copy_loads() {
    let company = company().await;
    let before = formation(&company).await;
    let operation = restore(&company).await;

    // Without hosts, the load is tried again and again.
    let path = format!("/apps/shop/operations/{}", operation.id);
    wait_until(async || !company.controller.get(&path).await.json::<Operation>().retry_reason.is_empty()).await;
    cancel(&company, &operation).await;

    assert_eq!(ended(&company, &operation).await.state, OperationState::Cancelled);
    assert_eq!(formation(&company).await, before);
}

#[tokio::test]
async fn an_app_that_does_not_start_on_the_copy_is_switched_back() {
    let company = company_with_copy().await;
    let operation = restore(&company).await;
    complete_scale(&company, 0).await;

    report(&company, &scale_request(&company, 2).await, "pending", "web job failed to start: no table").await;

    let ended = assert_switches_back(&company, &operation).await;
    assert_eq!(ended.state, OperationState::Failed);
    assert_eq!(ended.error, "shop does not start on the restored copy: web job failed to start: no table");
}

#[tokio::test]
async fn an_app_whose_jobs_exit_soon_after_their_start_is_switched_back() {
    let company = company_with_copy().await;
    run_sql(&company, r#"UPDATE apps SET meta = '{"deploy.min_uptime": "600"}' WHERE name = 'shop'"#).await;
    let operation = restore(&company).await;
    complete_scale(&company, 0).await;
    complete_scale(&company, 2).await;

    let crash =
        "INSERT INTO job_cache (job_id, cluster_id, app_id, release_id, process_type, state, exit_status, restarts)
        SELECT gen_random_uuid(), '', app_id, release_id, 'web', 'crashed', 3, 1 FROM apps WHERE name = 'shop'";
    wait_until(async || {
        run_sql(&company, crash).await;
        running(&company).await.is_empty()
    })
    .await;

    let ended = assert_switches_back(&company, &operation).await;
    assert!(ended.error.contains("web jobs keep exiting, the last one with status 3"), "{ended:?}");
}

#[tokio::test]
async fn a_cancellation_after_the_switch_goes_back_and_keeps_the_copy() {
    let company = company_with_copy().await;
    let operation = restore(&company).await;
    complete_scale(&company, 0).await;
    scale_request(&company, 2).await;

    cancel(&company, &operation).await;

    assert_eq!(assert_switches_back(&company, &operation).await.state, OperationState::Cancelled);
}

#[tokio::test]
async fn a_cancellation_before_the_switch_deletes_the_copy() {
    let company = company_with_copy().await;
    let operation = restore(&company).await;
    scale_request(&company, 0).await;

    cancel(&company, &operation).await;
    complete_scale(&company, 2).await;

    assert_eq!(ended(&company, &operation).await.state, OperationState::Cancelled);
    assert_eq!(running(&company).await, [(company.release.id.clone(), 2)]);
    assert_eq!(roles(&company).await, [(String::new(), true)]);
    company.controller.get(&format!("/providers/postgres/resources/{COPY}")).await.not_found();
    assert_eq!(removals(&company).await, 1);
}

#[tokio::test]
async fn another_controller_finishes_a_switch_back() {
    let company = company_with_copy().await;
    let operation = restore(&company).await;
    complete_scale(&company, 0).await;
    report(&company, &scale_request(&company, 2).await, "pending", "no table").await;
    scale_request(&company, 0).await;

    run_sql(&company, "UPDATE operations SET term = term + 1, leased_until = now()").await;

    assert_eq!(assert_switches_back(&company, &operation).await.messages.len(), 1);
}

#[tokio::test]
async fn no_one_off_job_starts_until_the_app_runs_on_the_copy() {
    let company = company_with_copy().await;
    let job = json!({ "release": company.release.id, "release_env": true, "args": ["report"] });
    let run = async || company.controller.post("/apps/shop/jobs", &job).await;
    let operation = restore(&company).await;

    for count in [0, 2] {
        let request = scale_request(&company, count).await;
        run().await.says(503, "(Restore postgres) switches the app's database");
        report(&company, &request, "complete", "").await;
    }

    ended(&company, &operation).await;
    run().await.says(503, "there is no discoverd");
}

#[tokio::test]
async fn a_database_that_was_promoted_after_a_move_is_restored_again() {
    let company = company_with_copy().await;
    let promote = format!("/providers/postgres/resources/{DATABASE}/apps/shop?as=OLD_33333333&main=true");
    company.controller.put(&promote, &Value::Null).await.json::<Value>();

    let operation = restore(&company).await;
    complete_scale(&company, 0).await;
    complete_scale(&company, 2).await;

    assert_eq!(ended(&company, &operation).await.state, OperationState::Succeeded);
    assert_eq!(roles(&company).await, [("OLD_33333333".to_owned(), false), (String::new(), true)]);
}

#[tokio::test]
async fn an_apps_own_urls_follow_the_restore_with_their_options() {
    let company = company_with_copy().await;
    set_own_variables(&company, |release| {
        release["env"]["DATABASE_URL"] = format!("{OLD_URL}?sslmode=require").into();
        release["processes"]["web"]["env"]["ORM_URL"] = OLD_URL.replace("postgres:", "postgresql:").into();
    })
    .await;

    let operation = restore(&company).await;
    complete_scale(&company, 0).await;
    complete_scale(&company, 2).await;

    let messages = ended(&company, &operation).await.messages;
    assert_eq!(messages[1], "These variables of yours now lead to the restored copy: DATABASE_URL, ORM_URL (of web).");
    let release = current_release(&company).await;
    assert_eq!(release.env["DATABASE_URL"], format!("{NEW_URL}?sslmode=require"));
    assert_eq!(release.processes["web"].env["ORM_URL"], NEW_URL.replace("postgres:", "postgresql:"));
}

/// Returns the entries to which `flynn release rollback` can go, newest first.
async fn replaced_releases(company: &Company) -> Vec<HistoryEntry> {
    let mut history: Vec<HistoryEntry> = company.controller.get("/apps/shop/history").await.json();
    history.retain(|entry| entry.status == ReleaseStatus::Replaced);
    history
}

async fn roll_back(company: &Company) -> Release {
    let previous = json!({ "id": replaced_releases(company).await[0].release_id });
    company.controller.put("/apps/shop/release", &previous).await.json::<Value>();
    current_release(company).await
}

#[tokio::test]
async fn a_rollback_after_a_restore_does_not_lead_back_to_the_old_database() {
    let company = company_with_copy().await;
    set_own_variables(&company, |release| release["env"]["QUEUE_URL"] = format!("{OLD_URL}?pool=5").into()).await;
    let (earlier, before) = (replaced_releases(&company).await, current_release(&company).await);
    let operation = restore(&company).await;
    complete_scale(&company, 0).await;
    complete_scale(&company, 2).await;
    assert_eq!(ended(&company, &operation).await.state, OperationState::Succeeded);
    assert_eq!(replaced_releases(&company).await[1..], earlier, "the releases without the URL stay");

    let release = roll_back(&company).await;

    assert_eq!(release.env["QUEUE_URL"], format!("{NEW_URL}?pool=5"));
    assert_eq!((&*release.env["DATABASE_URL"], &*release.env["OLD_33333333_DATABASE_URL"]), (NEW_URL, OLD_URL));
    assert_eq!((release.artifact_ids, release.created_at), (before.artifact_ids, before.created_at));
}

#[tokio::test]
async fn a_rollback_after_an_undone_restore_does_not_lead_to_the_copy() {
    let company = company_with_copy().await;
    set_own_variables(&company, |release| release["env"]["QUEUE_URL"] = OLD_URL.into()).await;
    let operation = restore(&company).await;
    complete_scale(&company, 0).await;
    scale_request(&company, 2).await;
    cancel(&company, &operation).await;
    complete_scale(&company, 0).await;
    complete_scale(&company, 2).await;
    ended(&company, &operation).await;

    assert_eq!(roll_back(&company).await.env["QUEUE_URL"], OLD_URL);
}

#[tokio::test]
async fn a_running_app_with_its_own_variable_for_the_password_is_not_restored() {
    let company = company().await;
    set_own_variables(&company, |release| {
        release["env"]["REPORTS_URL"] = OLD_URL.into();
        release["env"]["DB_PASS"] = "f00d".into();
    })
    .await;

    let refusal = company.controller.post(RESTORE, &json!({})).await;

    refusal.says(409, "its own: DB_PASS. Unset them, or scale the app to 0, restore the resource");
}

#[tokio::test]
async fn a_dedicated_database_is_restored_into_a_dedicated_one_with_its_memory() {
    let company = company().await;
    let controller = &company.controller;
    let server = json!({ "name": "flynn-postgres-17-0a1b2c3d", "meta": { "flynn-system-app": "true" } });
    let processes = json!({ "postgres": { "resources": { "memory": { "limit": 3_u64 << 30 } } } });
    let release = json!({ "app_id": id_of(&controller.post("/apps", &server).await), "processes": processes });
    let release = json!({ "id": id_of(&controller.post("/releases", &release).await) });
    controller.post("/apps/flynn-postgres-17-0a1b2c3d/deploy", &release).await.json::<Value>();
    run_sql(&company, "UPDATE resources SET external_id = replace(external_id, '-17/', '-17-0a1b2c3d/')").await;

    restore(&company).await;

    let target = sqlx::query_scalar("SELECT data->'target' FROM operations");
    let target: Value = target.fetch_one(&mut controller.database.connect().await).await.unwrap();
    assert_eq!(target, json!({ "dedicated": true, "memory_bytes": 3_u64 << 30 }));
}

#[tokio::test]
async fn only_an_admin_restores_and_a_restore_that_cannot_work_is_refused_at_once() {
    let company = company().await;
    let developer = company.member("developer", "web", "developer").await;
    let admin = company.member("admin", "web", "admin").await;

    assert_eq!(developer.post(RESTORE, json!({})).await.status, 403);
    let both = json!({ "backup": "latest", "at": "2030-06-30T14:05:00Z" });
    admin.post(RESTORE, both).await.says(400, "either a backup or a time");
    admin.post(RESTORE, json!({ "memory_bytes": 1 << 30 })).await.says(400, "only a dedicated database");

    let operation: Operation = admin.post(RESTORE, json!({ "dedicated": true })).await.json();
    assert_eq!((&*operation.kind, &*operation.description), ("resource-restore", "Restore postgres"));
}
