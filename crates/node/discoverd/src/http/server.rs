//! Connections and requests.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use flynn_types::error::ApiError;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Either;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::caller::{Caller, refused};
use super::owners::Owners;
use super::response::{self, ApiResult, Body};
use super::route::{Route, RouteMatch, route};
use super::{admission, raft, services};
use crate::node::Node;

/// A new connection that sends nothing for this long is closed.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest pause between two requests.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
const MAX_CONNECTIONS: usize = 16_384;
/// Anyone may reach the port. Further strangers are disconnected, so that members always get a connection.
const MAX_STRANGERS: usize = 256;
const STRANGER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long running requests may continue during shutdown.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_millis(500);

/// Serves a listener until the node shuts down.
pub(crate) async fn serve(node: Arc<Node>, listener: TcpListener, stop: CancellationToken, tasks: TaskTracker) {
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let strangers = Arc::new(Semaphore::new(MAX_STRANGERS));
    let owners = Arc::new(Owners::default());
    let accepting = node.accepting.clone();
    loop {
        let (stream, peer, slot) = tokio::select! {
            () = stop.cancelled() => return,
            () = accepting.cancelled() => return,
            accepted = flynn_tasks::accept("discoverd", || accept_with_slot(&listener, &slots)) => accepted,
        };
        let Ok(local) = stream.local_addr() else { continue };
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        let local = SocketAddr::new(local.ip().to_canonical(), local.port());
        let advertised = node.config.advertise;
        let context = RequestContext {
            node: node.clone(),
            caller: Caller::new(peer.ip(), local.ip(), advertised.ip(), &node.config.trust),
            peer,
            local,
            owners: Arc::clone(&owners),
            disconnect: CancellationToken::new(),
            tasks: tasks.clone(),
        };
        let stranger = context.is_stranger().then(|| Arc::clone(&strangers).try_acquire_owned());
        let connection = serve_connection(context, stream, stop.clone());
        tasks.spawn(async move {
            match stranger {
                None => connection.await,
                Some(Ok(_permit)) => drop(tokio::time::timeout(STRANGER_TIMEOUT, connection).await),
                Some(Err(_)) => {}
            }
            drop(slot);
        });
    }
}

type Accepted = (TcpStream, SocketAddr, tokio::sync::OwnedSemaphorePermit);

async fn accept_with_slot(listener: &TcpListener, slots: &Arc<Semaphore>) -> std::io::Result<Accepted> {
    let slot = slots.clone().acquire_owned().await.map_err(std::io::Error::other)?;
    let (stream, peer) = listener.accept().await?;
    Ok((stream, peer, slot))
}

async fn serve_connection(context: RequestContext, stream: TcpStream, stop: CancellationToken) {
    let _ = stream.set_nodelay(true); // only slower without
    if !speaks_http(&stream, &stop).await {
        return;
    }
    let (peer, disconnect) = (context.peer, context.disconnect.clone());
    let service = hyper::service::service_fn(move |request| {
        let mut context = context.clone();
        // The cluster may have got its secret since the client connected.
        if context.is_stranger() {
            context.caller = Caller::Stranger;
        }
        async move { Ok::<_, Infallible>(context.respond(request).await) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = disconnect.cancelled() => return tracing::debug!(%peer, "a slow reader was cut off"),
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            match tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, connection).await {
                Ok(result) => result,
                Err(_) => return,
            }
        }
    };
    if let Err(err) = result {
        tracing::trace!(%peer, %err, "connection ended early");
    }
}

/// Whether the first byte can start an HTTP method.
async fn speaks_http(stream: &TcpStream, stop: &CancellationToken) -> bool {
    let mut first = [0];
    let peeked = tokio::select! {
        peeked = tokio::time::timeout(FIRST_BYTE_TIMEOUT, stream.peek(&mut first)) => peeked,
        () = stop.cancelled() => return false,
    };
    matches!(peeked, Ok(Ok(1))) && b"CDGHOPT".contains(&first[0])
}

/// The state that the requests of one connection share.
#[derive(Clone)]
pub(super) struct RequestContext {
    pub(super) node: Arc<Node>,
    pub(super) caller: Caller,
    pub(super) peer: SocketAddr,
    local: SocketAddr,
    owners: Arc<Owners>,
    /// Cancelled to disconnect a slow subscriber.
    pub(super) disconnect: CancellationToken,
    pub(super) tasks: TaskTracker,
}

impl RequestContext {
    fn is_stranger(&self) -> bool {
        self.node.config.admission.as_ref().is_some_and(|admission| !admission.is_member(self.peer, self.local.ip()))
    }

    async fn respond(&self, request: Request<Incoming>) -> Response<Body> {
        if self.node.is_closing() {
            return response::error(&ApiError::unavailable("discoverd: shutting down"));
        }
        let routed = route(request.method(), request.uri().path());
        if routed == RouteMatch::To(Route::Message) && self.caller == Caller::Node {
            return raft::message(self, request).await.unwrap_or_else(|err| response::error(&err));
        }
        // The headers describe the state before the request.
        let headers = self.headers();
        let is_get = request.method() == Method::GET;
        let mut response = match routed {
            RouteMatch::To(route) if !self.caller.can_access(&route) => response::error(&self.refusal()),
            RouteMatch::To(route) => self.handle(route, request).await.unwrap_or_else(|err| response::error(&err)),
            RouteMatch::Redirect(path) => {
                let query = request.uri().query().map(|q| format!("?{q}")).unwrap_or_default();
                let status = if is_get { StatusCode::MOVED_PERMANENTLY } else { StatusCode::TEMPORARY_REDIRECT };
                response::redirect(status, &format!("{path}{query}"), is_get)
            }
            RouteMatch::NotFound => response::not_found(),
        };
        if let Some((peers, index)) = headers {
            response.headers_mut().insert("discoverd-peers", peers);
            response.headers_mut().insert("discoverd-index", index);
        }
        response
    }

