//! The protocol between the old process and the new one.
//!
//! ```text
//! new ── take ──────────────► old   keeps serving
//! new ◄── sockets… ── end ─── old
//! new ── serving ───────────► old   stops accepting connections
//! new ◄── yours ───────────── old   drains its connections
//! new ◄── released… ── done ─ old   reports each released resource
//! new ── passed on ─────────► old   when the new one is itself replaced
//! ```
//!
//! If either process exits before `serving`, the other is unaffected.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::time::Duration;

use crate::control::{Control, MAX_DESCRIPTORS};

const TAKE: &[u8] = b"take";
const SOCKETS: &[u8] = b"sockets";
const END: &[u8] = b"end";
const SERVING: &[u8] = b"serving";
const YOURS: &[u8] = b"yours";
const PASSED_ON: &[u8] = b"passed on";
/// Followed by the name of the released resource.
const RELEASED: &[u8] = b"released ";
const DONE: &[u8] = b"done";

/// How long the new process may take until it serves.
const SERVE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the other process may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why sockets were not handed over.
#[derive(Debug, thiserror::Error)]
pub enum HandoverError {
    #[error("the other process ended before `{0}`")]
    Ended(&'static str),
    #[error("the other process did not send `{0}` within {1:?}")]
    Slow(&'static str, Duration),
    #[error("the other process sent {message:?} instead of `{expected}`")]
    Unexpected { message: String, expected: &'static str },
    #[error("talk to the other process")]
    Talk(#[from] io::Error),
}

/// Offers the old process's sockets and waits until the new process serves. The new one may bind more sockets
/// meanwhile, so the old one must not bind any until this returns.
///
/// Afterwards, stop accepting connections and call [`Control::notify_yielded`].
///
/// # Errors
/// Fails if the new process exits or times out. Nothing has changed then.
pub async fn offer(control: &Control, sockets: &[OwnedFd]) -> Result<(), HandoverError> {
    expect(control, "take", TAKE, SERVE_TIMEOUT).await?;
    for batch in sockets.chunks(MAX_DESCRIPTORS) {
        let batch: Vec<BorrowedFd<'_>> = batch.iter().map(OwnedFd::as_fd).collect();
        control.send(SOCKETS, &batch).await?;
    }
    control.send(END, &[]).await?;
    expect(control, "serving", SERVING, SERVE_TIMEOUT).await?;
    Ok(())
}

impl Control {
    /// Notifies the new process that the old one has stopped accepting connections.
    ///
    /// # Errors
    /// Fails if the new process has exited.
    pub async fn notify_yielded(&self) -> Result<(), HandoverError> {
        Ok(self.send(YOURS, &[]).await?)
    }

    /// Notifies the old process that a third one serves now, so that it ignores this process's exit.
    ///
    /// # Errors
    /// Fails if the old process has exited.
    pub async fn notify_passed_on(&self) -> Result<(), HandoverError> {
        Ok(self.send(PASSED_ON, &[]).await?)
    }

    /// Notifies the new process that the old one, after yielding, no longer uses a resource. Both use the same name for
    /// it, of at most 200 bytes.
    ///
    /// # Errors
    /// Fails if the new process has exited.
    pub async fn release(&self, name: &str) -> Result<(), HandoverError> {
        Ok(self.send(&[RELEASED, name.as_bytes()].concat(), &[]).await?)
    }

    /// Notifies the new process that the old one has released everything.
    ///
    /// # Errors
    /// Fails if the new process has exited.
    pub async fn done(&self) -> Result<(), HandoverError> {
        Ok(self.send(DONE, &[]).await?)
    }

    /// Waits for the next resource that the old process releases. Returns `None` once it is done or has exited.
    pub async fn next_released(&self) -> Option<String> {
        while let Ok(Some((message, _))) = self.receive().await {
            if message == DONE {
                break;
            }
            if let Some(name) = message.strip_prefix(RELEASED) {
                return Some(String::from_utf8_lossy(name).into_owned());
            }
        }
        None
    }

    /// Waits until the new process exits without having passed the sockets on, which leaves them unserved.
    pub async fn wait_until_abandoned(&self) {
        while let Ok(Some((message, _))) = self.receive().await {
            if message == PASSED_ON {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// The old process, which waits for the new one to serve.
#[derive(Debug)]
pub struct Predecessor(Control);

/// Receives the sockets of the old process.
///
/// # Errors
/// Fails if the old process has exited or does not respond. The caller must then bind its own sockets.
pub async fn take(control: Control) -> Result<(Vec<OwnedFd>, Predecessor), HandoverError> {
    control.send(TAKE, &[]).await?;
    let mut sockets = Vec::new();
    loop {
        let (message, mut passed) = receive(&control, "sockets", RESPONSE_TIMEOUT).await?;
        match message.as_slice() {
            SOCKETS => sockets.append(&mut passed),
            END => return Ok((sockets, Predecessor(control))),
            other => return Err(unexpected(other, "sockets")),
        }
    }
}

impl Predecessor {
    /// Reports that this process serves, and waits until the old one stops accepting. Keep the returned connection
    /// open: the old process treats its closing as this process's exit.
    ///
    /// # Errors
    /// Fails if the old process has exited meanwhile. This one serves either way.
    pub async fn notify_serving(self) -> (Control, Result<(), HandoverError>) {
        let result = async {
            self.0.send(SERVING, &[]).await?;
            expect(&self.0, "yours", YOURS, RESPONSE_TIMEOUT).await
        };
        let result = result.await;
        (self.0, result)
    }
}

async fn expect(control: &Control, expected: &'static str, word: &[u8], limit: Duration) -> Result<(), HandoverError> {
    match receive(control, expected, limit).await? {
        (message, _) if message == word => Ok(()),
        (message, _) => Err(unexpected(&message, expected)),
    }
}

async fn receive(
    control: &Control,
    expected: &'static str,
    limit: Duration,
) -> Result<(Vec<u8>, Vec<OwnedFd>), HandoverError> {
    let result = tokio::time::timeout(limit, control.receive()).await;
    result.map_err(|_| HandoverError::Slow(expected, limit))??.ok_or(HandoverError::Ended(expected))
}

fn unexpected(message: &[u8], expected: &'static str) -> HandoverError {
    HandoverError::Unexpected { message: String::from_utf8_lossy(message).into_owned(), expected }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    fn pair() -> (Control, Control) {
        let (old, new) = Control::pair().unwrap();
        (old, Control::new(new).unwrap())
    }

    #[tokio::test]
    async fn connections_that_wait_are_served_by_the_new_process() {
        let (old, new) = pair();
        let listeners: Vec<_> =
            (0..2 * MAX_DESCRIPTORS + 1).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let mut waiting = TcpStream::connect(listeners[100].local_addr().unwrap()).unwrap();
        waiting.write_all(b"x").unwrap();
        let sockets: Vec<OwnedFd> = listeners.into_iter().map(OwnedFd::from).collect();
        let old_process = tokio::spawn(async move {
            offer(&old, &sockets).await.unwrap();
            drop(sockets);
            old.notify_yielded().await.unwrap();
        });
        let (received, predecessor) = take(new).await.unwrap();
        let (_control, result) = predecessor.notify_serving().await;
        result.unwrap();
        old_process.await.unwrap();
        assert_eq!(received.len(), 2 * MAX_DESCRIPTORS + 1);
        let listener = TcpListener::from(received.into_iter().nth(100).unwrap());
        let mut byte = [0];
        listener.accept().unwrap().0.read_exact(&mut byte).unwrap();
        assert_eq!(byte, *b"x");
    }

    #[tokio::test]
    async fn released_resources_are_reported_one_by_one() {
        let (old, new) = pair();
        for name in ["10.0.0.1:80 job", ""] {
            old.release(name).await.unwrap();
            assert_eq!(new.next_released().await.as_deref(), Some(name));
        }
        old.done().await.unwrap();
        assert_eq!(new.next_released().await, None);
        drop(old);
        assert_eq!(new.next_released().await, None);
    }

    #[tokio::test]
    async fn an_early_exit_of_either_process_is_detected() {
        let (old, new) = pair();
        drop(new);
        assert!(matches!(offer(&old, &[]).await, Err(HandoverError::Ended("take"))));
        let (old, new) = pair();
        drop(old);
        assert!(take(new).await.is_err());
        let (old, new) = pair();
        let new_process = async move {
            drop(take(new).await.unwrap());
        };
        let (offered, ()) = tokio::join!(offer(&old, &[]), new_process);
        assert!(matches!(offered, Err(HandoverError::Ended("serving"))));
        let (old, new) = pair();
        new.send(b"nonsense", &[]).await.unwrap();
        assert!(matches!(offer(&old, &[]).await, Err(HandoverError::Unexpected { expected: "take", .. })));
    }
}
