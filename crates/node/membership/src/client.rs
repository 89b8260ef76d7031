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
use crate::addresses::source_towards;
use crate::join::{self, Exchange, Welcome};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(20);
const INQUIRY_ATTEMPTS: usize = 2;
const MAX_RESPONSE: usize = 1 << 20;

pub(crate) enum Answer {
    Welcome(Box<Welcome>),
    /// The host has a secret, and keeps it for this reason.
    Refused(Refusal),
    /// The host has no secret, or belongs to another cluster than the caller.
    Nothing,
    /// The host is down, or cannot be reached.
    Silence,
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
    inquire(from, member, token).await.map(|welcome| welcome.host_ids).unwrap_or_default()
}

/// Returns this machine's address on a private network that it shares with a member's whole cluster, if there is one.
pub async fn own_address_beside(member: SocketAddrV4, token: Option<JoinToken>) -> Option<Ipv4Addr> {
    let welcome = inquire(source_towards(*member.ip())?, member, token.clone()).await?;

    // A cluster that already spans public addresses grows over those.
    let has_private_address = |host: &Ipv4Addr| welcome.aliases.endpoint(*host, None).is_private();
    if !welcome.hosts.iter().filter(|host| Some(**host) != welcome.address).all(has_private_address) {
        return None;
    }

    for candidate in welcome.private_addresses {
        let Some(own) = source_towards(candidate).filter(|own| own.is_private() && *own != candidate) else { continue };
        let answer = inquire(own, SocketAddrV4::new(candidate, member.port()), token.clone()).await;
        if answer.is_some_and(|second| second.secret == welcome.secret) {
            return Some(own);
        }
    }
    None
}

/// Returns a member's answer, without joining. The caller does not ask again, so a lost packet must not decide.
pub(crate) async fn inquire(from: Ipv4Addr, to: SocketAddrV4, token: Option<JoinToken>) -> Option<Welcome> {
    for _ in 0..INQUIRY_ATTEMPTS {
        let exchange = Exchange::new(token.clone());
        let mut request = exchange.request(from, None);
        request.is_inquiry = true;

        match send(from, to, exchange, &request).await {
            Answer::Welcome(welcome) => return Some(*welcome),
            Answer::Refused(_) | Answer::Nothing => return None,
            Answer::Silence => {}
        }
    }
    None
}

pub(crate) async fn ask(from: Ipv4Addr, to: SocketAddrV4, token: Option<JoinToken>, cluster: Option<String>) -> Answer {
    let exchange = Exchange::new(token);
    let request = exchange.request(from, cluster);
    send(from, to, exchange, &request).await
}

/// Sends from this host's own address first, because earlier releases accept only that. Providers drop it on the interface of
/// another network, so the address of that interface comes next.
async fn send(from: Ipv4Addr, to: SocketAddrV4, exchange: Exchange, request: &join::Request) -> Answer {
    let body = serde_json::to_string(request).expect("a request has only text keys");
    let other_source = source_towards(*to.ip()).filter(|source| *source != from);

    for source in std::iter::once(from).chain(other_source) {
        match tokio::time::timeout(REQUEST_TIMEOUT, post(source, to, body.clone())).await {
            Ok(Ok((status, response))) => return read_answer(exchange, status, &response),
            failure => debug!(%source, %to, ?failure, "no answer to the request to join"),
        }
    }
    Answer::Silence
}

fn read_answer(exchange: Exchange, status: StatusCode, body: &[u8]) -> Answer {
    match status {
        StatusCode::OK => match serde_json::from_slice(body).ok().and_then(|response| exchange.open(&response)) {
            Some(welcome) => Answer::Welcome(Box::new(welcome)),
            None => Answer::Refused(Refusal {
                message: "its answer was not made with this host's token".to_owned(),
                recovery_notices: None,
            }),
        },
        StatusCode::FORBIDDEN => Answer::Refused(serde_json::from_slice(body).unwrap_or_default()),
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
