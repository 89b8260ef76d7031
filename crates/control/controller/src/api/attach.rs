//! Passes frames between a client and a job on its host.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::{Buf as _, BytesMut};
use flynn_core::ApiState;
use flynn_core::auth::Revocation;
use flynn_core::jobs::Connection;
use flynn_host_client::{AttachReceiver, AttachSender};
use flynn_types::host::attach::{Frame, PROTOCOL};
use flynn_types::host::resumable;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tracing::debug;

/// How long a client may take to read the last frames and to disconnect.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a 101 response, and relays between client and job until either side disconnects.
pub(super) fn upgrade_and_relay(
    api: &ApiState,
    revocation: Revocation,
    job: &str,
    connection: Connection,
    upgrade: OnUpgrade,
) -> Response {
    let is_resumable = connection.1.is_resumable();
    let shutdown = api.shutdown.clone();
    api.tasks.spawn(async move { shutdown.run_until_cancelled(revocation.guard(relay(upgrade, connection))).await });
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers
        .insert(header::UPGRADE, HeaderValue::from_static(if is_resumable { resumable::PROTOCOL } else { PROTOCOL }));
    if let Some(job) = HeaderValue::from_str(job).ok().filter(|_| is_resumable) {
        headers.insert(resumable::JOB_HEADER, job);
    }
    response
}

async fn relay(upgrade: OnUpgrade, connection: Connection) {
    let (sender, receiver) = connection;
    let client = match upgrade.await {
        Ok(client) => TokioIo::new(client),
        Err(err) => return debug!(%err, "client disconnected before it was attached"),
    };
    if receiver.is_resumable() {
        // Only the client and the job's monitor interpret this protocol.
        let ended = flynn_http::join(client, receiver.into_connection(sender)).await;
        return debug!(?ended, "the connection between a client and its job has ended");
    }
    let (mut read, write) = tokio::io::split(client);
    tokio::select! {
        () = to_host(&mut read, sender) => return,
        () = to_client(receiver, write) => {}
    }

    // Closing a socket with unread input resets the connection, and the client would lose the last frames.
    let _ = tokio::time::timeout(LINGER_TIMEOUT, discard_input(read)).await;
}

async fn discard_input(mut client: impl AsyncRead + Unpin) {
    let _ = tokio::io::copy(&mut client, &mut tokio::io::sink()).await; // an error also ends the input
}

async fn to_host(mut client: impl AsyncRead + Unpin, mut host: AttachSender) {
    let mut buffer = BytesMut::new();
    loop {
        match Frame::decode(&buffer) {
            Ok(Some((frame, used))) => {
                buffer.advance(used);
                if let Err(err) = host.send(frame).await {
                    // The job's last frames may still be on their way to the client.
                    debug!(%err, "cannot send to the host");
                    return discard_input(client).await;
                }
                continue;
            }
            Ok(None) => {}
            Err(err) => return debug!(%err, "client sent an invalid frame"),
        }
        match client.read_buf(&mut buffer).await {
            Ok(0) => return debug!("client closed the connection"),
            Ok(_) => {}
            Err(err) => return debug!(%err, "the client's connection broke"),
        }
    }
}

async fn to_client(mut host: AttachReceiver, mut client: impl AsyncWrite + Unpin) {
    loop {
        let frame = match host.next().await {
            Ok(Some(frame)) => frame,
            Ok(None) => break,
            Err(err) => {
                debug!(%err, "the host's connection broke");
                break;
            }
        };
        let passed = async {
            client.write_all(&frame.encode()).await?;
            client.flush().await
        };
        if let Err(err) = passed.await {
            return debug!(%err, "cannot send to the client");
        }
    }
    let _ = client.shutdown().await; // the client may have disconnected
}
