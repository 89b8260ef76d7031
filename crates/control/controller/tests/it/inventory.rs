//! The records from which drains, removals, recoveries and early purges learn where data is.

use flynn_inventory::{Hosts, Inventory, Loss};
use flynn_test_controller::{Company, id_of};
use flynn_types::inventory::DataRecords;
use serde_json::{Value, json};

const VOLUME: &str = "33333333-3333-3333-3333-333333333333";
const PEER_VOLUME: &str = "44444444-4444-4444-4444-444444444444";
pub(crate) const DATABASE: &str = "55555555-5555-5555-5555-555555555555";
const SERVER: &str = "flynn-postgres-17";

/// `shop` gets a volume on `host1`, and a database in a server whose only peer is there too.
pub(crate) async fn company_with_data() -> Company {
    let company = Company::new().await;
    let controller = &company.controller;
    let server =
        id_of(&controller.post("/apps", &json!({ "name": SERVER, "meta": { "flynn-system-app": "true" } })).await);

    for (id, app) in [(VOLUME, &company.shop.id), (PEER_VOLUME, &server)] {
        let volume = json!({ "host_id": "host1", "type": "data", "state": "created", "app": app, "job_type": "web", "path": "/data" });
        controller.put(&format!("/volumes/{id}"), &volume).await.json::<Value>();
    }

    execute(
        &company,
        "INSERT INTO providers (name, url) VALUES ('postgres', 'http://postgres-api.discoverd/databases')",
    )
    .await;
    let resource = json!({ "external_id": format!("/instances/{SERVER}/a:b"), "apps": ["shop"] });
    controller.put(&format!("/providers/postgres/resources/{DATABASE}"), &resource).await.json::<Value>();
    company
}

pub(crate) async fn execute(company: &Company, statements: &str) {
    let statements = sqlx::raw_sql(sqlx::AssertSqlSafe(statements.to_owned()));
    statements.execute(&mut company.controller.database.connect().await).await.unwrap();
}

fn loss_of_host1(records: &DataRecords) -> Vec<String> {
    Inventory::new(records).loss(&Hosts::from(["host1"]), &Hosts::new()).iter().map(Loss::to_string).collect()
}

#[tokio::test]
async fn a_deleted_app_is_listed_with_the_last_good_copies_until_it_is_purged() {
    let company = company_with_data().await;
    let controller = &company.controller;
    let copies = format!(
        r#"INSERT INTO backup_copies (backup_id, item, kind, description, created_at, state, is_missing, place, size_bytes)
           SELECT backup, '{DATABASE}', 'database', '', day::date + '3:00Z'::timetz, state, is_missing, place::jsonb, 2 << 20
           FROM (VALUES ('first', '2030-01-01', 'good', false, '{{"host": "host2"}}'),
                        ('second', '2030-01-02', 'good', false, '{{"host": "host2"}}'),
                        ('unproven', '2030-01-03', 'unproven', false, '{{"host": "host2"}}'),
                        ('missing', '2030-01-04', 'good', true, '{{"host": "host2"}}'),
                        ('beside', '2030-01-05', 'good', false, '{{"host": "host1"}}')
           ) copies (backup, day, state, is_missing, place)"#
    );
    execute(&company, &copies).await;

    controller.delete("/apps/shop").await.empty();

    let copy = "last good copy: 2030-01-02 03:00 UTC, backup second, 2MB";
    assert_eq!(
        loss_of_host1(&controller.get("/inventory").await.json()),
        [
            format!("shop (deleted): all data of its postgres database in {SERVER} ({DATABASE}); {copy}"),
            format!("shop (deleted): the volume /data of web on host1 ({VOLUME}); no good copy remains"),
        ]
    );
    execute(&company, "UPDATE deleted_objects SET purge_at = now()").await;
    assert_eq!(loss_of_host1(&controller.get("/inventory").await.json()), [""; 0]);
}

#[tokio::test]
async fn a_drain_decommissions_the_volume_of_a_deleted_app() {
    let company = company_with_data().await;
    let controller = &company.controller;
    controller.delete("/apps/shop").await.empty();

    controller.put(&format!("/volumes/{VOLUME}/decommission"), &Value::Null).await.says(200, "decommissioned_at");

    let losses = loss_of_host1(&controller.get("/inventory").await.json());
    assert!(losses.iter().all(|loss| !loss.contains(VOLUME)), "{losses:?}");
}

#[tokio::test]
async fn a_recovery_reads_the_schema_of_the_previous_release() {
    let company = company_with_data().await;
    let previous = format!(
        r#"DROP TABLE backup_copies, lost_tenants CASCADE;
           ALTER TABLE stored_backups DROP COLUMN is_missing CASCADE;
           INSERT INTO stored_backups (id, state, created_at, without_volumes, contents) VALUES ('whole', 'good', '2030-01-01 3:00Z',
             false, '{{"databases": [{{"resource": "{DATABASE}"}}], "volumes": [{{"id": "{VOLUME}"}}]}}')"#
    );
    execute(&company, &previous).await;

    let records = flynn_database::inventory::read(&mut company.controller.database.connect().await).await.unwrap();

    let losses = loss_of_host1(&records);
    assert!(losses.len() == 2 && losses.iter().all(|loss| loss.ends_with("backup whole")), "{losses:?}");
}

#[tokio::test]
async fn an_operator_learns_of_the_backup_that_has_the_platforms_own_database() {
    let company = company_with_data().await;
    let controller = &company.controller;
    let id = "66666666-6666-6666-6666-666666666666";
    let resource = json!({ "external_id": "/databases/a:b", "apps": ["controller"] });
    controller.put(&format!("/providers/postgres/resources/{id}"), &resource).await.json::<Value>();
    let backup = "INSERT INTO stored_backups (id, state, created_at, without_volumes)
                  VALUES ('nightly', 'good', now() + '1 hour', false)";
    execute(&company, backup).await;

    let inventory = Inventory::new(&controller.get("/inventory").await.json());

    let backup_of = |server| Some(inventory.server(server)?.tenants[0].last_good_copy(|_| false)?.backup.as_str());
    assert_eq!((backup_of("postgres"), backup_of(SERVER)), (Some("nightly"), None));
}

#[tokio::test]
async fn a_lost_database_does_not_come_back_empty_with_its_app() {
    let company = company_with_data().await;
    let controller = &company.controller;
    execute(&company, &format!("INSERT INTO lost_tenants VALUES ('{DATABASE}')")).await;

    let inventory = Inventory::new(&controller.get("/inventory").await.json());
    assert_eq!(inventory.lost_databases[0].id, DATABASE);

    // Any request to a server would fail, because this controller has no discovery.
    controller.delete("/apps/shop").await.empty();
    controller.post(&format!("/deleted/{}", company.shop.id), &Value::Null).await.json::<Value>();

    controller
        .get(&format!("/apps/shop/resources/{DATABASE}/usage"))
        .await
        .says(409, "flynn resource restore --replace");
}
