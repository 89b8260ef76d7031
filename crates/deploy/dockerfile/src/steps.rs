//! Instructions, carried out in the file system that this process has.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command as Process, Stdio};

use flynn_receiver_client::{FileError, Receiver};

use crate::copy::{self, Attributes};
use crate::instruction::is_remote;
use crate::mode::Mode;
use crate::mounts::Mounts;
use crate::repository::is_repository;
use crate::settings::Settings;
use crate::{Copy, Ignored, Instruction, Run, StepError, add, say, users};

const ETC: &str = "/etc";
/// What commands find without another `PATH`.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The image as far as it is built.
#[derive(Debug)]
pub(crate) struct Work<'a> {
    pub(crate) settings: Settings,
    pub(crate) code: PathBuf,
    /// Files of earlier parts, by the names that they have here.
    pub(crate) sources: BTreeMap<String, PathBuf>,
    /// Room beside the image. The folder `caches` in it is for the next build.
    pub(crate) folder: &'a Path,
    pub(crate) receiver: Receiver,
}

impl Work<'_> {
    pub(crate) fn carry_out(&mut self, instruction: &Instruction) -> Result<(), StepError> {
        self.settings.take(instruction)?;
        match instruction {
            Instruction::Run(run) => self.run(run),
            Instruction::Copy(copy) => self.copy(copy),
            Instruction::Workdir(_) => {
                let path = self.settings.place("");
                Ok(fs::create_dir_all(&path).map_err(FileError::at("make", &path))?)
            }
            Instruction::Note(Some(text)) => {
                say(&format!(" !     {text}"));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Where files are that a name after `from` stands for, and whether they come from git.
    pub(crate) fn source(&self, from: Option<&str>) -> (&Path, bool) {
        let earlier = from.and_then(|name| self.sources.get(name));
        earlier.map_or((&self.code, true), |files| (files, false))
    }

    fn run(&self, run: &Run) -> Result<(), StepError> {
        let image = &self.settings.image;
        let (words, user) = (self.settings.words(&run.command), users::find(&image.user, Path::new(ETC))?);
        let (program, words) = words.split_first().ok_or_else(|| "there is nothing to run".to_owned())?;
        let mut process = Process::new(program);
        process.args(words).env_clear().env("PATH", PATH).env("HOME", &user.home);
        process.envs(&self.settings.arguments).envs(&image.env);
        process.current_dir(self.settings.place("")).uid(user.uid).gid(user.gid).stdin(Stdio::null());
        let mounts = Mounts::open(&run.mounts, self, &mut process)?;
        let status = process.status().map_err(|err| StepError::Start { program: program.clone(), err })?;
        if !status.success() {
            return Err(StepError::Failed(status));
        }
        Ok(mounts.close().map_err(FileError::at("take away what is not of the image from", Path::new("/")))?)
    }

    fn copy(&self, copy: &Copy) -> Result<(), StepError> {
        let (source, of_git) = self.source(copy.from.as_deref());
        let expand = |text: &String| self.settings.expand(text);
        let owner = copy.owner.as_ref().map(|owner| users::find(&expand(owner)?, Path::new(ETC))).transpose()?;
        let owner = owner.map(|user| (user.uid, user.gid)).or(of_git.then_some((0, 0)));
        let mode = copy.mode.as_ref().map(|mode| expand(mode)?.parse::<Mode>()).transpose()?;
        let (attributes, left_out) = (Attributes { owner, mode, of_git }, self.left_out(copy)?);
        let mut files = self.files(copy, attributes, &left_out)?;
        let text = expand(&copy.target)?;
        let target = self.settings.place(&text);
        if copy.adds {
            // What is fetched stays as it is.
            for SourceFile { file, .. } in
                files.extract_if(.., |it| it.file.starts_with(source) && add::is_archive(&it.file))
            {
                add::unpack(&file, &target, copy.owner.is_some().then_some(owner).flatten())
                    .map_err(FileError::at("unpack", &file))?;
            }
            if files.is_empty() && copy.documents.is_empty() {
                return Ok(());
            }
        }
        let several = files.len() + copy.documents.len() > 1;
        let into = several || matches!(text.rsplit('/').next(), Some("" | ".")) || target.is_dir();
        let folder = if into { Some(target.as_path()) } else { target.parent() };
        if let Some(folder) = folder {
            fs::create_dir_all(folder).map_err(FileError::at("make", folder))?;
        }
        let place = |name: &Path| if into { target.join(name) } else { target.clone() };
        for SourceFile { file, attributes, place: kept } in &files {
            let to = match kept {
                Some(kept) => target.join(kept),
                None if file.is_dir() => target.clone(),
                None => place(Path::new(file.file_name().unwrap_or_default())),
            };
            if let Some(folder) = kept.as_ref().and_then(|_| to.parent()) {
                fs::create_dir_all(folder).map_err(FileError::at("make", folder))?;
            }
            copy::copy(file, &to, *attributes, &left_out).map_err(FileError::at("copy to", &to))?;
        }
        for document in &copy.documents {
            let (text, to) = (self.settings.text_of(document)?, place(Path::new(&document.name)));
            copy::write(&text, &to, attributes).map_err(FileError::at("write", &to))?;
        }
        Ok(())
    }

    /// What `--exclude` says.
    fn left_out(&self, copy: &Copy) -> Result<Ignored, String> {
        let patterns = copy.excluded.iter().map(|pattern| {
            let pattern = self.settings.expand(pattern)?;
            // They mean something else in a `.dockerignore`.
            let is_pattern = !pattern.starts_with(['!', '#']) && Ignored::parse(&pattern).is_ok();
            if is_pattern { Ok(pattern) } else { Err(format!("--exclude={pattern} is not supported")) }
        });
        Ignored::parse(&patterns.collect::<Result<Vec<_>, String>>()?.join("\n"))
    }

    /// The files that the sources mean; those that are somewhere else are fetched.
    fn files(&self, copy: &Copy, attributes: Attributes, left_out: &Ignored) -> Result<Vec<SourceFile>, StepError> {
        let (source, of_git) = self.source(copy.from.as_deref());
        let mut files = Vec::new();
        for (number, name) in copy.sources.iter().enumerate() {
            let name = self.settings.expand(name)?;
            if copy.adds && is_remote(&name) {
                let (folder, checksum) = (self.folder.join(format!("fetched{number}")), copy.checksum.as_deref());
                if is_repository(&name) {
                    let file = add::clone(&name, checksum, &folder, &self.receiver)?;
                    files.push(SourceFile { file, attributes, place: None });
                    continue;
                }
                let file = add::fetch(&name, checksum, &folder)?;
                // Docker gives it to its owner alone.
                let mode = attributes.mode.or(Some(0o600.into()));
                files.push(SourceFile { file, attributes: Attributes { mode, ..attributes }, place: None });
                continue;
            }
            let found = copy::find(source, &name, copy.keeps_folders);
            let found = found.map_err(FileError::at("look for files in", source))?;
            if found.is_empty() {
                let whose = if of_git { "code" } else { "stage" };
                return Err(StepError::Wrong(format!("the {whose} has no file {name}")));
            }
            let is_left_out =
                |file: &Path| file != source && left_out.has(&file.file_name().unwrap_or_default().to_string_lossy());
            files.extend(found.into_iter().filter(|file| !is_left_out(file)).map(|file| {
                let place = copy.keeps_folders.then(|| kept(&file, source, &name));
                SourceFile { file, attributes, place }
            }));
        }
        Ok(files)
    }
}

/// A file on its way into the image.
struct SourceFile {
    file: PathBuf,
    attributes: Attributes,
    /// Where it will be in the target, if it keeps its folders.
    place: Option<PathBuf>,
}

/// The folders that a file keeps, with its name: those behind `/./`, if that is in the source.
fn kept(file: &Path, root: &Path, source: &str) -> PathBuf {
    let before = source.rsplit_once("/./").map_or("", |(before, _)| before);
    let lost = before.split('/').filter(|part| !matches!(*part, "" | ".")).count();
    file.strip_prefix(root).unwrap_or(file).components().skip(lost).collect()
}
