use axum::http::Method;
use flynn_test_controller::{Controller, KEY, authorization, data};
use flynn_types::controller::{App, ExpandedFormation, Formation, Release, ScaleRequest, ScaleRequestState};
use serde_json::{Value, json};
use sqlx::{Connection as _, Executor as _};

async fn app_with_release(controller: &Controller) -> (App, Release) {
    let app = controller.app("shop").await;
    let release = controller.release(&app, &["web", "worker"]).await;
    (app, release)
}

fn counts(processes: &flynn_types::controller::Processes) -> Vec<(&str, i64)> {
    processes.iter().map(|(kind, count)| (kind.as_str(), *count)).collect()
}

#[tokio::test]
async fn formations_fit_their_release() {
    let controller = Controller::start().await;
    let (app, release) = app_with_release(&controller).await;
    let path = format!("/apps/shop/formations/{}", release.id);
    let formation: Formation =
        controller.put(&path, &json!({ "processes": { "web": 2 }, "app": "ignored" })).await.json();
    assert_eq!((formation.app_id.as_str(), counts(&formation.processes)), (app.id.as_str(), vec![("web", 2)]));
    assert_eq!(controller.get(&path).await.json::<Formation>(), formation);
    assert_eq!(controller.get("/apps/shop/formations").await.json::<Vec<Formation>>(), [formation]);
    let zero: Formation = controller.put(&path, &json!({})).await.json();
    assert_eq!(counts(&zero.processes), [("web", 0), ("worker", 0)]);
    let unknown = "requested scale includes process types that do not exist in the release: a, b";
    controller.put(&path, &json!({ "processes": { "b": 1, "a": 1, "web": 1 } })).await.error(400, unknown);
    let negative = "processes must hold numbers of jobs, not -1 for web";
    controller.put(&path, &json!({ "processes": { "web": -1 } })).await.error(400, negative);
    let empty: Release =
        controller.post("/releases", &json!({ "app_id": app.id, "processes": { "web": {} } })).await.json();
    let not_deployable = controller.put(&format!("/apps/shop/formations/{}", empty.id), &json!({})).await;
    not_deployable.error(400, "release is not deployable");
    controller.put("/apps/shop/formations/00000000-0d4b-4b7c-8d0f-3c1b7e0a1d11", &json!({})).await.not_found();
}

/// A scheduler that got old counts with a new request would call it complete without starting a job.
#[tokio::test]
async fn scaling_while_a_formation_is_read_never_pairs_old_counts_with_the_new_request() {
    let controller = Controller::start().await;
    let (_, release) = app_with_release(&controller).await;
    let request = json!({ "state": "pending", "new_processes": { "web": 1 } });
    let first: ScaleRequest = controller.put(&format!("/apps/shop/scale/{}", release.id), &request).await.json();
    let mut connection = controller.database.connect().await;
    let mut transaction = connection.begin().await.unwrap();
    // Stops the reader after it has read the counts.
    transaction.execute("LOCK TABLE artifacts").await.unwrap();
    let scaling = async {
        let is_blocked = "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND relation = 'artifacts'::regclass)";
        while !sqlx::query_scalar::<_, bool>(is_blocked).fetch_one(&mut *transaction).await.unwrap() {}
        let scale = r#"UPDATE formations SET processes = '{"web": 2}', updated_at = now();
            UPDATE scale_requests SET state = 'cancelled';
            INSERT INTO scale_requests (scale_request_id, app_id, release_id, state, new_processes)
                SELECT gen_random_uuid(), app_id, release_id, 'pending', processes FROM formations"#;
        transaction.execute(scale).await.unwrap();
        transaction.commit().await.unwrap();
    };
    let both = async { tokio::join!(controller.get("/formations?active=true"), scaling) };
    let (response, ()) = tokio::time::timeout(flynn_test_support::timeout::seconds(30), both).await.unwrap();
    let [formation] = response.json::<[ExpandedFormation; 1]>();
    assert_eq!(counts(&formation.processes), [("web", 1)]);
    let pending = formation.pending_scale_request.unwrap();
    assert_eq!((pending.id, pending.state), (first.id, ScaleRequestState::Pending));
}

