//! One worker's pool of multiplexed HTTP/2 connections to backends.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, Shared};
use hyper::client::conn::http2::SendRequest;
use tokio::time::Instant;

use super::UploadBody;
use super::dial::{Http2Sender, open_h2c};
use crate::backend::health::Backend;

/// How many new connections one request waits for. Each may be full or closed before the request gets a stream.
const MAX_DIALS: usize = 4;

pub(super) struct Connection {
    pub(super) sender: SendRequest<UploadBody>,
    max_streams: Rc<Cell<usize>>,
    streams: Cell<usize>,
    idle_since: Cell<Instant>,
}

/// One request's share of a connection.
pub(crate) struct Stream(pub(super) Rc<Connection>);

impl Stream {
    fn new(connection: &Rc<Connection>) -> Self {
        connection.streams.set(connection.streams.get() + 1);
        Self(Rc::clone(connection))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.streams.set(self.0.streams.get() - 1);
        self.0.idle_since.set(Instant::now());
    }
}

impl Connection {
    /// Whether the backend accepts another stream on this connection.
    fn has_room(&self) -> bool {
        !self.sender.is_closed() && self.streams.get() < self.max_streams.get()
    }
}

/// A pending connection attempt. All requests that wait for it get the same result.
type Dial = Shared<LocalBoxFuture<'static, Result<(), Arc<io::Error>>>>;

/// Connections by backend.
#[derive(Default)]
pub(crate) struct H2cPool(Rc<RefCell<HashMap<u64, Connections>>>);

struct Connections {
    backend: Arc<Backend>,
    open: Vec<Rc<Connection>>,
    dialing: Option<Dial>,
}

impl H2cPool {
    /// Returns a stream on an open connection, if one has capacity.
    pub(super) fn take(&self, backend: &Backend) -> Option<Stream> {
        let mut all = self.0.borrow_mut();
        let connections = all.get_mut(&backend.id)?;
        connections.open.retain(|connection| !connection.sender.is_closed());
        connections.open.iter().find(|connection| connection.has_room()).map(Stream::new)
    }

    /// Returns a stream on a new connection, or on one that another request opened in the meantime.
    pub(super) async fn open(&self, backend: &Arc<Backend>, limit: Duration) -> io::Result<Stream> {
        for _ in 0..MAX_DIALS {
            let dial = self.dial(backend, limit);
            dial.await.map_err(|err| io::Error::new(err.kind(), err))?;
            // Requests that waited longer may have filled it.
            if let Some(stream) = self.take(backend) {
                return Ok(stream);
            }
        }
        Err(io::ErrorKind::ConnectionAborted.into())
    }

    /// Opens a connection that no other request uses.
    pub(super) async fn open_dedicated(backend: &Backend, limit: Duration) -> io::Result<Stream> {
        let sender = open_h2c(backend.address, limit).await?;
        Ok(Stream::new(&Rc::new(Connection::new(sender))))
    }

    fn dial(&self, backend: &Arc<Backend>, limit: Duration) -> Dial {
        let mut all = self.0.borrow_mut();
        let connections = all.entry(backend.id).or_insert_with(|| Connections {
            backend: Arc::clone(backend),
            open: Vec::new(),
            dialing: None,
        });
        let map = Rc::clone(&self.0);
        let dial = connections.dialing.get_or_insert_with(|| {
            let (id, address) = (backend.id, backend.address);
            let work = async move {
                let opened = open_h2c(address, limit).await;
                let mut all = map.borrow_mut();
                let connections = all.get_mut(&id).ok_or_else(|| Arc::new(io::ErrorKind::NotConnected.into()))?;
                connections.dialing = None;
                connections.open.push(Rc::new(Connection::new(opened.map_err(Arc::new)?)));
                Ok(())
            };
            work.boxed_local().shared()
        });
        dial.clone()
    }

    /// Closes connections that were idle for `limit`, and those to removed backends.
    pub(super) fn expire(&self, limit: Duration) {
        let now = Instant::now();
        self.0.borrow_mut().retain(|_, connections| {
            let is_removed = connections.backend.is_removed();
            connections.open.retain(|connection| {
                let is_idle = connection.streams.get() == 0 && now.duration_since(connection.idle_since.get()) >= limit;
                !is_removed && !is_idle && !connection.sender.is_closed()
            });
            !connections.open.is_empty() || (connections.dialing.is_some() && !is_removed)
        });
    }
}

impl Connection {
    fn new(Http2Sender { sender, max_streams }: Http2Sender) -> Self {
        Self { sender, max_streams, streams: Cell::new(0), idle_since: Cell::new(Instant::now()) }
    }
}
