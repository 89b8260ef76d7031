//! Runs a user's command beside the job's main process (`flynn exec`).
//!
//! For each connection, init starts this program again in the way in which it started the job. That session process has the
//! job's user, environment, limits and confinement, so init itself never reads what a client sends.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use flynn_types::host::attach::{Frame, STREAM_STDERR, STREAM_STDOUT};
use flynn_types::host::exec::ExecRequest;
use flynn_types::init::{INIT_PATH, InitConfig, MAX_FRAME_LEN};
use rustix::event::{PollFd, PollFlags};
use rustix::net::SocketFlags;
use rustix::process::{Pid, Signal, WaitOptions};

use super::job::{Job, Streams, Terminal};
use crate::sys;

/// How soon a session notices that its command has exited while a background process keeps the output open.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// As in a shell.
const COMMAND_NOT_FOUND: i32 = 127;

/// Starts the session process for a waiting connection.
pub(super) fn accept(listener: &OwnedFd, job: &InitConfig) -> io::Result<()> {
    let connection = rustix::net::accept_with(listener, SocketFlags::CLOEXEC)?;
    let null = File::create("/dev/null")?;
    let streams = Streams { stdin: connection, stdout: null.try_clone()?.into(), stderr: null.into() };
    let config =
        InitConfig { args: vec![INIT_PATH.into(), "exec".into()], tty: false, open_stdin: true, ..job.clone() };
    Job::start(&config, Some(streams), None).map(drop).map_err(io::Error::other)
}

/// The session process. Its standard input is the connection.
pub(crate) fn serve() -> io::Result<()> {
    let mut to_client = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut from_client = BufReader::new(to_client.try_clone()?);
    let mut line = String::new();
    from_client.by_ref().take(MAX_FRAME_LEN as u64).read_line(&mut line)?;

    let (status, reader) = match Command::start(serde_json::from_str(&line)?) {
        Ok((command, outputs)) => {
            let pid = command.pid;
            let reader = std::thread::spawn(move || command.pass_input(from_client));
            (pass_output(pid, outputs, &mut to_client)?, reader)
        }
        Err(err) => {
            to_client.write_all(&Frame::Data { stream: STREAM_STDERR, payload: format!("{err}\n").into() }.encode())?;
            (COMMAND_NOT_FOUND, std::thread::spawn(move || drop(io::copy(&mut from_client, &mut io::sink()))))
        }
    };
    to_client.write_all(&Frame::Exit(status).encode())?;
    // The client hangs up first. Closing a socket with unread input would reset it, and could lose the last output.
    let _ = reader.join();
    Ok(())
}

/// A running command.
struct Command {
    pid: Pid,
    input: Option<File>,
    terminal: Option<Terminal>,
}

/// The open output streams of a command, with their numbers in the protocol.
type Outputs = Vec<(u8, File)>;

impl Command {
    fn start(request: ExecRequest) -> io::Result<(Self, Outputs)> {
        let config = InitConfig {
            args: request.args,
            env: std::env::vars().chain(request.env).collect(),
            tty: request.terminal.is_some(),
            open_stdin: true,
            work_dir: std::env::current_dir()?.to_string_lossy().into_owned(),
            uid: rustix::process::getuid().as_raw(),
            gid: rustix::process::getgid().as_raw(),
            ..InitConfig::default()
        };

        let (streams, terminal, input, outputs) = if let Some((height, width)) = request.terminal {
            let terminal = Terminal::open()?;
            terminal.resize(height, width)?;
            let (input, output) = (terminal.master()?, terminal.master()?);
            (None, Some(terminal), input, vec![(STREAM_STDOUT, output.into())])
        } else {
            let ((stdin, input), (output, stdout), (errors, stderr)) = (pipe()?, pipe()?, pipe()?);
            let outputs = vec![(STREAM_STDOUT, output.into()), (STREAM_STDERR, errors.into())];
            (Some(Streams { stdin, stdout, stderr }), None, input, outputs)
        };

        let job = Job::start(&config, streams, terminal.as_ref()).map_err(io::Error::other)?;
        let pid = Pid::from_raw(job.pid).ok_or(io::ErrorKind::InvalidData)?;
        Ok((Self { pid, input: Some(input.into()), terminal }, outputs))
    }

    /// Applies the client's frames. When the client is gone, the command gets a hang-up, as at a terminal.
    fn pass_input(mut self, mut client: BufReader<UnixStream>) {
        let mut buffer = Vec::new();
        let mut chunk = vec![0; 64 << 10];
        while let Ok(decoded) = Frame::decode(&buffer) {
            if let Some((frame, used)) = decoded {
                buffer.drain(..used);
                self.apply(frame);
                continue;
            }
            let Ok(length @ 1..) = client.read(&mut chunk) else { break };
            buffer.extend_from_slice(&chunk[..length]);
        }
        let _ = rustix::process::kill_process_group(self.pid, Signal::HUP); // it has usually exited
    }

    /// Ignores errors, because the command may exit or close its input at any time.
    fn apply(&mut self, frame: Frame) {
        match (frame, &mut self.input, &self.terminal) {
            (Frame::Data { payload, .. }, input, _) if payload.is_empty() => *input = None,
            (Frame::Data { payload, .. }, Some(input), _) => drop(input.write_all(&payload)),
            (Frame::Resize { height, width }, _, Some(terminal)) => drop(terminal.resize(height, width)),
            (Frame::Signal(signal), ..) => drop(sys::kill(self.pid.as_raw_nonzero().get(), signal.cast_signed())),
            _ => {}
        }
    }
}

fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    Ok(rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?)
}

/// Sends the command's output until it has exited, and returns its exit status.
fn pass_output(pid: Pid, mut outputs: Outputs, client: &mut UnixStream) -> io::Result<i32> {
    let mut chunk = vec![0; 64 << 10];
    let mut status = None;
    loop {
        let options = if outputs.is_empty() { WaitOptions::empty() } else { WaitOptions::NOHANG };
        if status.is_none()
            && let Some((_, ended)) = rustix::process::waitpid(Some(pid), options)?
        {
            status = ended.exit_status().or(ended.terminating_signal().map(|signal| 128 + signal));
        }

        let mut fds: Vec<_> = outputs.iter().map(|(_, file)| PollFd::new(file, PollFlags::IN)).collect();
        sys::wait(&mut fds, Some(if status.is_some() { Duration::ZERO } else { POLL_INTERVAL }))?;
        let Some(ready) = fds.iter().rposition(|fd| !fd.revents().is_empty()) else {
            match status {
                Some(status) => return Ok(status),
                None => continue,
            }
        };

        // A terminal reports its end as an error.
        let (stream, file) = &mut outputs[ready];
        match file.read(&mut chunk) {
            Ok(length @ 1..) => {
                client.write_all(&Frame::Data { stream: *stream, payload: chunk[..length].into() }.encode())?
            }
            _ => drop(outputs.remove(ready)),
        }
    }
}
