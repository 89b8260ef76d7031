//! `POST /attach`: a job's streams over one connection.
//!
//! ```text
//! client ──frames──► reader ──► stdin, terminal, signals
//! client ◄──frames── writer ◄── terminal | pipes | log
//! ```
//!
//! A resumable client (`lasting`) talks to the job's monitor, which outlives this daemon. The daemon only relays bytes.

mod input;
mod io;
mod output;
mod resumable;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use flynn_types::host::attach::{self, Frame};
use flynn_types::host::{ActiveJob, AttachRequest, JobStatus};
use flynn_types::id::JobId;
use tokio::io::{AsyncRead, AsyncWrite};
use tracing::debug;

use self::input::Input;
use self::io::{FrameReader, FrameWriter};
use crate::jobs::{AttachGuard, JobHandle, Runner};

pub(crate) use resumable::serve_resumable;

/// How long a job may take to exit by itself after it has closed its terminal.
const EXIT_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// How long a client may take to read the last frames and to disconnect.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);

/// The client disconnected or violated the attach protocol.
#[derive(Debug)]
pub(crate) struct Disconnected;

/// Serves one connection after the 101 response.
pub(crate) async fn serve<S>(runner: Arc<Runner>, request: AttachRequest, stream: S)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (reader, writer) = tokio::io::split(stream);
    let mut reader = FrameReader::new(reader);
    let mut writer = FrameWriter::new(writer);
    let result = match request.job_id.parse::<JobId>() {
        Ok(id) => {
            let session = Session { runner, id, flags: request.flags, size: (request.height, request.width) };
            session.run(&mut reader, &mut writer).await
        }
        Err(err) => writer.send(Frame::Error(err.to_string())).await,
    };
    if result.is_err() {
        debug!(job_id = request.job_id, "attached client is gone");
    }
    writer.close().await;

    // Closing a socket with unread input resets the connection, and the client would lose the last frames.
    let (_, mut unread) = reader.into_inner();
    let _ = tokio::time::timeout(LINGER_TIMEOUT, tokio::io::copy(&mut unread, &mut tokio::io::sink())).await;
}

struct Session {
    runner: Arc<Runner>,
    id: JobId,
    flags: u8,
    /// Height and width of the client's terminal in characters.
    size: (u16, u16),
}

/// The state of the job that a client attaches to.
enum AttachTarget {
    /// The guard delays the job's start until the client is attached.
    Container(ActiveJob, JobHandle, Option<AttachGuard>),
    /// The job has ended.
    Ended(ActiveJob),
}

impl Session {
    fn wants(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    async fn run<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
        &self,
        reader: &mut FrameReader<R>,
        writer: &mut FrameWriter<W>,
    ) -> Result<(), Disconnected> {
        match self.wait_for_job(reader, writer).await? {
            AttachTarget::Ended(job) if job.status == JobStatus::Failed => {
                writer.send(Frame::Error(job.error.unwrap_or_else(|| "unknown failure".into()))).await
            }
            AttachTarget::Ended(job) => self.serve_ended(&job, writer).await,
            AttachTarget::Container(job, handle, guard) if job.job.config.tty => {
                self.serve_terminal(&handle, guard, reader, writer).await
            }
            AttachTarget::Container(job, handle, guard) if job.job.config.disable_log => {
                self.serve_pipes(&handle, guard, reader, writer).await
            }
            AttachTarget::Container(job, handle, guard) => self.serve_log(&job, handle, guard, reader, writer).await,
        }
    }

