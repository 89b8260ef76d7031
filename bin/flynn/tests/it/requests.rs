//! The exact requests that older clusters depend on, and the handling of their responses.

use std::sync::{Arc, Mutex};

use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use http::{Method, StatusCode, Uri, header};
use serde_json::{Value, json};
use tokio_util::task::AbortOnDropHandle;

use crate::rig::{Home, listen};
use crate::terminal::in_terminal;

/// Requests in their order, with their bodies.
type RequestLog = Arc<Mutex<Vec<(String, Value)>>>;

/// A mock cluster with one app and release. It records all requests.
struct Recorder {
    home: Home,
    requests: RequestLog,
    _serving: AbortOnDropHandle<()>,
}

async fn respond(State(requests): State<RequestLog>, method: Method, uri: Uri, body: String) -> Response {
    let body: Value = serde_json::from_str(&body).unwrap_or_default();
    requests.lock().unwrap().push((format!("{method} {uri}"), body.clone()));
    match uri.path() {
        "/apps/x/release" => Json(json!({ "id": "r", "artifacts": ["a"], "processes": { "web": {} } })).into_response(),
        "/apps/x/jobs" => Json(json!({ "id": "host1-j" })).into_response(),
        "/apps/x/scale/r" => Json(body).into_response(),
        "/apps/x/log" => StatusCode::OK.into_response(),
        "/releases" => Json(body).into_response(),
        "/apps/x/deploy" => Json(json!({ "id": "d", "app": "x", "status": "pending" })).into_response(),
        // The deployment fails with the `REASON` variable of the last release.
        "/events" => {
            let requests = requests.lock().unwrap();
            let reason = &requests.iter().rfind(|(request, _)| request == "POST /releases").unwrap().1["env"]["REASON"];
            let data = json!({ "deployment": "d", "status": "failed", "error": reason });
            let event = json!({ "id": 1, "object_type": "deployment", "object_id": "d", "data": data });
            ([(header::CONTENT_TYPE, "text/event-stream")], format!("id: 1\ndata: {event}\n\n")).into_response()
        }
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

impl Recorder {
    async fn start() -> Self {
        let (listener, url) = listen().await;
        let requests = RequestLog::default();
        let router = Router::new().fallback(respond).with_state(requests.clone());
        let serving = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        let home = Home::new();
        home.add_clusters(&[("default", &url, "")]);
        Self { home, requests, _serving: AbortOnDropHandle::new(serving) }
    }

    /// Runs a command and returns its requests.
    async fn of(&self, words: &[&str]) -> Vec<(String, Value)> {
        self.home.flynn(words).await;
        std::mem::take(&mut self.requests.lock().unwrap())
    }
}

#[tokio::test]
async fn jobs_are_what_the_command_line_says() {
    let recorder = Recorder::start().await;
    let job = async |words: &[&str]| {
        let (request, job) = recorder.of(words).await.pop().expect("a request");
        assert_eq!(request, "POST /apps/x/jobs");
        job
    };
    for (words, args, is_logged) in [
        (&["-a", "x", "run", "ls", "-l", "--foo"][..], &["ls", "-l", "--foo"][..], false),
        (&["-ax", "run", "--", "ls", "-l"], &["ls", "-l"], false),
        (&["-ax", "run", "-l", "ls", "-l"], &["ls", "-l"], true),
        (&["-ax", "run", "-d", "ls", "-l"], &["ls", "-l"], true),
    ] {
        let job = job(words).await;
        assert_eq!((&job["release"], &job["release_env"], &job["args"]), (&json!("r"), &json!(true), &json!(args)));
        assert_eq!(job["disable_log"], if is_logged { Value::Null } else { json!(true) }, "{words:?}");
        assert!(["tty", "tty_columns", "tty_lines", "env"].iter().all(|field| job[field].is_null()), "{job}");
    }
    recorder.home.flynn(&["-a", "x", "run", "-d", "ls"]).await.assert_eq(0, "", "host1-j\n");
    recorder.requests.lock().unwrap().clear();
    in_terminal(&recorder.home, "-a x run ls").output().await.unwrap();
    let (_, job) = recorder.requests.lock().unwrap().pop().unwrap();
    assert_eq!((&job["tty"], &job["env"]["TERM"]), (&json!(true), &json!("xterm")));
}

#[tokio::test]
async fn commands_send_no_extra_requests() {
    let recorder = Recorder::start().await;
    let requests = async |words: &[&str]| -> Vec<String> {
        recorder.of(words).await.into_iter().map(|(request, _)| request).collect()
    };
    assert_eq!(requests(&["-ax", "info"]).await, requests(&["-a", "x", "info"]).await);
    let streams = "GET /apps/x/log?stream_types=stdout%2Cstderr";
    assert_eq!(requests(&["-a", "x", "log"]).await, [format!("{streams}%2Cflynn")]);
    assert_eq!(requests(&["-a", "x", "log", "-t", ""]).await, [format!("{streams}&process_type=")]);
    assert_eq!(requests(&["-a", "x", "scale", "-n", "web=2"]).await, ["GET /apps/x/release", "PUT /apps/x/scale/r"]);
}

#[tokio::test]
async fn a_deployment_fails_with_its_reason_also_without_one() {
    let recorder = Recorder::start().await;
    for (reason, expected) in [("REASON=no room", "no room\n"), ("REASON=", "the deployment failed\n")] {
        recorder.home.flynn(&["-a", "x", "env", "set", reason]).await.assert_eq(1, "", expected);
    }
}
