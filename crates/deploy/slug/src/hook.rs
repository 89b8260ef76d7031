//! Runs untrusted buildpack hooks as the user `flynn`, without cluster credentials in their environment.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};

use flynn_build_env::BuildEnv;
use flynn_receiver_client::FileError;
use flynn_types::build::{BUILD_URL, BuildOrder};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::dirs::BuildDirs;
use crate::download_failure::Tail;
use crate::output::Printer;
use crate::resource_limits::memory_limit;
use crate::{BuildError, user};

/// Sources the `export` scripts of earlier buildpacks, then executes the hook.
const WITH_EXPORTS: &str = r#"while [ "$1" != -- ]; do . "$1"; shift; done; shift; exec "$@""#;

/// The environment in which hooks run.
#[derive(Clone, Debug)]
pub(crate) struct Hooks {
    env: BTreeMap<OsString, OsString>,
    dir: PathBuf,
    exports: Vec<PathBuf>,
}

impl Hooks {
    /// Adds the cluster's build settings and the variables that buildpacks expect to the job's environment. `time` is
    /// the source's modification time in seconds since 1970.
    pub(crate) fn new(order: &BuildOrder, dirs: &BuildDirs, time: u64) -> Result<Self, FileError> {
        let mut env: BTreeMap<_, _> = std::env::vars_os().filter(|(name, _)| name != BUILD_URL).collect();
        let settings = BuildEnv::of_process().variables(&dirs.work).map_err(FileError::at("write to", &dirs.work))?;
        env.extend(settings.into_iter().map(|(name, value)| (name.into(), value.into())));
        // Buildpacks choose their binaries by this name, and those for Ubuntu 24.04 run on Debian 13.
        let heroku_stack = if order.stack == "debian-13" { "heroku-24" } else { &order.stack };
        // Cloud Foundry's name of an equivalent stack, which buildpacks of that kind ask for.
        let cf_stack = if order.stack == "cedar-14" { "cflinuxfs2" } else { "cflinuxfs4" };
        let id = user::ID.to_string();
        let os_string = |path: PathBuf| path.into_os_string();
        env.extend(
            [
                ("APP_DIR", os_string(dirs.app.clone())),
                ("CF_STACK", cf_stack.into()),
                ("CURL_CONNECT_TIMEOUT", "30".into()),
                ("CURL_TIMEOUT", "600".into()),
                ("FLYNN_STACK", order.stack.clone().into()),
                ("HOME", os_string(dirs.home())),
                ("LANG", "C.UTF-8".into()),
                ("REQUEST_ID", "flynn-build".into()),
                // https://reproducible-builds.org/specs/source-date-epoch/
                ("SOURCE_DATE_EPOCH", time.to_string().into()),
                ("SOURCE_VERSION", order.source_version.clone().into()),
                ("STACK", heroku_stack.into()),
                ("TMPDIR", os_string(dirs.work.clone())),
                ("USER", "flynn".into()),
                ("USER_GID", id.clone().into()),
                ("USER_UID", id.into()),
            ]
            .map(|(name, value)| (OsString::from(name), value)),
        );
        env.extend(memory_limit().map(|mebibytes| ("MEMORY_AVAILABLE".into(), mebibytes.to_string().into())));
        Ok(Self { env, dir: dirs.app.clone(), exports: Vec::new() })
    }

    /// Marks the built-in buildpacks as chosen by the user, so that none of them defers to another or runs another.
    pub(crate) fn mark_buildpacks_as_named(&mut self) {
        self.env.insert("FLYNN_NAMED_BUILDPACK".into(), "true".into());
    }

    /// Makes later hooks source this script.
    pub(crate) fn export(&mut self, script: PathBuf) {
        self.exports.push(script);
    }

    /// Returns a command that runs as the build user, without stdin.
    pub(crate) fn command<A: AsRef<OsStr>>(
        &self,
        program: impl AsRef<OsStr>,
        arguments: impl IntoIterator<Item = A>,
    ) -> Command {
        let mut command = if self.exports.is_empty() {
            Command::new(program)
        } else {
            let mut bash = Command::new("bash");
            bash.args(["-c", WITH_EXPORTS, "bash"]).args(&self.exports).arg("--").arg(program);
            bash
        };
        command.args(arguments).env_clear().envs(&self.env).current_dir(&self.dir).stdin(Stdio::null());
        command.uid(user::ID).gid(user::ID);
        command
    }

    /// Runs a command and prints its stdout and stderr in order. `stdout_file` redirects its stdout. `name` identifies
    /// the command in errors.
    pub(crate) fn run(&self, name: String, mut command: Command, stdout_file: Option<File>) -> Result<(), BuildError> {
        let run = || -> io::Result<ExitStatus> {
            let (mut output, input) = io::pipe()?;
            match stdout_file {
                Some(file) => command.stdout(file),
                None => command.stdout(input.try_clone()?),
            };
            let mut child = command.stderr(input).spawn()?;
            // It holds the pipe's other end, which would never close.
            drop(command);
            follow(&mut output, &mut child)
        };
        match run() {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(BuildError::Failed { name, status }),
            Err(err) => Err(BuildError::Start { name, err }),
        }
    }

    /// Returns a command's stdout if it succeeds. Discards its stderr.
    pub(crate) fn capture(&self, name: String, mut command: Command) -> Result<Option<Vec<u8>>, BuildError> {
        let output = command.stderr(Stdio::null()).output().map_err(|err| BuildError::Start { name, err })?;
        Ok(output.status.success().then_some(output.stdout))
    }
}

/// Copies output until the command exits. Does not wait for EOF, because a build tool's daemon may keep the pipe open.
fn follow(output: &mut io::PipeReader, child: &mut Child) -> io::Result<ExitStatus> {
    let mut printer = Printer::default();
    let mut tail = Tail::default();
    let mut buffer = [0; 8192];
    let status = loop {
        if !wait_until_readable(output) {
            match child.try_wait()? {
                Some(status) => break Ok(status),
                None => continue,
            }
        }
        match output.read(&mut buffer)? {
            0 => break child.wait(),
            len => {
                printer.push(&buffer[..len]);
                tail.push(&buffer[..len]);
            }
        }
    };
    printer.finish();
    if let Some(advice) = tail.advice().filter(|_| !status.as_ref().is_ok_and(ExitStatus::success)) {
        crate::output::warning(advice);
    }
    status
}

/// Waits up to 100 ms for data or EOF.
fn wait_until_readable(output: &io::PipeReader) -> bool {
    let timeout = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
    poll(&mut [PollFd::new(output, PollFlags::IN)], Some(&timeout)).is_ok_and(|ready| ready > 0)
}