    /// Waits until the job has a container or has ended.
    async fn wait_for_job<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
        &self,
        reader: &mut FrameReader<R>,
        writer: &mut FrameWriter<W>,
    ) -> Result<AttachTarget, Disconnected> {
        let mut sent_waiting = false;
        loop {
            // Register at the gate before reading the job: a job that ends in between closes the gate, which wakes this
            // task.
            let guard = self.runner.attach_gate.register(&self.id);
            let job = self.runner.registry.find(&self.id).await;
            if let Some(job) = &job
                && !job.status.is_active()
            {
                drop(guard);
                self.runner.attach_gate.remove_disconnected(&self.id);
                return Ok(AttachTarget::Ended(job.clone()));
            }
            let Some(guard) = guard else {
                // The gate is open. The container may be missing briefly while the job's exit is being recorded.
                match (job, self.runner.handles.get(&self.id)) {
                    (Some(job), Some(handle)) => return Ok(AttachTarget::Container(job, handle, None)),
                    _ => tokio::task::yield_now().await,
                }
                continue;
            };
            if !sent_waiting {
                writer.send(Frame::Waiting).await?;
                sent_waiting = true;
            }
            let guard = tokio::select! {
                guard = guard => guard,
                () = reader.wait_until_closed() => {
                    self.runner.attach_gate.remove_disconnected(&self.id);
                    return Err(Disconnected);
                }
            };
            // Without a guard, the job failed before its start. The next iteration reports that.
            if let Ok(guard) = guard
                && let (Some(job), Some(handle)) =
                    (self.runner.registry.get(&self.id), self.runner.handles.get(&self.id))
            {
                return Ok(AttachTarget::Container(job, handle, Some(guard)));
            }
        }
    }

    /// Sends the stored output of an ended job, including lines that are still being written to the log.
    async fn serve_ended<W: AsyncWrite + Unpin>(
        &self,
        job: &ActiveJob,
        writer: &mut FrameWriter<W>,
    ) -> Result<(), Disconnected> {
        let config = &job.job.config;
        if config.tty || self.wants(attach::FLAG_STDIN) {
            return writer.send(Frame::Error(attach::NOT_RUNNING.into())).await;
        }
        writer.send(Frame::Success).await?;
        if !config.disable_log && self.wants(attach::FLAG_LOGS) {
            output::copy_lines(self.open_log(job, true), writer).await?;
        }
        self.finish(config.tty, writer).await
    }

    /// Connects the client to the job's terminal. Stops the job when either side closes.
    async fn serve_terminal<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
        &self,
        handle: &JobHandle,
        guard: Option<AttachGuard>,
        reader: &mut FrameReader<R>,
        writer: &mut FrameWriter<W>,
    ) -> Result<(), Disconnected> {
        let (input, output) = match io::open_terminal(&handle.container).await {
            Ok(ends) => ends,
            Err(reason) => return writer.send(Frame::Error(reason)).await,
        };
        let (height, width) = self.size;
        if height > 0 && width > 0 {
            let _ = handle.container.resize(height, width).await; // a terminal of unknown size still works
        }
        writer.send(Frame::Success).await?;
        drop(guard);
        let mut input = Input::terminal(handle.container.clone(), self.wants(attach::FLAG_STDIN), input);
        let copied = {
            let mut output = pin!(output::copy(output, attach::STREAM_STDOUT, writer));
            tokio::select! {
                copied = &mut output => {
                    // An exiting job closes its terminal first. Stopping the job then would lose its exit status.
                    if copied.is_err() || tokio::time::timeout(EXIT_GRACE_PERIOD, self.wait_for_exit()).await.is_err() {
                        self.stop_job().await;
                    }
                    copied
                }
                // The client has left: stop the job, but still send its remaining output.
                () = input.run(reader) => tokio::join!(output, self.stop_job()).0,
            }
        };
        copied?;
        self.report_exit(writer).await
    }

    /// Connects one client to the job's pipes.
    async fn serve_pipes<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
        &self,
        handle: &JobHandle,
        guard: Option<AttachGuard>,
        reader: &mut FrameReader<R>,
        writer: &mut FrameWriter<W>,
    ) -> Result<(), Disconnected> {
        let Ok(pipes) = handle.container.take_output().await else {
            return writer.send(Frame::Error(attach::ALREADY_ATTACHED.into())).await;
        };
        let mut input = match self.open_input(handle).await {
            Ok(input) => input,
            Err(reason) => return writer.send(Frame::Error(reason)).await,
        };
        writer.send(Frame::Success).await?;
        drop(guard);
        self.exchange(&mut input, reader, output::copy_pipes(pipes, self.requested_streams(), writer)).await?;
        self.finish(false, writer).await
    }

    /// Sends output from the log, and writes input to the job's stdin.
    async fn serve_log<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
        &self,
        job: &ActiveJob,
        handle: JobHandle,
        guard: Option<AttachGuard>,
        reader: &mut FrameReader<R>,
        writer: &mut FrameWriter<W>,
    ) -> Result<(), Disconnected> {
        let mut input = match self.open_input(&handle).await {
            Ok(input) => input,
            Err(reason) => return writer.send(Frame::Error(reason)).await,
        };
        drop(handle);
        let follow = !self.wants(attach::FLAG_LOGS) || self.wants(attach::FLAG_STREAM);
        let lines = self.open_log(job, follow);
        writer.send(Frame::Success).await?;
        drop(guard);
        self.exchange(&mut input, reader, output::copy_lines(lines, writer)).await?;
        self.finish(false, writer).await
    }

    /// Copies both directions until the output ends. EOF from a read-only client is a disconnect. EOF from a client
    /// that sends input only closes the job's stdin.
    async fn exchange<R: AsyncRead + Unpin>(
        &self,
        input: &mut Input,
        reader: &mut FrameReader<R>,
        output: impl Future<Output = Result<(), Disconnected>>,
    ) -> Result<(), Disconnected> {
        let mut output = pin!(output);
        tokio::select! {
            result = &mut output => return result,
            () = input.run(reader) => {}
        }
        let read_only = !input.takes_data();
        input.close();
        tokio::select! {
            result = &mut output => result,
            () = reader.wait_until_closed(), if read_only => Err(Disconnected),
        }
    }

    /// Stops the job in a separate task, because the daemon may cancel this session meanwhile.
    async fn stop_job(&self) {
        let runner = Arc::clone(&self.runner);
        let id = self.id.clone();
        let stopping = self.runner.tasks.spawn(async move { runner.stop(&id).await });
        let _ = stopping.await; // it may have exited meanwhile
    }

    async fn open_input(&self, handle: &JobHandle) -> Result<Input, String> {
        if !self.wants(attach::FLAG_STDIN) {
            return Ok(Input::none(handle.container.clone()));
        }
        match handle.container.take_stdin().await {
            Ok(stdin) => Input::stdin(handle.container.clone(), stdin).map_err(|err| err.to_string()),
            Err(_) => Err(attach::STDIN_CLOSED.into()),
        }
    }

    fn open_log(&self, job: &ActiveJob, follow: bool) -> output::Lines {
        output::open_log(
            &self.runner.logs,
            &self.id,
            job,
            self.requested_streams(),
            self.wants(attach::FLAG_LOGS),
            follow,
        )
    }

    /// Which of stdout, stderr and init log the client wants.
    fn requested_streams(&self) -> [bool; 3] {
        [attach::FLAG_STDOUT, attach::FLAG_STDERR, attach::FLAG_INIT_LOG].map(|flag| self.wants(flag))
    }

    /// Sends the frames that follow the output: the exit status, or EOF for each stream.
    async fn finish<W: AsyncWrite + Unpin>(&self, tty: bool, writer: &mut FrameWriter<W>) -> Result<(), Disconnected> {
        if tty || self.wants(attach::FLAG_STREAM) {
            return self.report_exit(writer).await;
        }
        for (flag, stream) in
            [(attach::FLAG_STDOUT, attach::STREAM_STDOUT), (attach::FLAG_STDERR, attach::STREAM_STDERR)]
        {
            if self.wants(flag) {
                writer.send(Frame::Data { stream, payload: Vec::new() }).await?;
            }
        }
        Ok(())
    }

    async fn wait_for_exit(&self) -> Result<ActiveJob, Disconnected> {
        let mut events = self.runner.registry.subscribe();
        loop {
            match self.runner.registry.get(&self.id) {
                Some(job) if !job.status.is_active() => return Ok(job),
                Some(_) => {}
                None => return Err(Disconnected),
            }
            // A lagging receiver just checks the job again.
            if let Err(tokio::sync::broadcast::error::RecvError::Closed) = events.recv().await {
                return Err(Disconnected);
            }
        }
    }

    /// Waits for the job's final state and reports it.
    async fn report_exit<W: AsyncWrite + Unpin>(&self, writer: &mut FrameWriter<W>) -> Result<(), Disconnected> {
        let job = self.wait_for_exit().await?;
        let frame = match job.status {
            JobStatus::Failed => Frame::Error(job.error.unwrap_or_else(|| "unknown failure".into())),
            _ => Frame::Exit(job.exit_status.unwrap_or_default()),
        };
        writer.send(frame).await
    }
}
