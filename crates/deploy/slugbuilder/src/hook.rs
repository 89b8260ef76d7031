//! Runs what is not ours: as the user `flynn`, with an environment that holds nothing of the cluster.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};

use flynn_types::build::{BUILD_URL, BuildOrder};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::folders::Folders;
use crate::output::Printer;
use crate::{BuildError, user};

/// Reads what earlier buildpacks export for later ones, then becomes the hook.
const WITH_EXPORTS: &str = r#"while [ "$1" != -- ]; do . "$1"; shift; done; shift; exec "$@""#;

/// How hooks are run.
#[derive(Clone, Debug)]
pub(crate) struct Hooks {
    env: BTreeMap<OsString, OsString>,
    dir: PathBuf,
    exports: Vec<PathBuf>,
}

impl Hooks {
    /// The job's own environment, in which an operator may name package registries and certificates, and what
    /// buildpacks expect. `time` is that of the code, in seconds since 1970.
    pub(crate) fn new(order: &BuildOrder, folders: &Folders, time: u64) -> Self {
        let mut env: BTreeMap<_, _> = std::env::vars_os().filter(|(name, _)| name != BUILD_URL).collect();
        // Cloud Foundry's name of an equivalent stack, which buildpacks of that kind ask for.
        let cf_stack = if order.stack == "cedar-14" { "cflinuxfs2" } else { "cflinuxfs4" };
        let id = user::ID.to_string();
        let folder = |path: PathBuf| path.into_os_string();
        env.extend(
            [
                ("APP_DIR", folder(folders.app.clone())),
                ("CF_STACK", cf_stack.into()),
                ("CURL_CONNECT_TIMEOUT", "30".into()),
                ("CURL_TIMEOUT", "600".into()),
                ("HOME", folder(folders.home())),
                ("LANG", "C.UTF-8".into()),
                ("REQUEST_ID", "flynn-build".into()),
                // https://reproducible-builds.org/specs/source-date-epoch/
                ("SOURCE_DATE_EPOCH", time.to_string().into()),
                ("SOURCE_VERSION", order.source_version.clone().into()),
                ("STACK", order.stack.clone().into()),
                ("TMPDIR", folder(folders.work.clone())),
                ("USER", "flynn".into()),
                ("USER_GID", id.clone().into()),
                ("USER_UID", id.into()),
            ]
            .map(|(name, value)| (OsString::from(name), value)),
        );
        Self { env, dir: folders.app.clone(), exports: Vec::new() }
    }

    /// Later hooks see what this shell script sets.
    pub(crate) fn export(&mut self, script: PathBuf) {
        self.exports.push(script);
    }

    /// A command of the user, with nothing to read.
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

    /// Runs a command; people see what it writes, in the order in which it does. `answer` takes its standard output away
    /// from them. `name` is what the command is called when it fails.
    pub(crate) fn show(&self, name: String, mut command: Command, answer: Option<File>) -> Result<(), BuildError> {
        let run = || -> io::Result<ExitStatus> {
            let (mut output, input) = io::pipe()?;
            match answer {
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

    /// What a command says, if it succeeds; its errors are of no interest.
    pub(crate) fn answer(&self, name: String, mut command: Command) -> Result<Option<Vec<u8>>, BuildError> {
        let output = command.stderr(Stdio::null()).output().map_err(|err| BuildError::Start { name, err })?;
        Ok(output.status.success().then_some(output.stdout))
    }
}

/// Copies output until the command ends. What it leaves running, such as the daemon of a build tool, may hold the pipe
/// for ever, and is not waited for.
fn follow(output: &mut io::PipeReader, child: &mut Child) -> io::Result<ExitStatus> {
    let mut printer = Printer::default();
    let mut buffer = [0; 8192];
    let ended = loop {
        if !is_ready(output) {
            match child.try_wait()? {
                Some(status) => break Ok(status),
                None => continue,
            }
        }
        match output.read(&mut buffer)? {
            0 => break child.wait(),
            len => printer.push(&buffer[..len]),
        }
    };
    printer.finish();
    ended
}

/// Waits a moment for something to read, or for the end.
fn is_ready(output: &io::PipeReader) -> bool {
    let moment = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
    poll(&mut [PollFd::new(output, PollFlags::IN)], Some(&moment)).is_ok_and(|ready| ready > 0)
}