#[tokio::test]
async fn every_change_is_a_request() {
    let controller = Controller::start().await;
    let (app, release) = app_with_release(&controller).await;
    let path = format!("/apps/shop/scale/{}", release.id);
    let scale = async |request: Value| controller.put(&path, &request).await;
    let first: ScaleRequest = scale(json!({ "state": "pending", "new_processes": { "web": 1 } })).await.json();
    assert_eq!((first.state, counts(&first.old_processes)), (ScaleRequestState::Pending, vec![]));
    let complete: ScaleRequest = scale(json!({ "id": first.id, "state": "complete" })).await.json();
    assert_eq!((complete.state, &complete.id), (ScaleRequestState::Complete, &first.id));
    let second: ScaleRequest = scale(json!({ "state": "pending", "new_processes": { "worker": 2 } })).await.json();
    assert_eq!(counts(&second.old_processes), [("web", 1)]);
    let tags = json!({ "state": "pending", "new_tags": { "web": { "ssd": "true" } } });
    let third: ScaleRequest = scale(tags).await.json();
    assert_eq!((&third.new_processes, counts(&third.old_processes)), (&None, vec![("web", 1), ("worker", 2)]));
    let expanded: ExpandedFormation =
        controller.get(&format!("/apps/shop/formations/{}?expand=true", release.id)).await.json();
    assert_eq!(counts(&expanded.processes), [("web", 1), ("worker", 2)]);
    assert_eq!((&expanded.tags["web"]["ssd"], expanded.artifacts.len()), (&"true".to_owned(), 1));
    let pending = expanded.pending_scale_request.unwrap();
    assert_eq!((pending.id, pending.updated_at), (third.id.clone(), None));
    // The completed request stays complete. The pending one gets both cancellation events.
    let emitted = controller.events("scale_request,scale_request_cancelation").await;
    let emitted: Vec<_> = emitted
        .iter()
        .map(|event| {
            (
                event.object_type.unwrap().as_str(),
                event.object_id.as_str(),
                data(event)["state"].as_str().unwrap().to_owned(),
            )
        })
        .collect();
    let expected = [
        ("scale_request", &first.id, "pending"),
        ("scale_request", &first.id, "complete"),
        ("scale_request", &second.id, "pending"),
        ("scale_request", &third.id, "pending"),
        ("scale_request_cancelation", &second.id, "cancelled"),
        ("scale_request", &second.id, "cancelled"),
    ];
    assert_eq!(emitted, expected.map(|(kind, id, state)| (kind, id.as_str(), state.to_owned())));
    let legacy = controller.events("scale").await;
    assert_eq!(legacy[1].object_id, format!("{}:{}", app.id, release.id));
    assert_eq!(data(&legacy[1])["processes"], json!({ "web": 1, "worker": 2 }));
    // A finished request does not change.
    let late: ScaleRequest = scale(json!({ "id": second.id, "state": "complete" })).await.json();
    assert_eq!(late.state, ScaleRequestState::Cancelled);
    let states = "state Enum error. The data must be equal to one of these values [pending cancelled complete].";
    scale(json!({ "new_processes": {} })).await.error(400, states);
    scale(json!({ "state": "done" })).await.error(400, states);
    scale(json!({ "state": "pending" })).await.error(400, "scale request must have either processes or tags set");
    scale(json!({ "id": "00000000-0d4b-4b7c-8d0f-3c1b7e0a1d11", "state": "complete" })).await.not_found();
}

/// Existing clients see a request that is pending still.
#[tokio::test]
async fn a_stuck_request_reports_its_reason_and_stays_pending() {
    let controller = Controller::start().await;
    let (_, release) = app_with_release(&controller).await;
    let path = format!("/apps/shop/scale/{}", release.id);
    let scale = async |request: Value| controller.put(&path, &request).await;
    let request: ScaleRequest = scale(json!({ "state": "pending", "new_processes": { "web": 1 } })).await.json();
    let stuck = json!({ "id": request.id, "state": "pending", "error": "no host has tag disk=ssd" });
    assert_eq!(scale(stuck.clone()).await.json::<ScaleRequest>(), request);
    let emitted = async || {
        let events = controller.events("scale_request").await;
        events.iter().map(|event| (data(event)["state"].clone(), data(event)["error"].clone())).collect::<Vec<_>>()
    };
    let expected = [(json!("pending"), Value::Null), (json!("pending"), json!("no host has tag disk=ssd"))];
    assert_eq!(emitted().await, expected);
    scale(json!({ "id": request.id, "state": "complete" })).await;
    scale(stuck).await;
    assert_eq!(emitted().await.len(), 3, "a finished request is not stuck");
    let unknown = json!({ "id": "00000000-0d4b-4b7c-8d0f-3c1b7e0a1d11", "state": "pending", "error": "why" });
    scale(unknown).await.not_found();
}

