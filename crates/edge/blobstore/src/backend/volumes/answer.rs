//! What an instance answers to its peers: contents of its own volume, read and written with the volume's key.

use axum::body::Body;
use axum::extract::{Path, Query, Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Router, routing};
use flynn_http::SendFile;
use futures_util::stream;
use http::{HeaderMap, StatusCode, header};
use serde::Deserialize;
use uuid::Uuid;

use super::own::Own;
use super::{Volumes, peer};
use crate::backend::Reading;
use crate::error::Error;
use crate::incoming::Incoming;

#[derive(Deserialize)]
struct ReadParams {
    /// Bytes before it are left out.
    #[serde(default)]
    from: u64,
}

/// Answers for the volumes of this instance.
pub(crate) fn router(volumes: Vec<Volumes>) -> Router {
    let content = routing::get(read).put(write).post(restore);
    Router::new().route(&format!("{}/{{volume}}/{{content}}", peer::PATH), content).with_state(volumes)
}

/// The volume, if it is here and the request has its key.
fn own<'a>(volumes: &'a [Volumes], id: Uuid, headers: &HeaderMap) -> Result<(&'a Volumes, &'a Own), Error> {
    let with_own = volumes.iter().filter_map(|volumes| Some((volumes, volumes.shared.own.get()?)));
    // Another instance may have had this address before.
    let (volumes, own) = with_own.into_iter().find(|(_, own)| own.id == id).ok_or(Error::NotFound)?;
    let given = headers.get(header::AUTHORIZATION).map_or(&b""[..], |value| value.as_bytes());
    let expected = format!("Bearer {}", own.key);
    match aws_lc_rs::constant_time::verify_slices_are_equal(given, expected.as_bytes()) {
        Ok(()) => Ok((volumes, own)),
        Err(_) => Err(Error::Unauthorized),
    }
}

async fn read(
    State(volumes): State<Vec<Volumes>>,
    Path((volume, content)): Path<(Uuid, Uuid)>,
    Query(ReadParams { from }): Query<ReadParams>,
    request: Request,
) -> Result<Response, Error> {
    let (_, own) = own(&volumes, volume, request.headers())?;
    let file = own.files.read(content).await.map_err(|_| Error::NotFound)?;
    let (size, reading) = (file.size()?, Reading::Local(file));
    let length = size.checked_sub(from).ok_or(Error::NotFound)?;
    let send_file: SendFile = request.extensions().get().cloned().unwrap_or_default();
    let pieces = stream::try_unfold((reading, from), move |(mut reading, offset)| async move {
        if offset >= size {
            return Ok(None);
        }
        let piece = reading.piece(offset, usize::try_from(size - offset).unwrap_or(usize::MAX)).await?;
        let next = offset + piece.len() as u64;
        if piece.is_empty() {
            Err(Error::Damaged { name: content.to_string() })
        } else {
            Ok(Some((piece, (reading, next))))
        }
    });
    let body = if length == 0 { Body::empty() } else { send_file.body(length, pieces) };
    Ok(([(header::CONTENT_LENGTH, length.to_string())], body).into_response())
}

async fn write(
    State(volumes): State<Vec<Volumes>>,
    Path((volume, content)): Path<(Uuid, Uuid)>,
    request: Request,
) -> Result<Response, Error> {
    let (_, own) = own(&volumes, volume, request.headers())?;
    let (mut incoming, mut size) = (Incoming::new(request.into_body()), 0);
    let mut writing = own.files.create(content).await?;
    let mut piece = incoming.next().await?;
    while let Some(bytes) = piece {
        size += bytes.len() as u64;
        ((), piece) = tokio::try_join!(writing.write(bytes), incoming.next())?;
    }
    writing.finish().await?;
    Ok((StatusCode::OK, size.to_string()).into_response())
}

async fn restore(
    State(volumes): State<Vec<Volumes>>,
    Path((volume, content)): Path<(Uuid, Uuid)>,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let (volumes, own) = own(&volumes, volume, &headers)?;
    let size = volumes.restore(own, content, None).await?;
    Ok((StatusCode::OK, size.to_string()).into_response())
}
