//! The HTTP API by which peers read and write blobs on this instance's volume. Requests need the volume's key.

use axum::body::Body;
use axum::extract::{Path, Query, Request, State};
use axum::response::{IntoResponse as _, Response};
use flynn_http::SendFile;
use flynn_identity::{Allow, Endpoints};
use futures_util::stream;
use http::{HeaderMap, Method, StatusCode, header};
use serde::Deserialize;
use uuid::Uuid;

use super::local_volume::LocalVolume;
use super::{Volumes, peer};
use crate::backend::Reader;
use crate::error::Error;
use crate::incoming::ChunkedBody;

#[derive(Deserialize)]
struct ReadParams {
    /// The offset of the first byte.
    #[serde(default)]
    from: u64,
}

/// Serves the volumes of this instance.
pub(crate) fn endpoints() -> Endpoints<Vec<Volumes>> {
    Endpoints::default()
        .route(Method::GET, peer::PATH, Allow::KeyHolders, read)
        .route(Method::PUT, peer::PATH, Allow::KeyHolders, write)
        .route(Method::POST, peer::PATH, Allow::KeyHolders, restore)
}

/// Returns the volume if this instance has it and the request carries its key.
fn authorize<'a>(
    volumes: &'a [Volumes],
    id: Uuid,
    headers: &HeaderMap,
) -> Result<(&'a Volumes, &'a LocalVolume), Error> {
    let presented = headers.get(header::AUTHORIZATION).map(|value| value.as_bytes());
    let presented = presented.filter(|value| value.starts_with(b"Bearer ")).ok_or(Error::Unauthorized)?;
    let with_own = volumes.iter().filter_map(|volumes| Some((volumes, volumes.shared.own.get()?)));
    // Another instance may have had this address before.
    let (volumes, own) = with_own.into_iter().find(|(_, own)| own.id == id).ok_or(Error::NotFound)?;
    let expected = format!("Bearer {}", own.key.expose());
    match aws_lc_rs::constant_time::verify_slices_are_equal(presented, expected.as_bytes()) {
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
    let (_, own) = authorize(&volumes, volume, request.headers())?;
    let file = own.files.read(content).await.map_err(|_| Error::NotFound)?;
    let size = file.size()?;
    let reader = Reader::Local(file);
    let length = size.checked_sub(from).ok_or(Error::NotFound)?;
    let send_file: SendFile = request.extensions().get().cloned().unwrap_or_default();
    let chunks = stream::try_unfold((reader, from), move |(mut reader, offset)| async move {
        if offset >= size {
            return Ok(None);
        }
        let chunk = reader.read_zero_copy(offset, usize::try_from(size - offset).unwrap_or(usize::MAX)).await?;
        let next = offset + chunk.len() as u64;
        if chunk.is_empty() {
            Err(Error::Damaged { name: content.to_string() })
        } else {
            Ok(Some((chunk, (reader, next))))
        }
    });
    let body = if length == 0 { Body::empty() } else { send_file.body(length, chunks) };
    Ok(([(header::CONTENT_LENGTH, length.to_string())], body).into_response())
}

async fn write(
    State(volumes): State<Vec<Volumes>>,
    Path((volume, content)): Path<(Uuid, Uuid)>,
    request: Request,
) -> Result<Response, Error> {
    let (_, own) = authorize(&volumes, volume, request.headers())?;
    let mut incoming = ChunkedBody::new(request.into_body());
    let mut size = 0;
    let mut writer = own.files.create(content).await?;
    let mut chunk = incoming.next().await?;
    while let Some(bytes) = chunk {
        size += bytes.len() as u64;
        ((), chunk) = tokio::try_join!(writer.write(bytes), incoming.next())?;
    }
    writer.finish().await?;
    Ok((StatusCode::OK, size.to_string()).into_response())
}

async fn restore(
    State(volumes): State<Vec<Volumes>>,
    Path((volume, content)): Path<(Uuid, Uuid)>,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let (volumes, own) = authorize(&volumes, volume, &headers)?;
    let size = volumes.restore(own, content, None).await?;
    Ok((StatusCode::OK, size.to_string()).into_response())
}