    fn refusal(&self) -> ApiError {
        refused(match self.caller {
            Caller::Stranger => {
                format!("discoverd: this address is no member; see flynn-host allow {}", self.peer.ip())
            }
            _ => "discoverd: this container may not do this; a host may".to_owned(),
        })
    }

    /// Returns the peers and index headers. Only voters send them, and not to callers that should stay with this node.
    fn headers(&self) -> Option<(HeaderValue, HeaderValue)> {
        if matches!(self.caller, Caller::App(_) | Caller::Component(..) | Caller::Stranger) {
            return None;
        }
        let votes = {
            let status = self.node.status.borrow();
            status.view.old_voters.contains(&status.view.node)
        };
        if !votes {
            return None;
        }
        let peers = HeaderValue::from_str(&raft::peers(&self.node).join(",")).ok()?;
        Some((peers, self.node.replica.applied_index().into()))
    }

    async fn handle(&self, route: Route, request: Request<Incoming>) -> ApiResult {
        self.caller.check(&route)?;
        if let Some(service) = route.changed_service()
            && let Some(ip) = self.caller.untrusted_address(service)
        {
            self.owners.check(&self.node, service, ip)?;
        }
        if let Some(redirect) = self.redirect(&route, &request) {
            return Ok(redirect);
        }
        let consistent = request.uri().query().is_some_and(|q| {
            q.split('&').any(|part| matches!(part, "consistent" | "consistent=true" | "consistent=1"))
        });
        match route {
            Route::Status => Ok(services::status(self)),
            Route::Ping => Ok(response::empty()),
            Route::Services => services::names(self, &request, consistent).await,
            Route::AddService(name) => services::add(self, name, request).await,
            Route::RemoveService(name) => services::remove(self, name).await,
            Route::WatchService(name) => services::watch(self, &name, consistent).await,
            Route::SetMeta(name) => services::set_meta(self, name, request).await,
            Route::Meta(name) => services::meta(self, &name, consistent).await,
            Route::PutInstance(name) => services::put_instance(self, name, request).await,
            Route::RemoveInstance(name, id) => services::remove_instance(self, name, id).await,
            Route::Instances(name) => services::instances(self, &name, &request, consistent).await,
            Route::SetLeader(name) => services::set_leader(self, name, request).await,
            Route::Leader(name) => services::leader(self, &name, &request, consistent).await,
            Route::RaftLeader => raft::leader(self),
            Route::RaftPeers => response::json(&raft::peers(&self.node)),
            Route::AddPeer(peer) => raft::add_peer(self, &peer).await,
            Route::RemovePeer(peer) => raft::remove_peer(self, &peer).await,
            Route::Promote => raft::promote(self).await,
            Route::Demote => raft::demote(self).await,
            Route::Shutdown => raft::shutdown(self).await,
            Route::Join => admission::join(self, request).await,
            Route::DatabaseKey => admission::database_key(self),
            Route::DatabaseKeys => admission::database_keys(self),
            Route::Message => Ok(response::not_found()),
        }
    }

    /// Returns a redirect to the leader, if the route needs it and the client can reach other nodes.
    fn redirect(&self, route: &Route, request: &Request<Incoming>) -> Option<Response<Body>> {
        if self.local != self.node.config.advertise || !route.needs_leader() {
            return None;
        }
        let (is_leader, leader) = {
            let status = self.node.status.borrow();
            (status.is_leader, status.leader)
        };
        let (id, leader) = leader.filter(|_| !is_leader)?;
        // A silent leader may have stopped. The client is better off waiting here for the next one.
        if self.node.contacts.since_leader_contact(id)? > self.node.config.timing.election.1 {
            return None;
        }
        let own_port = self.node.config.advertise.port();
        let host = request.headers().get(header::HOST).and_then(|h| h.to_str().ok());
        let requested_port =
            host.and_then(|h| h.rsplit_once(':')).and_then(|(_, port)| port.parse().ok()).unwrap_or(80);
        // The port that the client used, unless it is this node's own: nodes may have different ones.
        let port = if requested_port == own_port { leader.port() } else { requested_port };
        let target = request.uri().path_and_query().map_or("/", |p| p.as_str());
        let location = format!("http://{}{target}", SocketAddr::new(leader.ip(), port));
        Some(response::redirect(StatusCode::TEMPORARY_REDIRECT, &location, false))
    }

    /// Starts an event stream, and a task that closes the connection if the client falls behind.
    pub(super) fn stream(&self, service: &str, kinds: crate::EventKinds) -> Response<Body> {
        let subscription = crate::RegistryHandle::new(self.node.replica.clone()).subscribe(service, kinds);
        let overflow = subscription.overflow_signal();
        let finished = CancellationToken::new();
        let timing = &self.node.config.timing;
        let restricted = self.caller.is_restricted(service).then_some(self.caller);
        let body =
            super::stream::EventBody::new(subscription, restricted, timing.keep_alive, finished.clone().drop_guard());
        let disconnect = self.disconnect.clone();
        let grace_period = timing.disconnect_after;
        self.tasks.spawn(async move {
            tokio::select! {
                () = finished.cancelled() => {}
                () = overflow.notified() => {
                    // Give the client time to read the error frame.
                    if tokio::time::timeout(grace_period, finished.cancelled()).await.is_err() {
                        disconnect.cancel();
                    }
                }
            }
        });
        let mut response = Response::new(Either::Right(body));
        let content_type = HeaderValue::from_static("text/event-stream; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, content_type);
        response
    }
}
