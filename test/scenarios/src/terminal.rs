//! An interactive one-off job, started through the controller's API.

use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::{Buf as _, BytesMut};
use flynn_http::Hijacked;
use flynn_types::controller::{NewJob, Release};
use flynn_types::host::attach::{self, Frame, PROTOCOL};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{CHANGE_TIMEOUT, Platform, block_on};

/// The client's end of a terminal. Dropping it stops the job.
pub struct Terminal {
    stream: Hijacked,
    received: BytesMut,
    /// Output that `wait_for` has not consumed yet.
    unread: String,
}

impl Platform {
    /// Runs a command of an app in a terminal of this many lines and columns.
    pub fn run_in_terminal(
        &self,
        app: &str,
        release: &Release,
        command: &[&str],
        lines: u16,
        columns: u16,
    ) -> anyhow::Result<Terminal> {
        let job = NewJob {
            release_id: release.id.clone(),
            args: command.iter().map(|word| (*word).to_owned()).collect(),
            tty: true,
            lines,
            columns,
            // The volume is deleted with the job.
            data: true,
            ..NewJob::default()
        };
        let stream = block_on(self.client()?.upgrade(&format!("/apps/{app}/jobs"), &job, PROTOCOL));
        Ok(Terminal { stream: stream.context("run the job")?, received: BytesMut::new(), unread: String::new() })
    }
}

impl Terminal {
    /// Presses keys: `\x03` is Ctrl-C.
    pub fn press(&mut self, keys: &str) -> anyhow::Result<()> {
        self.send(&Frame::Data { stream: attach::STREAM_STDIN, payload: keys.into() })
    }

    /// Resizes the terminal.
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

    /// Waits until the job prints `text`, and consumes the output up to there.
    pub fn wait_for(&mut self, text: &str) -> anyhow::Result<()> {
        loop {
            if let Some(at) = self.unread.find(text) {
                self.unread.drain(..at + text.len());
                return Ok(());
            }
            if let Some(status) = self.next().with_context(|| format!("wait for {text:?}"))? {
                bail!("the job ended with status {status} before it showed {text:?}: {:?}", self.unread);
            }
        }
    }

    /// Waits until the job exits, and returns the exit status.
    pub fn wait_until_exited(mut self) -> anyhow::Result<i32> {
        loop {
            if let Some(status) = self.next().context("wait for the job's end")? {
                return Ok(status);
            }
        }
    }

    /// Waits until the job exits, and returns its remaining output.
    pub fn read_to_end(mut self) -> anyhow::Result<String> {
        while self.next().context("wait for the job's end")?.is_none() {}
        Ok(self.unread)
    }

    /// Reads the next frame. Returns the exit status if it is an exit frame.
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
        match frame.with_context(|| format!("nothing new after {:?}", self.unread))?? {
            Frame::Data { stream: attach::STREAM_STDOUT, payload } => {
                self.unread.push_str(&String::from_utf8_lossy(&payload));
                Ok(None)
            }
            Frame::Exit(status) => Ok(Some(status)),
            other => bail!("unexpected {other:?}"),
        }
    }
}
