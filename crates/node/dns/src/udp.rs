//! DNS over UDP, served on a dedicated thread. A local response needs no task and no allocation, and load on the
//! daemon's other threads does not delay it.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use rustix::event::{EventfdFlags, PollFd, PollFlags, eventfd, poll};
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;

use crate::server::{Reply, Shared, Shutdown};
use crate::zone::{Scratch, Transport};

const MAX_QUERY_LEN: usize = 4096;
/// Maximum number of queries that wait for upstreams or leaders. Further queries are dropped, and their clients retry.
pub(crate) const MAX_WAITING_QUERIES: usize = 2048;

/// Serves the non-blocking `socket` until shutdown. Returns when the thread has exited.
pub(crate) async fn serve(shared: Arc<Shared>, socket: Arc<UdpSocket>, tasks: TaskTracker, shutdown: Shutdown) {
    let wake = match eventfd(0, EventfdFlags::CLOEXEC) {
        Ok(wake) => Arc::new(wake),
        Err(err) => {
            tracing::error!(%err, "cannot serve DNS over UDP");
            return;
        }
    };
    let (exited_tx, mut exited) = tokio::sync::oneshot::channel();
    let worker = Worker { shared, socket, tasks, shutdown: shutdown.clone(), runtime: Handle::current() };
    let woken = Arc::clone(&wake);
    let thread = std::thread::Builder::new().name("dns-udp".to_owned()).stack_size(256 * 1024).spawn(move || {
        worker.run(&woken);
        let _ = exited_tx.send(()); // fails only if the runtime has shut down
    });
    if let Err(err) = thread {
        tracing::error!(%err, "cannot serve DNS over UDP");
        return;
    }
    // The guard also stops the thread if this future is dropped with its runtime.
    let stop_guard = StopGuard(wake, shutdown.clone());
    tokio::select! {
        () = shutdown.stop.cancelled() => {}
        _ = &mut exited => return,
    }
    drop(stop_guard);
    let _ = exited.await; // lets the thread finish its current query
}

/// Wakes and stops the thread when dropped.
struct StopGuard(Arc<OwnedFd>, Shutdown);

impl Drop for StopGuard {
    fn drop(&mut self) {
        self.1.stop.cancel();
        if let Err(err) = rustix::io::write(&*self.0, &1u64.to_ne_bytes()) {
            tracing::error!(%err, "cannot wake the DNS thread to stop it");
        }
    }
}

struct Worker {
    shared: Arc<Shared>,
    socket: Arc<UdpSocket>,
    tasks: TaskTracker,
    shutdown: Shutdown,
    runtime: Handle,
}

impl Worker {
    fn run(&self, wake: &OwnedFd) {
        let mut packet = vec![0; MAX_QUERY_LEN];
        let mut response = Vec::with_capacity(MAX_QUERY_LEN);
        let mut scratch = Scratch::default();
        while !self.shutdown.stop.is_cancelled() {
            match self.socket.recv_from(&mut packet) {
                Ok((len, client)) => self.handle(&packet[..len], client, &mut scratch, &mut response),
                Err(err) if err.kind() == io::ErrorKind::WouldBlock => {
                    let mut fds = [
                        PollFd::from_borrowed_fd(self.socket.as_fd(), PollFlags::IN),
                        PollFd::from_borrowed_fd(wake.as_fd(), PollFlags::IN),
                    ];
                    let _ = poll(&mut fds, None); // the loop retries after an interruption
                }
                Err(_) => {} // an earlier response could not be delivered
            }
        }
    }

    fn handle(&self, packet: &[u8], client: SocketAddr, scratch: &mut Scratch, response: &mut Vec<u8>) {
        match self.shared.reply(packet, client.ip(), Transport::Udp, scratch, response) {
            Reply::None => {}
            Reply::Ready => send(&self.socket, response, client),
            Reply::Later if self.tasks.len() >= MAX_WAITING_QUERIES => {}
            Reply::Later => {
                let (shared, socket, abort) =
                    (Arc::clone(&self.shared), Arc::clone(&self.socket), self.shutdown.abort.clone());
                let query = packet.to_vec();
                let replying = abort.run_until_cancelled_owned(async move {
                    let response = shared.reply_later(&query, client.ip(), Transport::Udp).await;
                    send(&socket, &response, client);
                });
                self.tasks.spawn_on(replying, &self.runtime);
            }
        }
    }
}

/// Send errors count as ordinary packet loss: the client has left, or the socket's buffer is full.
fn send(socket: &UdpSocket, response: &[u8], client: SocketAddr) {
    if let Err(err) = socket.send_to(response, client) {
        tracing::debug!(%client, %err, "cannot send a DNS response");
    }
}
