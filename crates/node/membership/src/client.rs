//! Sends the request to join, past the tunnel.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use flynn_network::JOIN_SOURCE_PORT;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpSocket, TcpStream};
use tracing::debug;

use crate::JoinToken;
use crate::join::{Exchange, Welcome};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_RESPONSE: usize = 1 << 20;

pub(crate) enum Answer {
    Welcome(Box<Welcome>),
    /// The host has a secret, and keeps it for this reason.
    Refused(Refusal),
    /// The host is down, has no secret, or belongs to another cluster than the caller.
    Nothing,
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(crate) struct Refusal {
    pub(crate) message: String,
    #[serde(rename = "detail")]
    pub(crate) recovery_notices: Option<Vec<String>>,
}

/// Connects in a way that works although the other host takes `from` for a member's address. Waits while another such
/// connection to that host is open, so the caller needs a timeout.
pub async fn connect_as_stranger(from: Ipv4Addr, to: SocketAddrV4) -> io::Result<TcpStream> {
    loop {
        match connect(from, to).await {
            Err(err) if err.kind() == io::ErrorKind::AddrNotAvailable => tokio::time::sleep(RETRY_DELAY).await,
            result => return result,
        }
    }
}

async fn connect(from: Ipv4Addr, to: SocketAddrV4) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    // Otherwise the closed connection would block the next one for a minute.
    socket.set_zero_linger()?;
    socket.bind((from, JOIN_SOURCE_PORT).into())?;
    socket.connect(to.into()).await
}

/// Returns the ids and addresses of the hosts in a member's cluster. Empty unless the caller may join it.
pub async fn hosts_of(member: SocketAddrV4, from: Ipv4Addr, token: Option<JoinToken>) -> BTreeMap<String, Ipv4Addr> {
    match ask(from, member, token, None).await {
        Answer::Welcome(welcome) => welcome.host_ids,
        Answer::Refused(_) | Answer::Nothing => BTreeMap::new(),
    }
}

pub(crate) async fn ask(from: Ipv4Addr, to: SocketAddrV4, token: Option<JoinToken>, cluster: Option<String>) -> Answer {
    let exchange = Exchange::new(token);
    let request = serde_json::to_string(&exchange.request(from, cluster)).expect("a request has only text keys");
    let (status, body) = match tokio::time::timeout(REQUEST_TIMEOUT, post(from, to, request)).await {
        Ok(Ok(response)) => response,
        failure => {
            debug!(%to, ?failure, "no answer to the request to join");
            return Answer::Nothing;
        }
    };
    match status {
        StatusCode::OK => match serde_json::from_slice(&body).ok().and_then(|response| exchange.open(&response)) {
            Some(welcome) => Answer::Welcome(Box::new(welcome)),
            None => Answer::Refused(Refusal {
                message: "its answer was not made with this host's token".to_owned(),
                recovery_notices: None,
            }),
        },
        StatusCode::FORBIDDEN => Answer::Refused(serde_json::from_slice(&body).unwrap_or_default()),
        _ => Answer::Nothing,
    }
}

async fn post(
    from: Ipv4Addr,
    to: SocketAddrV4,
    body: String,
) -> Result<(StatusCode, Bytes), Box<dyn Error + Send + Sync>> {
    let stream = connect_as_stranger(from, to).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = Request::post("/cluster/join").header(header::HOST, to.to_string()).body(body)?;
    // The connection ends when the sender is dropped.
    let exchange = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        Ok((head.status, Limited::new(body, MAX_RESPONSE).collect().await?.to_bytes()))
    };
    tokio::join!(exchange, connection).0
}
