//! Builds images by Dockerfiles (`docs.docker.com/reference/dockerfile`).
//!
//! [`Dockerfile::parse`] gives the stages with their [`Step`]s; what is in them may name variables, which are put in where
//! the step is carried out. [`Dockerfile::plan`] says what is built in which order, [`Dockerfile::plan_stage`] what comes of a
//! [`BuildStage`] and by which keys its steps are known again. [`build()`] does one part, in a job whose file system is the image
//! so far, above which [`tools`] has put this program: what the steps change becomes layers.
//!
//! **Invariant:** what a Dockerfile asks for and nobody does is an error with its line, never left out in silence.
//! **Invariant:** the job gets no key of the cluster: it talks only to its [receiver](Order).

#![forbid(unsafe_code)]

mod add;
mod build;
mod caches;
mod copy;
mod difference;
mod digests;
mod error;
mod ignored;
mod image;
mod instruction;
mod lines;
mod mode;
mod mount;
mod mounts;
mod order;
mod plan;
mod repository;
mod settings;
mod stage_plan;
mod steps;
pub mod tools;
mod users;
mod variables;
mod words;

use std::collections::BTreeMap;
use std::io::Write as _;

pub use build::{WORK, build};
pub use digests::Digests;
pub use error::{BuildError, StepError};
pub use ignored::{IGNORE_FILES, Ignored};
pub use image::Image;
pub use instruction::{Command, Copy, Document, Instruction, Run};
pub use mount::{Mount, Mounted, Secret};
pub use order::Order;
pub use plan::{Base, BuildStage};
pub use repository::Repository;
pub use stage_plan::{Sources, StagePlan};

use instruction::{Parsed, triggered};

/// Of the one platform there is, for `ARG`s that ask for it.
const TARGET: [(&str, &str); 3] = [("TARGETPLATFORM", "linux/amd64"), ("TARGETOS", "linux"), ("TARGETARCH", "amd64")];

/// What is wrong with a Dockerfile.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} of the Dockerfile: {reason}")]
pub struct Mistake {
    pub line: usize,
    pub reason: String,
}

/// A Dockerfile, taken apart.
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

/// An instruction, and how it was written.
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
    /// The first mistake.
    pub fn parse(text: &str) -> Result<Self, Mistake> {
        let mut file = Self::default();
        for line in lines::read(text)? {
            let wrong = |reason| Mistake { line: line.number, reason };
            let parsed = Parsed::of(&line).map_err(wrong)?;
            let (instruction, stage) = match (parsed, file.stages.last_mut()) {
                (Parsed::From { base, name }, _) => {
                    file.stages.push(Stage { line: line.number, base, name, steps: Vec::new() });
                    continue;
                }
                (Parsed::Step(Instruction::Arg(arguments)), None) => {
                    file.arguments.extend(arguments);
                    continue;
                }
                (Parsed::Step(_), None) => return Err(wrong("FROM must come first".into())),
                (Parsed::Step(instruction), Some(stage)) => (instruction, stage),
            };
            stage.steps.push(Step { line: line.number, text: line.text, instruction });
        }
        if file.stages.is_empty() {
            return Err(Mistake { line: 1, reason: "it has no FROM".into() });
        }
        Ok(file)
    }

    /// Puts what a base image has for those who build on it (`ONBUILD`) before the steps of a part.
    ///
    /// # Errors
    /// One that is not supported.
    pub fn begin(&mut self, part: &BuildStage, base: &Image) -> Result<(), Mistake> {
        let Some(stage) = part.stage.and_then(|stage| self.stages.get_mut(stage)) else { return Ok(()) };
        let line = stage.line;
        let step = |text: &String| {
            let wrong = |reason| Mistake { line, reason: format!("its image has ONBUILD {text}: {reason}") };
            Ok(Step { line, text: text.clone(), instruction: triggered(text).map_err(wrong)? })
        };
        let steps = base.on_build.iter().map(step).collect::<Result<Vec<_>, Mistake>>()?;
        stage.steps.splice(..0, steps);
        Ok(())
    }

    /// Values of the `ARG`s before the first stage; those that people have given count more than defaults.
    ///
    /// # Errors
    /// A default that is none.
    pub(crate) fn globals(&self, given: &BTreeMap<String, String>) -> Result<BTreeMap<String, String>, Mistake> {
        let mut globals: BTreeMap<_, _> = TARGET.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        for (name, default) in &self.arguments {
            let value = match (given.get(name), default) {
                (Some(value), _) => value.clone(),
                (None, Some(default)) => variables::expand(default, &|name| globals.get(name).cloned())
                    .map_err(|reason| Mistake { line: 1, reason })?,
                (None, None) => continue,
            };
            globals.insert(name.clone(), value);
        }
        Ok(globals)
    }
}

/// Tells whoever reads the output of the job.
fn say(text: &str) {
    // They may have left; the build is told by other means.
    let _ = writeln!(std::io::stdout(), "{text}");
}

#[cfg(test)]
mod tests;
