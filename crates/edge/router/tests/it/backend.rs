//! Test backends: one that responds with its name and records requests, and scripted ones.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::client::Client;
use crate::rig::LOOPBACK;

/// A request as a backend got it.
#[derive(Clone, Debug)]
pub(crate) struct ReceivedRequest {
    pub(crate) target: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) trailers: Option<HeaderMap>,
}

impl ReceivedRequest {
    pub(crate) fn header(&self, name: &str) -> &str {
        let values: Vec<_> = self.headers.get_all(name).iter().collect();
        assert!(values.len() < 2, "{name} is one header: {values:?}");
        values.first().map_or("", |value| value.to_str().expect("text"))
    }
}

/// A server that stops when it is dropped.
pub(crate) struct Backend {
    pub(crate) address: SocketAddr,
    connections: Arc<AtomicUsize>,
    received: Arc<Mutex<Vec<ReceivedRequest>>>,
    task: JoinHandle<()>,
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Backend {
    /// Responds to every request with its name.
    pub(crate) async fn named(name: &'static str) -> Self {
        Self::responding(move |_| Response::new(Full::new(Bytes::from_static(name.as_bytes())))).await
    }

    /// Responds with the result of the given function.
    pub(crate) async fn responding(
        handler: impl Fn(&ReceivedRequest) -> Response<Full<Bytes>> + Send + Sync + 'static,
    ) -> Self {
        let handler = Arc::new(handler);
        let received = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&received);
        let serve = move |stream: TcpStream| {
            let (handler, log) = (Arc::clone(&handler), Arc::clone(&log));
            async move {
                let service = service_fn(move |request: Request<Incoming>| {
                    let (handler, log) = (Arc::clone(&handler), Arc::clone(&log));
                    async move {
                        let (head, body) = request.into_parts();
                        let body = body.collect().await;
                        let (body, trailers) = body.map_or_else(
                            |_| (Bytes::new(), None),
                            |body| {
                                let trailers = body.trailers().cloned();
                                (body.to_bytes(), trailers)
                            },
                        );
                        let target = head.uri.to_string();
                        let received = ReceivedRequest { target, headers: head.headers, body, trailers };
                        let response = handler(&received);
                        log.lock().push(received);
                        Ok::<_, Infallible>(response)
                    }
                });
                let io = TokioIo::new(stream);
                let _ = hyper::server::conn::http1::Builder::new().serve_connection(io, service).await;
            }
        };
        let mut backend = Self::serving(serve).await;
        backend.received = received;
        backend
    }

    /// Runs `script` on each connection.
    pub(crate) async fn scripted<F>(script: impl Fn(Client) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Self::serving(move |stream| script(Client::new(stream))).await
    }

    async fn serving<F>(serve: impl Fn(TcpStream) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let listener = TcpListener::bind((LOOPBACK, 0)).await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let connections = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&connections);
        let task = tokio::spawn(async move {
            let mut running = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::SeqCst);
                running.spawn(serve(stream));
            }
        });
        Self { address, connections, received: Arc::default(), task }
    }

    /// Connections accepted so far.
    pub(crate) fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }

    /// All requests so far.
    pub(crate) fn received(&self) -> Vec<ReceivedRequest> {
        self.received.lock().clone()
    }

    /// The last request.
    pub(crate) fn last(&self) -> ReceivedRequest {
        self.received.lock().last().expect("a request came").clone()
    }
}
