//! A one-off job with somebody at its terminal, by the controller's API.

use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::{Buf as _, BytesMut};
use flynn_http::Hijacked;
use flynn_types::controller::{NewJob, Release};
use flynn_types::host::attach::{self, Frame, PROTOCOL};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{CHANGE_TIMEOUT, Platform, block_on};

/// The client's end of a terminal. Dropping it ends the job.
pub struct Terminal {
    stream: Hijacked,
    received: BytesMut,
    /// What the job has shown and nobody has waited for yet.
    shown: String,
}

impl Platform {
    /// Runs a command of an app in a terminal of this many lines and columns.
    pub fn run_in_terminal(
        &self,
        app: &str,
        release: &Release,
        command: &[&str],
        (lines, columns): (u16, u16),
    ) -> anyhow::Result<Terminal> {
        let job = NewJob {
            release_id: release.id.clone(),
            args: command.iter().map(|word| (*word).to_owned()).collect(),
            tty: true,
            lines,
            columns,
            // Goes with the job.
            data: true,
            ..NewJob::default()
        };
        let stream = block_on(self.client()?.upgrade(&format!("/apps/{app}/jobs"), &job, PROTOCOL));
        Ok(Terminal { stream: stream.context("run the job")?, received: BytesMut::new(), shown: String::new() })
    }
}

impl Terminal {
    /// Presses keys: `\x03` is Ctrl-C.
    pub fn press(&mut self, keys: &str) -> anyhow::Result<()> {
        self.send(&Frame::Data { stream: attach::STREAM_STDIN, payload: keys.into() })
    }

    /// The window has another size now.
    pub fn resize(&mut self, lines: u16, columns: u16) -> anyhow::Result<()> {
        self.send(&Frame::Resize { height: lines, width: columns })
    }

    fn send(&mut self, frame: &Frame) -> anyhow::Result<()> {
        let sent = async {
            self.stream.write_all(&frame.encode()).await?;
            self.stream.flush().await
        };
        block_on(sent).with_context(|| format!("send {frame:?}"))
    }

    /// Waits until the job shows this text, which nobody has waited for before.
    pub fn wait_for(&mut self, text: &str) -> anyhow::Result<()> {
        loop {
            if let Some(at) = self.shown.find(text) {
                self.shown.drain(..at + text.len());
                return Ok(());
            }
            if let Some(status) = self.next().with_context(|| format!("wait for {text:?}"))? {
                bail!("the job ended with status {status} before it showed {text:?}: {:?}", self.shown);
            }
        }
    }

    /// Waits for the job's end; returns its exit status.
    pub fn wait_exit(mut self) -> anyhow::Result<i32> {
        loop {
            if let Some(status) = self.next().context("wait for the job's end")? {
                return Ok(status);
            }
        }
    }

    /// Takes the next frame in; returns the exit status when that was it.
    fn next(&mut self) -> anyhow::Result<Option<i32>> {
        let read = async {
            loop {
                if let Some((frame, length)) = Frame::decode(&self.received)? {
                    self.received.advance(length);
                    return anyhow::Ok(frame);
                }
                if self.stream.read_buf(&mut self.received).await? == 0 {
                    bail!("the connection ended");
                }
            }
        };
        let limit: Duration = CHANGE_TIMEOUT * flynn_test_support::timeout::factor();
        let frame = block_on(async { tokio::time::timeout(limit, read).await });
        match frame.with_context(|| format!("nothing new after {:?}", self.shown))?? {
            Frame::Data { stream: attach::STREAM_STDOUT, payload } => {
                self.shown.push_str(&String::from_utf8_lossy(&payload));
                Ok(None)
            }
            Frame::Exit(status) => Ok(Some(status)),
            other => bail!("unexpected {other:?}"),
        }
    }
}
