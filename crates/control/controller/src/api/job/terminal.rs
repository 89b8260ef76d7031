//! A shell over a WebSocket, because browsers cannot speak the protocols of `flynn run` and `flynn exec`.
//!
//! Binary messages carry the terminal's bytes. The client sends `{"columns":80,"rows":24}` as text when its size changes, and the
//! last message to it is the text `{"exit_status":0}` or `{"error":"…"}`.

use std::io;
use std::time::Duration;

use axum::extract::State;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::response::Response;
use bytes::{Buf as _, BytesMut};
use flynn_core::auth::{Authorized, Caller, Permission, Revocation};
use flynn_core::hosts::{self, host_error};
use flynn_core::jobs::{self, JobPlan, StopGuard};
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, QueryInput};
use flynn_http::Hijacked;
use flynn_store as store;
use flynn_store::{Error, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::App;
use flynn_types::error::ApiError;
use flynn_types::host::attach::{Frame, STREAM_STDIN};
use flynn_types::host::exec::ExecRequest;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};

use super::running;

const SHELL: [&str; 3] = ["sh", "-c", "exec $(command -v bash || echo sh)"];
const MAX_MESSAGE_BYTES: usize = 64 << 10;
/// Keeps proxies from closing an idle terminal.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(2);

type ToBrowser = SplitSink<WebSocket, Message>;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/terminal", Permission::App(Action::Run), "Open a terminal (WebSocket)", open)
        .query::<Options>()
}

#[derive(Deserialize, schemars::JsonSchema)]
struct Options {
    /// A running job to enter. The default is a new one-off job.
    job: Option<String>,
    columns: Option<u16>,
    rows: Option<u16>,
}

#[derive(Deserialize)]
struct Size {
    columns: u16,
    rows: u16,
}

async fn open(
    State(api): State<ApiState>,
    caller: Caller,
    revocation: Revocation,
    Authorized(app): Authorized,
    QueryInput(options): QueryInput<Options>,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response> {
    let upgrade = upgrade.map_err(|_| invalid("", "a terminal needs a WebSocket"))?;
    audit::with(|draft| draft.is_due = true);

    // Browsers hide the response to a refused upgrade, so all further errors go through the socket.
    let upgrade = upgrade.max_message_size(MAX_MESSAGE_BYTES).max_frame_size(MAX_MESSAGE_BYTES);
    Ok(upgrade.on_upgrade(move |socket| {
        api.tasks.clone().track_future(async move {
            let (mut to_browser, from_browser) = socket.split();
            let session = async {
                let (shell, _stop) = connect(&api, &caller, &app, &options).await.map_err(describe)?;
                relay(shell, from_browser, &mut to_browser).await.map_err(|err| err.to_string())
            };
            let outcome = tokio::select! {
                outcome = session => outcome,
                () = revocation.0() => Err("your access has ended".to_owned()),
                () = api.shutdown.cancelled() => Err("the controller is restarting".to_owned()),
            };

            let last =
                outcome.map_or_else(|reason| json!({ "error": reason }), |status| json!({ "exit_status": status }));
            let goodbye =
                async { to_browser.send(Message::text(last.to_string())).await.and(to_browser.close().await) };
            let _ = tokio::time::timeout(GOODBYE_TIMEOUT, goodbye).await; // the browser may be gone
        })
    }))
}

fn describe(err: Error) -> String {
    err.into_api_error().map_or_else(|| "the job no longer exists".to_owned(), |err| err.message)
}

async fn connect(
    api: &ApiState,
    caller: &Caller,
    app: &App,
    options: &Options,
) -> Result<(Hijacked, Option<StopGuard>)> {
    let (rows, columns) = (options.rows.unwrap_or(24), options.columns.unwrap_or(80));
    let words = SHELL.map(str::to_owned);
    let Some(job) = &options.job else {
        let plan = JobPlan::of_command(api, &app.id, "", &words).await?;
        let ((sender, receiver), stop) = plan.start_with_terminal(api, rows, columns).await?;
        return Ok((receiver.into_connection(sender), Some(stop)));
    };

    let job = running::find_enterable(api, caller, app, job).await?;
    let release = store::release::get(&mut *api.sql().await?, store::ReleaseUuid::parse(&job.release_id)?).await?;
    let request =
        ExecRequest { args: release.command(&words), env: jobs::terminal_env(), terminal: Some((rows, columns)) };
    let mut shell = hosts::find(api, &job.host_id).await?.client.exec(&job.id).await.map_err(host_error)?;
    let sent = shell.write_all(format!("{}\n", json!(request)).as_bytes()).await;
    sent.map_err(|err| ApiError::unavailable(format!("cannot reach the job: {err}")))?;
    Ok((shell, None))
}

/// Returns the shell's exit status. Each direction waits on its own, so that a long paste cannot block its echo.
async fn relay(shell: Hijacked, from_browser: SplitStream<WebSocket>, to_browser: &mut ToBrowser) -> io::Result<i32> {
    let (from_shell, to_shell) = tokio::io::split(shell);
    tokio::select! {
        status = pass_output(from_shell, to_browser) => status,
        () = pass_input(from_browser, to_shell) => Err(io::Error::other("the terminal was closed")),
    }
}

async fn pass_input(mut browser: SplitStream<WebSocket>, mut shell: WriteHalf<Hijacked>) {
    while let Some(Ok(message)) = browser.next().await {
        let frame = match message {
            // An empty frame would close the shell's input.
            Message::Binary(bytes) if !bytes.is_empty() => Frame::Data { stream: STREAM_STDIN, payload: bytes.into() },
            Message::Text(text) => match serde_json::from_str(&text) {
                Ok(Size { columns, rows }) => Frame::Resize { height: rows, width: columns },
                Err(_) => continue,
            },
            _ => continue,
        };
        let _ = shell.write_all(&frame.encode()).await; // the other direction reports why the shell has ended
    }
}

async fn pass_output(mut shell: ReadHalf<Hijacked>, browser: &mut ToBrowser) -> io::Result<i32> {
    let mut buffer = BytesMut::with_capacity(MAX_MESSAGE_BYTES);
    loop {
        while let Some((frame, used)) = Frame::decode(&buffer).map_err(io::Error::other)? {
            buffer.advance(used);
            match frame {
                Frame::Data { payload, .. } => {
                    browser.send(Message::binary(payload)).await.map_err(io::Error::other)?
                }
                Frame::Exit(status) => return Ok(status),
                Frame::Error(reason) => return Err(io::Error::other(reason)),
                _ => {}
            }
        }

        match tokio::time::timeout(PING_INTERVAL, shell.read_buf(&mut buffer)).await {
            Err(_) => browser.send(Message::Ping(Default::default())).await.map_err(io::Error::other)?,
            Ok(Ok(0) | Err(_)) => return Err(io::Error::other("the connection to the job was lost")),
            Ok(Ok(_)) => {}
        }
    }
}
