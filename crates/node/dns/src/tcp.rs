//! DNS over TCP (RFC 7766): length-prefixed queries, handled in order.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::server::{Reply, Shared, Shutdown};
use crate::zone::{Scratch, Transport};

/// Further connections wait in the listener's backlog.
const MAX_CONNECTIONS: usize = 256;
/// Timeout for reading a whole query, and for writing a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an open connection may still send a query once shutdown has started.
const LAST_QUERY_GRACE_PERIOD: Duration = Duration::from_millis(500);

pub(crate) async fn serve(shared: Arc<Shared>, listener: Arc<TcpListener>, tasks: TaskTracker, shutdown: Shutdown) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let accepting = async {
        loop {
            let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
            let (stream, _) = flynn_tasks::accept("dns", || listener.accept()).await;
            let shared = Arc::clone(&shared);
            let Shutdown { stop, abort } = shutdown.clone();
            tasks.spawn(abort.run_until_cancelled_owned(async move {
                let _permit = permit;
                if let Err(err) = connection(&shared, stream, &stop).await {
                    tracing::debug!(%err, "DNS connection ended");
                }
            }));
        }
    };
    shutdown.stop.run_until_cancelled(accepting).await;
}

async fn connection(shared: &Shared, stream: TcpStream, stop: &CancellationToken) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let client = stream.peer_addr()?.ip();
    let mut stream = BufReader::with_capacity(1024, stream);
    let (mut packet, mut response) = (Vec::new(), Vec::new());
    loop {
        let read = {
            let mut reading = pin!(read(&mut stream, &mut packet));
            tokio::select! {
                read = timeout(IDLE_TIMEOUT, &mut reading) => read,
                // A query may be on its way: closing now would lose it.
                () = stop.cancelled() => timeout(LAST_QUERY_GRACE_PERIOD, reading).await,
            }
        };
        match read {
            Ok(Ok(())) => {}
            Ok(Err(err)) if err.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Ok(Err(err)) => return Err(err),
            Err(_idle) => return Ok(()),
        }
        match shared.reply(&packet, client, Transport::Tcp, &mut Scratch::default(), &mut response) {
            Reply::None => return Ok(()), // the client does not speak DNS
            Reply::Ready => {}
            Reply::Later => response = shared.reply_later(&packet, client, Transport::Tcp).await,
        }
        let length = u16::try_from(response.len()).map_err(|_| io::Error::from(io::ErrorKind::InvalidData))?;
        response.splice(0..0, length.to_be_bytes());
        timeout(IDLE_TIMEOUT, stream.write_all(&response)).await??;
    }
}

async fn read(stream: &mut BufReader<TcpStream>, packet: &mut Vec<u8>) -> io::Result<()> {
    let length = stream.read_u16().await?;
    packet.resize(usize::from(length), 0);
    stream.read_exact(packet).await?;
    Ok(())
}
