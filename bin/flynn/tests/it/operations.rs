//! Long operations, against a stub that answers as a restarting or an older controller does.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::IntoResponse as _;
use http::StatusCode;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::rig::{CommandOutput, Home, Rig, listen};

/// The responses to a request, in order. The last one repeats. A number is a status without a body.
type Script<'a> = [(&'static str, &'a [Value])];

/// Runs a command for the app `shop`. Also returns the requests that change something.
pub(crate) async fn against(script: &Script<'_>, words: &[&str]) -> (CommandOutput, Vec<String>) {
    against_with(script, words, &[]).await
}

async fn against_with(script: &Script<'_>, words: &[&str], env: &[(&str, &str)]) -> (CommandOutput, Vec<String>) {
    let responses: Vec<_> = script.iter().map(|(line, all)| (*line, VecDeque::from(all.to_vec()))).collect();
    let state = Arc::new(Mutex::new((responses, Vec::new())));
    let shared = Arc::clone(&state);
    let router = axum::Router::new().fallback(async move |request: Request| {
        let line = format!("{} {}", request.method(), request.uri().path());
        let (responses, changes) = &mut *shared.lock().await;
        if !request.method().is_safe() {
            changes.push(line.clone());
        }

        let Some((_, remaining)) = responses.iter_mut().find(|(known, _)| *known == line) else {
            return StatusCode::NOT_FOUND.into_response();
        };
        let response = if remaining.len() > 1 { remaining.pop_front().unwrap() } else { remaining[0].clone() };
        match response.as_u64() {
            Some(status) => StatusCode::from_u16(status.try_into().unwrap()).unwrap().into_response(),
            None => axum::Json(response).into_response(),
        }
    });
    let (listener, url) = listen().await;
    let _serving = AbortOnDropHandle::new(tokio::spawn(async move { axum::serve(listener, router).await }));

    let home = Home::new();
    home.add_clusters(&[("default", &url, "")]);
    let output = home.flynn_with(words, &[&[("FLYNN_APP", "shop")], env].concat(), "").await;
    (output, std::mem::take(&mut state.lock().await.1))
}

fn operation(state: &str, [stop, copy]: [&str; 2], error: &str) -> Value {
    let steps = json!([{ "description": "Stop", "state": stop }, { "description": "Copy", "state": copy }]);
    json!({ "id": "1", "app": "shop", "description": "Move postgres", "state": state, "steps": steps, "error": error })
}

#[tokio::test]
async fn an_app_without_operations_says_so() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    let flynn = async |words: &[&str]| rig.flynn(&[&["-a", "shop", "operation"], words].concat()).await;

    flynn(&[]).await.assert_eq(0, "ID  OPERATION  STATE  STARTED  BY  DETAIL\n", "");
    flynn(&["follow"]).await.assert_eq(1, "", "shop has no operations\n");
    flynn(&["cancel", "7"]).await.assert_eq(1, "", "controller: resource not found: shop has no operation 7\n");
}

#[tokio::test]
async fn following_outlasts_a_restart_and_an_older_controller_and_fails_with_the_reason() {
    let failed = operation("failed", ["undone", "undone"], "the disk is full");
    let script: &Script<'_> = &[
        ("GET /apps/shop", &[json!({ "id": "shop" })]),
        ("GET /apps/shop/operations", &[json!([operation("running", ["running", "pending"], "")])]),
        ("GET /apps/shop/operations/1", &[json!(502), json!(404), failed]),
    ];

    let (output, _) = against(script, &["operation", "follow"]).await;

    output.assert_eq(1, "", "==> Stop\n==> Copy\n==> Undo: Copy\n==> Undo: Stop\nMove postgres was undone, and the app is as it was before.\nthe disk is full\n");
}

