//! Executes instructions in this process's file system.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command as Process, Stdio};

use flynn_build_env::BuildEnv;
use flynn_receiver_client::{FileError, Receiver};

use crate::copy::{self, Attributes};
use crate::instruction::is_remote;
use crate::mode::Mode;
use crate::mount_emulation::Mounts;
use crate::repository::is_repository;
use crate::settings::Settings;
use crate::{Command, Copy, IgnoreRules, Instruction, Run, StepError, add, daemons, glob, print_line, users};

const ETC: &str = "/etc";
/// The default `PATH` of commands.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Executes the steps of one stage.
#[derive(Debug)]
pub(crate) struct Executor<'a> {
    pub(crate) settings: Settings,
    pub(crate) code: PathBuf,
    /// The directories with earlier stages' outputs, by the name used in `COPY --from`.
    pub(crate) sources: BTreeMap<String, PathBuf>,
    /// The scratch directory. Its subdirectory `caches` is saved for the next build.
    pub(crate) dir: &'a Path,
    pub(crate) receiver: Receiver,
    pub(crate) build_env: BuildEnv,
}

impl Executor<'_> {
    pub(crate) fn execute(&mut self, instruction: &Instruction) -> Result<(), StepError> {
        self.settings.apply(instruction)?;
        match instruction {
            Instruction::Run(run) => self.run(run),
            Instruction::Copy(copy) => self.copy(copy),
            Instruction::Workdir(_) => {
                // As in Docker, a new directory belongs to the `USER`, unless that user is only created later.
                let user = users::find(&self.settings.image.user, Path::new(ETC)).ok();
                let path = self.settings.resolve_path("");
                copy::create_dirs(&path, user.map(|user| (user.uid, user.gid)))
                    .map_err(FileError::at("make", &path))?;
                Ok(())
            }
            Instruction::Note(Some(text)) => {
                print_line(&format!(" !     {text}"));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Returns the directory that `--from` refers to, and whether its files come from git.
    pub(crate) fn source(&self, from: Option<&str>) -> (&Path, bool) {
        let earlier = from.and_then(|name| self.sources.get(name));
        earlier.map_or((&self.code, true), |files| (files, false))
    }

    fn run(&self, run: &Run) -> Result<(), StepError> {
        let image = &self.settings.image;
        let words = self.command_line(&run.command)?;
        let user = users::find(&image.user, Path::new(ETC))?;
        let (program, words) = words.split_first().ok_or_else(|| "there is nothing to run".to_owned())?;
        let mut process = Process::new(program);
        process.args(words).env_clear().env("PATH", PATH).env("HOME", &user.home);
        // For each command again, because the last one may have installed the image's certificates.
        process.envs(self.build_env.variables(self.dir).map_err(FileError::at("write to", self.dir))?);
        process.envs(self.settings.proxies()).envs(&image.env).envs(&image.arguments);
        process.current_dir(self.settings.resolve_path("")).uid(user.uid).gid(user.gid).stdin(Stdio::null());
        let mounts = Mounts::open(&run.mounts, self, &user, &mut process)?;

        let processes = Path::new("/proc");
        daemons::adopt().map_err(FileError::at("watch the processes in", processes))?;
        let status = process.spawn().and_then(|command| daemons::wait_for(&command));
        let status = status.map_err(|err| StepError::Start { program: program.clone(), err })?;
        daemons::end_all().map_err(FileError::at("end the processes in", processes))?;
        if !status.success() {
            return Err(StepError::Failed(status));
        }
        Ok(mounts.close().map_err(FileError::at("remove the mounts from", Path::new("/")))?)
    }

    /// Returns a command's words. A heredoc that starts with `#!` becomes a file, so that its interpreter runs it.
    fn command_line(&self, command: &Command) -> Result<Vec<String>, StepError> {
        match command {
            Command::Shell(script) if script.starts_with("#!") => {
                let path = self.dir.join("script");
                let attributes = Attributes { owner: None, mode: Some(0o755.into()), from_git: false };
                copy::write(script, &path, attributes).map_err(FileError::at("write", &path))?;
                Ok(self.settings.words(&Command::Shell(path.display().to_string())))
            }
            command => Ok(self.settings.words(command)),
        }
    }

    fn copy(&self, copy: &Copy) -> Result<(), StepError> {
        let (source, from_git) = self.source(copy.from.as_deref());
        let expand = |text: &String| self.settings.expand(text);
        let owner = copy.owner.as_ref().map(|owner| users::find(&expand(owner)?, Path::new(ETC))).transpose()?;
        let owner = owner.map(|user| (user.uid, user.gid)).or(from_git.then_some((0, 0)));
        let mode = copy.mode.as_ref().map(|mode| expand(mode)?.parse::<Mode>()).transpose()?;
        let attributes = Attributes { owner, mode, from_git };
        let excluded = self.exclude_patterns(copy)?;
        let mut files = self.files(copy, attributes, &excluded)?;
        let text = expand(&copy.target)?;
        let target = self.settings.resolve_path(&text);
        if copy.adds {
            // Only local archives are extracted, not downloads.
            for SourceFile { file, .. } in
                files.extract_if(.., |it| it.file.starts_with(source) && add::is_archive(&it.file))
            {
                add::unpack(&file, &target, copy.owner.is_some().then_some(owner).flatten())
                    .map_err(FileError::at("unpack", &file))?;
            }
        }
        if files.is_empty() && copy.documents.is_empty() {
            return Ok(());
        }

        let several = files.len() + copy.documents.len() > 1;
        let into = several || matches!(text.rsplit('/').next(), Some("" | ".")) || target.is_dir();
        let dir = if into { Some(target.as_path()) } else { target.parent() };
        if let Some(dir) = dir {
            copy::create_dirs(dir, owner).map_err(FileError::at("make", dir))?;
        }
        let destination = |name: &Path| if into { target.join(name) } else { target.clone() };
        for SourceFile { file, attributes, location: relative } in &files {
            let to = match relative {
                Some(relative) => target.join(relative),
                None if file.is_dir() => target.clone(),
                None => destination(Path::new(file.file_name().unwrap_or_default())),
            };
            if let Some(dir) = relative.as_ref().and_then(|_| to.parent()) {
                copy::create_dirs(dir, owner).map_err(FileError::at("make", dir))?;
            }
            copy::copy(file, &to, *attributes, &excluded).map_err(FileError::at("copy to", &to))?;
        }
        for document in &copy.documents {
            let text = self.settings.text_of(document)?;
            let to = destination(Path::new(&document.name));
            copy::write(&text, &to, attributes).map_err(FileError::at("write", &to))?;
        }
        Ok(())
    }

    /// Parses the `--exclude` patterns.
    fn exclude_patterns(&self, copy: &Copy) -> Result<IgnoreRules, String> {
        let patterns = copy.excluded.iter().map(|pattern| {
            let pattern = self.settings.expand(pattern)?;
            // `!` and `#` would get their `.dockerignore` meaning.
            let is_pattern = !pattern.starts_with(['!', '#']) && IgnoreRules::parse(&pattern).is_ok();
            if is_pattern { Ok(pattern) } else { Err(format!("--exclude={pattern} is not supported")) }
        });
        IgnoreRules::parse(&patterns.collect::<Result<Vec<_>, String>>()?.join("\n"))
    }

    /// Resolves the sources to files, fetching remote ones.
    fn files(&self, copy: &Copy, attributes: Attributes, excluded: &IgnoreRules) -> Result<Vec<SourceFile>, StepError> {
        let (source, from_git) = self.source(copy.from.as_deref());
        let mut files = Vec::new();
        for (number, name) in copy.sources.iter().enumerate() {
            let name = self.settings.expand(name)?;
            if copy.adds && is_remote(&name) {
                let dir = self.dir.join(format!("fetched{number}"));
                let checksum = copy.checksum.as_deref();
                if is_repository(&name) {
                    let file = add::clone(&name, checksum, &dir, &self.receiver)?;
                    files.push(SourceFile { file, attributes, location: None });
                    continue;
                }
                let file = add::fetch(&name, checksum, &dir, self.build_env.egress())?;
                // As in Docker, only the owner can access a download.
                let mode = attributes.mode.or(Some(0o600.into()));
                files.push(SourceFile { file, attributes: Attributes { mode, ..attributes }, location: None });
                continue;
            }
            let found = copy::find(source, &name, copy.keeps_parents);
            let found = found.map_err(FileError::at("look for files in", source))?;
            // As in Docker, a pattern may match nothing. Dockerfiles use that for optional files.
            let is_optional = name.contains(glob::WILDCARDS) && !name.split('/').any(|part| part == "..");
            if found.is_empty() && !is_optional {
                let origin = if from_git { "code" } else { "stage" };
                return Err(StepError::Invalid(format!("the {origin} has no file {name}")));
            }
            let is_excluded = |file: &Path| {
                file != source && excluded.excludes(&file.file_name().unwrap_or_default().to_string_lossy())
            };
            files.extend(found.into_iter().filter(|file| !is_excluded(file)).map(|file| {
                let location = copy.keeps_parents.then(|| path_with_parents(&file, source, &name));
                SourceFile { file, attributes, location }
            }));
        }
        Ok(files)
    }
}

/// A file to copy.
struct SourceFile {
    file: PathBuf,
    attributes: Attributes,
    /// With `--parents`, its path relative to the target.
    location: Option<PathBuf>,
}

/// Returns a file's path for `--parents`. A `/./` in the source drops the directories before it.
fn path_with_parents(file: &Path, root: &Path, source: &str) -> PathBuf {
    let before = source.rsplit_once("/./").map_or("", |(before, _)| before);
    let skipped = before.split('/').filter(|part| !matches!(*part, "" | ".")).count();
    file.strip_prefix(root).unwrap_or(file).components().skip(skipped).collect()
}
