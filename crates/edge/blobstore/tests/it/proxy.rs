//! A TCP proxy that can cut and refuse connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

/// Forwards connections to a server.
pub(crate) struct Proxy {
    port: u16,
    /// Changes when all connections are to be cut.
    cut: watch::Sender<()>,
    /// The number of new connections still to refuse.
    refuse: Arc<AtomicU32>,
    _task: AbortOnDropHandle<()>,
}

impl Proxy {
    pub(crate) async fn to(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let port = listener.local_addr().expect("an address").port();
        let (cut, refuse) = (watch::Sender::new(()), Arc::<AtomicU32>::default());
        let task = forward(listener, server, cut.subscribe(), Arc::clone(&refuse));
        Self { port, cut, refuse, _task: AbortOnDropHandle::new(tokio::spawn(task)) }
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// Cuts all connections and refuses the next `count`.
    pub(crate) fn cut_and_refuse(&self, count: u32) {
        self.refuse.store(count, Ordering::SeqCst);
        self.cut.send_replace(());
    }
}

async fn forward(listener: TcpListener, server: u16, cut: watch::Receiver<()>, refuse: Arc<AtomicU32>) {
    let mut connections = JoinSet::new();
    while let Ok((mut client, _)) = listener.accept().await {
        if refuse.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok() {
            continue;
        }
        let mut cut = cut.clone();
        cut.mark_unchanged();
        connections.spawn(async move {
            let Ok(mut upstream) = TcpStream::connect(("127.0.0.1", server)).await else { return };
            tokio::select! {
                _ = tokio::io::copy_bidirectional(&mut client, &mut upstream) => {}
                _ = cut.changed() => {}
            }
        });
    }
}
