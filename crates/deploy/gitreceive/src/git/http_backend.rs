//! One request of a git client, answered by git's own server program (`git http-backend`, a CGI program by RFC 3875).

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt as _;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixListener;
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tracing::{debug, warn};

use crate::git::git;
use crate::git::hook;
use crate::git::push_lock::PushLock;
use crate::git::repositories::{Copy, Repositories};

/// Pieces of an answer on their way to the client.
const PIECES: usize = 8;
const PIECE: usize = 64 << 10;

/// What a client asks of a repository.
pub(crate) struct GitRequest {
    pub(crate) method: Method,
    /// Below the repository: `/info/refs`.
    pub(crate) path: &'static str,
    pub(crate) query: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Body,
}

/// What a push has besides its repository.
pub(crate) struct Push {
    pub(crate) app_id: String,
    pub(crate) repositories: Arc<Repositories>,
    /// Folder of the hook.
    pub(crate) hooks: PathBuf,
    /// The right to push, given back at the end; or why this push is refused.
    pub(crate) push_lock: Result<PushLock, String>,
}

/// Starts git and gives the head of its answer. The rest goes on in a task of its own, also when the client leaves.
pub(crate) async fn answer(copy: Arc<Copy>, question: GitRequest, push: Option<Push>) -> io::Result<Response> {
    let lifeline = push.as_ref().map(|_| Lifeline::new()).transpose()?;
    let mut child = start(&copy, &question, push.as_ref(), lifeline.as_ref())?;
    let missing = || io::Error::other("git has no input or output");
    let (stdin, stdout) = (child.stdin.take().ok_or_else(missing)?, child.stdout.take().ok_or_else(missing)?);
    let input = tokio::spawn(send(question.body, stdin));
    let mut stdout = BufReader::with_capacity(PIECE, stdout);
    let (status, headers) = head(&mut stdout).await?;
    let (pieces, body) = mpsc::channel(PIECES);
    tokio::spawn(async move {
        let packets = relay(stdout, &pieces, lifeline).await;
        input.abort();
        let succeeded = child.wait().await.is_ok_and(|status| status.success());
        let mut end = packets.end(succeeded, push.is_some());
        let Some(Push { app_id, repositories, push_lock: Ok(push_lock), .. }) = push else {
            return drop(pieces.send(end).await);
        };
        if let Err(err) = repositories.store(&app_id, &copy).await {
            let reason = flynn_types::error::with_causes(&err);
            warn!(app_id, reason, "a push is not stored");
            end = Ok(failure(&format!("the app runs this code, but the push is not kept: {reason}. Push again.\n")));
        }
        if !succeeded {
            repositories.forget(&app_id);
        }
        let _ = pieces.send(end).await; // or nobody reads any more
        drop(pieces); // the client takes this for the end
        if let Err(err) = repositories.compact(&app_id).await {
            warn!(app_id, reason = flynn_types::error::with_causes(&err), "a repository is not packed anew");
        }
        push_lock.end().await;
    });
    let mut response = Response::new(Body::from_stream(ReceiverStream::new(body)));
    (*response.status_mut(), *response.headers_mut()) = (status, headers);
    Ok(response)
}

fn start(copy: &Copy, question: &GitRequest, push: Option<&Push>, lifeline: Option<&Lifeline>) -> io::Result<Child> {
    let hooks = push.map(|push| push.hooks.display().to_string());
    let mut command = git(copy.folder(), &[("core.hooksPath", hooks.as_deref().unwrap_or("/dev/null"))]);
    let text = |name: HeaderName| question.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    command
        .arg("http-backend")
        .env_remove("GIT_DIR")
        .env("GIT_PROJECT_ROOT", copy.folder())
        .env("GIT_HTTP_EXPORT_ALL", "1")
        .env("PATH_INFO", format!("/.git{}", question.path))
        .env("REQUEST_METHOD", question.method.as_str())
        .env("QUERY_STRING", &question.query)
        .env("CONTENT_TYPE", text(header::CONTENT_TYPE))
        .env("HTTP_CONTENT_ENCODING", text(header::CONTENT_ENCODING))
        .env("GIT_PROTOCOL", text(HeaderName::from_static("git-protocol")))
        // Without a user, nothing is received.
        .env("REMOTE_USER", "flynn")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    if let (Some(push), Some(lifeline)) = (push, lifeline) {
        command.env(hook::APP, &push.app_id).env(hook::LIFELINE, lifeline.folder.path().join(SOCKET));
        if let Err(reason) = &push.push_lock {
            command.env(hook::REFUSAL, reason);
        }
    }
    command.spawn()
}

/// Passes the request on. When it breaks off, git sees an end that is too early, and changes nothing.
async fn send(body: Body, mut stdin: ChildStdin) {
    let mut pieces = body.into_data_stream();
    while let Some(piece) = pieces.next().await {
        let written = match piece {
            Ok(piece) => stdin.write_all(&piece).await,
            Err(err) => return debug!(%err, "a request broke off"),
        };
        if let Err(err) = written {
            return debug!(%err, "git reads no more of a request");
        }
    }
}

