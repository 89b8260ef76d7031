//! Builds images from Dockerfiles (`docs.docker.com/reference/dockerfile`).
//!
//! [`Dockerfile::parse`] returns the stages and their [`Step`]s; variables are expanded when a step runs.
//! [`Dockerfile::plan`] selects and orders the stages. [`Dockerfile::plan_stage`] computes a [`BuildStage`]'s image
//! configuration and cache keys. [`build()`] builds one stage in a job whose file system is the image so far plus the
//! [`builder_layer`], and uploads the changes as layers.
//!
//! **Invariant:** an unsupported feature is an error with a line number, and is never skipped silently.
//! **Invariant:** the job gets no key of the cluster: it talks only to its [receiver](Order).

#![forbid(unsafe_code)]

mod add;
mod build;
pub mod builder_layer;
mod cache_mount;
mod copy;
mod daemons;
mod digests;
mod dockerignore;
mod error;
mod executor;
mod glob;
mod image;
mod instruction;
mod lines;
mod mode;
mod mount;
mod mount_emulation;
mod mount_point;
mod order;
mod plan;
mod repository;
mod settings;
mod snapshot;
mod stage_plan;
mod users;
mod variables;
mod words;

use std::collections::BTreeMap;
use std::io::Write as _;

pub use build::{WORK_DIR, build};
pub use digests::Digests;
pub use dockerignore::IgnoreRules;
pub use error::{BuildError, StepError};
pub use image::Image;
pub use instruction::{Command, Copy, Document, Instruction, Run};
pub use mount::{CacheAccess, Mount, MountKind, SecretMount};
pub use order::Order;
pub use plan::{Base, BuildStage};
pub use repository::Repository;
pub use stage_plan::{Sources, StagePlan};

use instruction::{Parsed, parse_trigger};

/// The predefined `ARG`s of the only supported platform.
const PLATFORM_ARGS: [(&str, &str); 8] = [
    ("BUILDPLATFORM", "linux/amd64"),
    ("BUILDOS", "linux"),
    ("BUILDARCH", "amd64"),
    ("BUILDVARIANT", ""),
    ("TARGETPLATFORM", "linux/amd64"),
    ("TARGETOS", "linux"),
    ("TARGETARCH", "amd64"),
    ("TARGETVARIANT", ""),
];

/// An error in a Dockerfile.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} of the Dockerfile: {reason}")]
pub struct SyntaxError {
    pub line: usize,
    pub reason: String,
}

/// A parsed Dockerfile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dockerfile {
    /// `ARG`s before the first stage, with their defaults: for names of base images.
    pub arguments: Vec<(String, Option<String>)>,
    /// Never empty.
    pub stages: Vec<Stage>,
}

/// From one `FROM` to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stage {
    pub line: usize,
    /// An image, another stage, or `scratch`.
    pub base: String,
    pub name: Option<String>,
    pub steps: Vec<Step>,
}

/// An instruction and its source text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub line: usize,
    pub text: String,
    pub instruction: Instruction,
}

impl Dockerfile {
    /// Reads the text of a Dockerfile.
    ///
    /// # Errors
    /// Fails at the first invalid line.
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        let mut file = Self::default();
        for line in lines::read(text)? {
            let invalid = |reason| SyntaxError { line: line.number, reason };
            let parsed = Parsed::parse(&line).map_err(invalid)?;
            let (instruction, stage) = match (parsed, file.stages.last_mut()) {
                (Parsed::From { base, name }, _) => {
                    file.stages.push(Stage { line: line.number, base, name, steps: Vec::new() });
                    continue;
                }
                (Parsed::Step(Instruction::Arg(arguments)), None) => {
                    file.arguments.extend(arguments);
                    continue;
                }
                (Parsed::Step(_), None) => return Err(invalid("FROM must come first".into())),
                (Parsed::Step(instruction), Some(stage)) => (instruction, stage),
            };
            stage.steps.push(Step { line: line.number, text: line.text, instruction });
        }
        if file.stages.is_empty() {
            return Err(SyntaxError { line: 1, reason: "it has no FROM".into() });
        }
        Ok(file)
    }

    /// Inserts the base image's `ONBUILD` triggers before a stage's steps.
    ///
    /// # Errors
    /// Fails if a trigger is unsupported.
    pub fn insert_triggers(&mut self, build_stage: &BuildStage, base: &Image) -> Result<(), SyntaxError> {
        let Some(stage) = build_stage.stage.and_then(|stage| self.stages.get_mut(stage)) else { return Ok(()) };
        let line = stage.line;
        let step = |text: &String| {
            let invalid = |reason| SyntaxError { line, reason: format!("its image has ONBUILD {text}: {reason}") };
            Ok(Step { line, text: text.clone(), instruction: parse_trigger(text).map_err(invalid)? })
        };
        let steps = base.on_build.iter().map(step).collect::<Result<Vec<_>, SyntaxError>>()?;
        stage.steps.splice(..0, steps);
        Ok(())
    }

    /// Returns the values of the `ARG`s before the first stage. `build_args` override the defaults.
    ///
    /// # Errors
    /// Fails if a default cannot be expanded.
    pub(crate) fn globals(
        &self,
        build_args: &BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>, SyntaxError> {
        let mut globals: BTreeMap<_, _> = PLATFORM_ARGS.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let target = self.stages.last().and_then(|stage| stage.name.as_deref());
        globals.insert("TARGETSTAGE".to_owned(), target.unwrap_or("default").to_owned());
        for (name, default) in &self.arguments {
            let value = match (build_args.get(name), default) {
                (Some(value), _) => value.clone(),
                (None, Some(default)) => variables::expand(default, &|name| globals.get(name).cloned())
                    .map_err(|reason| SyntaxError { line: 1, reason })?,
                (None, None) => continue,
            };
            globals.insert(name.clone(), value);
        }
        Ok(globals)
    }
}

/// Prints a line of the job's output.
fn print_line(text: &str) {
    // The reader may have disconnected; the receiver cancels the build in that case.
    let _ = writeln!(std::io::stdout(), "{text}");
}

#[cfg(test)]
mod tests;
