//! Attaching to a job.

use bytes::{Buf as _, BytesMut};
use flynn_http_client::{ClientError, Hijacked};
use flynn_types::host::attach::{Frame, InvalidFrame, PROTOCOL};
use flynn_types::host::{AttachRequest, resumable};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::sync::watch;

use crate::Client;

/// Why an attached connection failed.
#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error("the connection to the host broke: {0}")]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Frame(#[from] InvalidFrame),
    /// The job does not exist yet, and the caller did not want to wait.
    #[error("cluster: attach would wait")]
    WouldWait,
    /// The host's reason.
    #[error("{0}")]
    Refused(String),
    #[error("the host closed the connection before it attached to the job")]
    Closed,
}

/// Frames from the job. A host may say [`Frame::Waiting`] first, then [`Frame::Success`] or [`Frame::Error`].
pub struct AttachReceiver {
    stream: ReadHalf<Hijacked>,
    buffer: BytesMut,
    attached: watch::Sender<bool>,
    lasts: bool,
}

/// Sends frames to the job. Sending waits until the [`AttachReceiver`] has read the host's confirmation.
pub struct AttachSender {
    stream: WriteHalf<Hijacked>,
    attached: watch::Receiver<bool>,
}

impl Client {
    /// Attaches to a job, which need not exist yet.
    pub async fn attach(&self, request: &AttachRequest) -> Result<(AttachSender, AttachReceiver), ClientError> {
        self.attach_by(request, PROTOCOL).await
    }

    /// Attaches with resumable streams if the host supports them ([`AttachReceiver::is_resumable`]). The caller then
    /// reads only the handshake, and relays the rest between client and job ([`AttachReceiver::into_connection`]).
    pub async fn attach_for_client(
        &self,
        request: &AttachRequest,
    ) -> Result<(AttachSender, AttachReceiver), ClientError> {
        self.attach_by(request, resumable::OFFER).await
    }

    /// Opens a connection to a running job that speaks [`exec`](flynn_types::host::exec).
    pub async fn exec(&self, job: &str) -> Result<Hijacked, ClientError> {
        let path = format!("/host/jobs/{}/exec", flynn_http_client::path_segment(job));
        self.http.upgrade(&path, &(), flynn_types::host::exec::PROTOCOL).await
    }

    async fn attach_by(
        &self,
        request: &AttachRequest,
        protocol: &'static str,
    ) -> Result<(AttachSender, AttachReceiver), ClientError> {
        let connection = self.http.upgrade("/attach", request, protocol).await?;
        let lasts = connection.speaks(resumable::PROTOCOL);
        let (read, write) = tokio::io::split(connection);
        let (attached, is_attached) = watch::channel(false);
        let receiver = AttachReceiver { stream: read, buffer: BytesMut::new(), attached, lasts };
        Ok((AttachSender { stream: write, attached: is_attached }, receiver))
    }

    /// Attaches to a job that exists; returns when that is done.
    pub async fn attach_existing(
        &self,
        request: &AttachRequest,
    ) -> Result<(AttachSender, AttachReceiver), AttachError> {
        let (sender, mut receiver) = self.attach(request).await?;
        match receiver.next().await? {
            Some(Frame::Success) => Ok((sender, receiver)),
            Some(Frame::Waiting) => Err(AttachError::WouldWait),
            Some(Frame::Error(reason)) => Err(AttachError::Refused(reason)),
            Some(Frame::Data { .. } | Frame::Signal(_) | Frame::Exit(_) | Frame::Resize { .. }) | None => {
                Err(AttachError::Closed)
            }
        }
    }
}

impl AttachReceiver {
    /// Whether the connection uses `flynn-attach/1`.
    pub fn is_resumable(&self) -> bool {
        self.lasts
    }

    #[deprecated = "renamed to `is_resumable`"]
    pub fn lasts(&self) -> bool {
        self.is_resumable()
    }

    /// Returns the raw connection, including buffered bytes.
    pub fn into_connection(self, sender: AttachSender) -> Hijacked {
        self.stream.unsplit(sender.stream).with_returned(self.buffer)
    }

    /// Waits until the job exists and the host has attached to it.
    ///
    /// # Errors
    /// [`AttachError::Refused`] has the host's reason.
    pub async fn attached(&mut self) -> Result<(), AttachError> {
        loop {
            return match self.next().await? {
                Some(Frame::Waiting) => continue,
                Some(Frame::Success) => Ok(()),
                Some(Frame::Error(reason)) => Err(AttachError::Refused(reason)),
                Some(Frame::Data { .. } | Frame::Signal(_) | Frame::Exit(_) | Frame::Resize { .. }) | None => {
                    Err(AttachError::Closed)
                }
            };
        }
    }

    /// The next frame; `None` at the end. Cancel safe.
    pub async fn next(&mut self) -> Result<Option<Frame>, AttachError> {
        loop {
            if let Some((frame, used)) = Frame::decode(&self.buffer)? {
                self.buffer.advance(used);
                if frame == Frame::Success {
                    self.attached.send_replace(true);
                }
                return Ok(Some(frame));
            }
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return if self.buffer.is_empty() {
                    Ok(None)
                } else {
                    Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into())
                };
            }
        }
    }
}

impl AttachSender {
    /// Sends a frame, once the host is attached. Not cancel safe: a frame may be cut in two.
    ///
    /// # Errors
    /// When the connection broke, or the receiver was dropped before the host was attached.
    pub async fn send(&mut self, frame: Frame) -> Result<(), AttachError> {
        self.attached.wait_for(|attached| *attached).await.map_err(|_| AttachError::Closed)?;
        self.stream.write_all(&frame.encode()).await?;
        Ok(self.stream.flush().await?)
    }
}
