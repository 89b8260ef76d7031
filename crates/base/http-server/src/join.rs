//! Proxies raw connections.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Bytes that are read at once.
const CHUNK_SIZE: usize = 64 << 10;

/// Copies bytes in both directions until either side reaches EOF, then closes both.
pub async fn join(one: impl AsyncRead + AsyncWrite, other: impl AsyncRead + AsyncWrite) -> io::Result<()> {
    let (from_one, to_one) = tokio::io::split(one);
    let (from_other, to_other) = tokio::io::split(other);
    tokio::select! {
        result = forward(from_one, to_other) => result,
        result = forward(from_other, to_one) => result,
    }
}

/// Copies until `from` reaches EOF.
async fn forward(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_SIZE];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return to.shutdown().await;
        }
        let written = async {
            to.write_all(&buffer[..length]).await?;
            to.flush().await
        };
        if written.await.is_err() {
            // The peer's last bytes may still be in flight. The other direction delivers them and detects the close.
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn the_last_bytes_of_a_closed_peer_are_delivered() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        for _ in 0..20 {
            let mut client = TcpStream::connect(address).await.unwrap();
            let (mut passed, _) = listener.accept().await.unwrap();
            let (host, mut job) = tokio::io::duplex(1 << 10);
            passed.write_all(b"output").await.unwrap();
            client.readable().await.unwrap();
            client.write_all(b"leave").await.unwrap();
            drop(client); // with unread output: further writes to it fail
            job.write_all(b"more output").await.unwrap();
            let mut received = Vec::new();
            let (joined, length) = tokio::join!(join(passed, host), job.read_to_end(&mut received));
            assert_eq!((length.unwrap(), received.as_slice()), (5, &b"leave"[..]), "{joined:?}");
        }
    }
}