/// Status and headers of a CGI program's answer.
async fn head(stdout: &mut BufReader<ChildStdout>) -> io::Result<(StatusCode, HeaderMap)> {
    let (mut status, mut headers) = (StatusCode::OK, HeaderMap::new());
    loop {
        let mut line = String::new();
        if stdout.take(PIECE as u64).read_line(&mut line).await? == 0 {
            return Err(io::Error::other("git ended without an answer"));
        }
        let Some((name, value)) = line.trim_end().split_once(':') else { return Ok((status, headers)) };
        let value = value.trim();
        if name.eq_ignore_ascii_case("status") {
            let code = value.split(' ').next().unwrap_or_default();
            status = code.parse().map_err(io::Error::other)?;
        } else if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), HeaderValue::from_str(value)) {
            headers.insert(name, value);
        }
    }
}

/// Passes the answer on, and reads it to its end in any case: git would wait. Keeps the packet that ends it back: the client
/// waits for that.
async fn relay(
    mut stdout: BufReader<ChildStdout>,
    pieces: &mpsc::Sender<io::Result<Bytes>>,
    mut lifeline: Option<Lifeline>,
) -> Packets {
    let (mut buffer, mut packets) = (vec![0; PIECE], Packets::default());
    loop {
        let length = tokio::select! {
            read = stdout.read(&mut buffer) => match read {
                Ok(0) => break,
                Ok(length) => length,
                Err(err) => {
                    warn!(%err, "cannot read git's answer");
                    break;
                }
            },
            () = pieces.closed(), if lifeline.is_some() => {
                debug!("who pushed has left");
                lifeline = None;
                continue;
            }
            () = held(lifeline.as_mut()) => continue,
        };
        let _ = pieces.send(Ok(packets.pass(&buffer[..length]).into())).await; // or nobody reads any more
    }
    packets
}

/// A flush packet (gitprotocol-common(5)).
const END: &[u8] = b"0000";

/// What git has answered until now.
#[derive(Default)]
struct Packets {
    /// The last piece ended with [`END`], which is kept back.
    has_ended: bool,
    /// Digits of the length of a packet that has just begun.
    length: String,
    /// Bytes that lack in a packet.
    left: usize,
}

impl Packets {
    /// Returns what the client is told now.
    fn pass(&mut self, piece: &[u8]) -> Vec<u8> {
        self.follow(piece);
        let before = if self.has_ended { END } else { b"" };
        self.has_ended = piece.ends_with(END);
        [before, piece.strip_suffix(END).unwrap_or(piece)].concat()
    }

    fn follow(&mut self, mut piece: &[u8]) {
        while let [first, rest @ ..] = piece {
            if self.left > 0 {
                let length = self.left.min(piece.len());
                (self.left, piece) = (self.left - length, &piece[length..]);
                continue;
            }
            self.length.push(char::from(*first));
            piece = rest;
            if self.length.len() == END.len() {
                // What is no packet never ends.
                self.left =
                    usize::from_str_radix(&self.length, 16).map_or(usize::MAX, |length| length.saturating_sub(4));
                self.length.clear();
            }
        }
    }

    /// The last that a client is told. git clients wait forever for the rest of an answer that looks whole: one that git did
    /// not complete ends with an error, or as a broken transfer.
    fn end(&self, git_succeeded: bool, is_push: bool) -> io::Result<Bytes> {
        match (self.has_ended, self.left == 0 && self.length.is_empty()) {
            (true, _) => Ok(Bytes::from_static(END)),
            _ if git_succeeded => Ok(Bytes::new()),
            (_, true) if is_push => Ok(failure("git was ended in the middle of this push. Push again.\n")),
            _ => Err(io::Error::other("git ended in the middle of its answer")),
        }
    }
}

/// A packet that makes the push fail with this text, also when git has said that all went well (side band 3,
/// gitprotocol-pack(5)).
fn failure(text: &str) -> Bytes {
    format!("{:04x}\x03{text}", text.len() + 5).into()
}

const SOCKET: &str = "lifeline";

/// Tells the hook that somebody waits: a connection that lives as long as this.
struct Lifeline {
    folder: TempDir,
    listener: UnixListener,
    connection: Option<tokio::net::UnixStream>,
}

impl Lifeline {
    fn new() -> io::Result<Self> {
        let folder = tempfile::tempdir()?;
        let listener = UnixListener::bind(folder.path().join(SOCKET))?;
        Ok(Self { folder, listener, connection: None })
    }
}

/// Takes the hook's connection; returns once it is there, and never again.
async fn held(lifeline: Option<&mut Lifeline>) {
    match lifeline {
        Some(lifeline) if lifeline.connection.is_none() => {
            lifeline.connection = lifeline.listener.accept().await.ok().map(|(connection, _)| connection);
        }
        _ => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_that_git_did_not_complete_does_not_look_whole() {
        let answer = |pieces: &[&str], git_succeeded| {
            let mut packets = Packets::default();
            let mut told: Vec<u8> = pieces.iter().flat_map(|piece| packets.pass(piece.as_bytes())).collect();
            let end = packets.end(git_succeeded, true).map_err(|err| err.to_string())?;
            told.extend(end);
            Ok::<_, String>(String::from_utf8(told).unwrap())
        };
        let broken = Err("git ended in the middle of its answer".to_owned());
        assert_eq!(answer(&["000ahe", "llo!0000"], true).unwrap(), "000ahello!0000");
        assert_eq!(answer(&["000ahello!0000"], false).unwrap(), "000ahello!0000");
        assert_eq!(answer(&[], true).unwrap(), "");
        assert_eq!(
            answer(&["000ahello!"], false).unwrap(),
            "000ahello!003b\u{3}git was ended in the middle of this push. Push again.\n"
        );
        assert_eq!([answer(&["000ahel"], false), answer(&["000ahello!00"], false)], [broken.clone(), broken]);
    }
}