#[tokio::test]
async fn a_deleted_formation_stops_and_comes_back() {
    let controller = Controller::start().await;
    let (_, release) = app_with_release(&controller).await;
    let path = format!("/apps/shop/formations/{}", release.id);
    controller.delete(&path).await.not_found();
    let put = async |count: i64| controller.put(&path, &json!({ "processes": { "web": count } })).await;
    put(2).await;
    let active = async || controller.get("/formations?active=true").await.json::<Vec<ExpandedFormation>>();
    assert_eq!(active().await.len(), 1);
    controller.delete(&path).await.empty();
    controller.get(&path).await.not_found();
    assert!(active().await.is_empty());
    let events = controller.events("scale_request").await;
    assert_eq!(data(events.last().unwrap())["state"], "cancelled");
    assert_eq!(counts(&put(1).await.json::<Formation>().processes), [("web", 1)]);
    put(0).await;
    assert!(active().await.is_empty());
    controller.get("/formations").await.error(400, "must either request a stream or only active formations");
}

#[tokio::test]
async fn the_stream_sends_current_formations_and_then_changes() {
    let controller = Controller::start().await;
    let (_, release) = app_with_release(&controller).await;
    let path = format!("/apps/shop/formations/{}", release.id);
    controller.put(&path, &json!({ "processes": { "web": 1 } })).await;
    let mut stream = controller.stream::<ExpandedFormation>("/formations?since=1970-01-01T00:00:00.000000001Z").await;
    let first = stream.next().await;
    assert_eq!((first.release.unwrap().id, counts(&first.processes)), (release.id.clone(), vec![("web", 1)]));
    assert_eq!(stream.next().await, ExpandedFormation::default());
    controller.put(&path, &json!({ "processes": { "web": 3 } })).await;
    // One item for the new request and one for the cancelled one; both have the current counts.
    for _ in 0..2 {
        assert_eq!(counts(&stream.next().await.processes), [("web", 3)]);
    }
    controller.delete(&path).await.empty();
    let deleted = stream.next().await;
    assert!(deleted.deleted && deleted.processes.is_empty() && deleted.app.is_some());
    // Only readers that resume need formations that are scaled to zero.
    controller.put(&path, &json!({ "processes": { "web": 0 } })).await;
    let now: ExpandedFormation = controller.get(&format!("{path}?expand=true")).await.json();
    let done = json!({ "id": now.pending_scale_request.expect("asked for").id, "state": "complete" });
    controller.put(&format!("/apps/shop/scale/{}", release.id), &done).await;
    let mut from_start = controller.stream::<ExpandedFormation>("/formations?since=0001-01-01T00:00:00Z").await;
    assert_eq!(from_start.next().await, ExpandedFormation::default());
    let mut resumed = controller.stream::<ExpandedFormation>("/formations?since=2020-01-01T00:00:00Z").await;
    assert_eq!(resumed.next().await.release.unwrap().id, release.id);
    let mut later = controller.stream::<ExpandedFormation>("/formations?since=2100-01-01T00:00:00Z").await;
    assert_eq!(later.next().await, ExpandedFormation::default());
    let authorization = authorization(KEY);
    let headers = [("authorization", &*authorization), ("accept", "text/event-stream")];
    let refused = controller.raw(Method::GET, "/formations", &headers, "").await;
    assert_eq!(
        (refused.status.as_u16(), &*refused.text()),
        (200, "event: error\ndata: since must be a valid RFC3339 timestamp\n\n")
    );
}