#[tokio::test]
async fn the_client_conducts_the_move_for_an_older_controller() {
    let resource = |id| json!({ "id": id, "provider": "pg", "external_id": "/instances/flynn-postgres-17/a:b" });
    let script: &Script<'_> = &[
        ("GET /events", &[json!([])]),
        (
            "GET /apps/shop/attachments",
            &[json!([{ "resource": resource("old"), "provider_name": "postgres", "is_main": true }])],
        ),
        ("GET /apps/shop/release", &[json!({ "id": "r", "app_id": "shop" })]),
        ("POST /providers/pg/resources", &[resource("new")]),
        ("PUT /providers/pg/resources/old/apps/shop", &[json!({})]),
        ("PUT /providers/pg/resources/new/apps/shop", &[json!({})]),
    ];

    let (_, changes) = against(script, &["resource", "move", "postgres"]).await;

    let expected = [
        "POST /apps/shop/resources/old/move",
        "POST /providers/pg/resources",
        "PUT /providers/pg/resources/old/apps/shop",
        "PUT /providers/pg/resources/new/apps/shop",
        // The stub refuses the release, so the client switches back.
        "POST /releases",
        "PUT /providers/pg/resources/new/apps/shop",
        "PUT /providers/pg/resources/old/apps/shop",
    ];
    assert_eq!(changes, expected);
}

#[tokio::test]
async fn a_restore_in_a_pipe_prints_only_where_the_old_copy_is() {
    let attachment = json!({ "resource": { "id": "old" }, "provider_name": "postgres", "is_main": true });
    let mut succeeded = operation("succeeded", ["done", "done"], "");
    succeeded["messages"] = json!(["The old copy stays attached."]);
    let script: &Script<'_> = &[
        ("GET /apps/shop/attachments", &[json!([attachment])]),
        ("POST /apps/shop/resources/old/restore", &[operation("running", ["running", "pending"], "")]),
        ("GET /apps/shop/operations/1", &[succeeded]),
    ];

    let (output, changes) = against(script, &["resource", "restore", "--replace", "--dedicated", "--memory=2GB"]).await;

    output.assert_eq(0, "", "The old copy stays attached.\n");
    assert_eq!(changes, ["POST /apps/shop/resources/old/restore"]);
}

#[tokio::test]
async fn creating_a_preview_outlasts_a_restart_of_the_controller() {
    let ready = json!({ "previews": [{ "name": "cart", "state": "ready", "url": "https://shop-cart.example.com" }] });
    // The outage lasts longer than the retries of one request.
    let responses = [vec![json!({})], vec![json!(503); 12], vec![ready]].concat();
    let script: &Script<'_> =
        &[("POST /apps/shop/previews", &[json!({ "name": "cart" })]), ("GET /apps/shop/previews", &responses)];

    let (output, _) = against_with(script, &["preview", "create", "cart"], &[("FLYNN_TIMEOUT", "1")]).await;

    let message = "The preview cart is requested, and continues if you leave.\n";
    output.assert_eq(0, "https://shop-cart.example.com\n", message);
}

#[tokio::test]
async fn creating_a_preview_ends_with_the_reason_when_its_seed_has_failed() {
    let detail = "the seed has failed, and `flynn preview seed` tries again";
    let state = |is_refreshing: bool, error: &str| {
        let seed = json!({ "is_refreshing": is_refreshing, "error": error });
        json!({ "previews": [{ "name": "cart", "state": "waiting", "detail": detail }], "seed": seed })
    };
    // While the seed is copied again, the preview still shows the earlier failure for a moment.
    let responses = [json!({}), state(true, "an earlier failure"), state(false, "bin/mask exited with status 3")];
    let script: &Script<'_> =
        &[("POST /apps/shop/previews", &[json!({ "name": "cart" })]), ("GET /apps/shop/previews", &responses)];

    let (output, _) = against(script, &["preview", "create", "cart"]).await;

    let reason = "the preview cart waits for a seed, which has failed: bin/mask exited with status 3\n\
                  `flynn preview seed` tries again, and the preview then continues.\n";
    assert_eq!(output.status, 1);
    assert!(output.stderr.ends_with(reason), "{}", output.stderr);
}
