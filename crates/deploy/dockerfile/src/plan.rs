//! Decides which stages to build, their order, and the files that they copy from each other.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::glob::WILDCARDS;
use crate::variables::expand;
use crate::{Dockerfile, Instruction, MountKind, Stage, SyntaxError};

/// A stage, or an image that `COPY --from` names. Each runs in its own job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildStage {
    pub base: Base,
    /// Number of the stage in the Dockerfile.
    pub stage: Option<usize>,
    /// Indexes of earlier stages in the plan, by the name used in `COPY --from`.
    pub sources: BTreeMap<String, usize>,
    /// The absolute paths that later stages copy.
    #[serde(rename = "gives")]
    pub outputs: BTreeSet<String>,
    /// Whether its layers are needed, as a base or as the final image.
    pub is_image: bool,
}

/// A stage's base.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Base {
    #[default]
    Scratch,
    /// An image in a registry.
    Image(String),
    /// The index of an earlier stage in the plan.
    #[serde(rename = "Part")]
    Stage(usize),
}

impl Dockerfile {
    /// Returns the final stage, preceded by the stages that it depends on.
    ///
    /// # Errors
    /// Fails if the name of a base cannot be expanded.
    pub fn plan(&self, build_args: &BTreeMap<String, String>) -> Result<Vec<BuildStage>, SyntaxError> {
        let globals = self.globals(build_args)?;
        let base = |stage: &Stage| {
            let base = expand(&stage.base, &|name| globals.get(name).cloned());
            base.map_err(|reason| SyntaxError { line: stage.line, reason })
        };
        let bases = self.stages.iter().map(base).collect::<Result<Vec<_>, _>>()?;
        let needed = self.required_stages(&bases);
        let mut plan = Vec::<BuildStage>::new();
        let mut built = BTreeMap::new();
        for number in needed {
            let stage = &self.stages[number];
            let mut sources = BTreeMap::new();
            for copied in stage.steps.iter().flat_map(|step| copy_sources(&step.instruction)) {
                let Some(from) = copied.from else { continue };
                let index = match self.find_stage(from, number) {
                    Some(stage) => built[&stage],
                    None => image_stage(&mut plan, from),
                };
                plan[index].outputs.extend(copied.paths.into_iter().map(literal_prefix));
                sources.insert(from.to_owned(), index);
            }
            let base = match (self.find_stage(&bases[number], number), bases[number].as_str()) {
                (Some(stage), _) => {
                    let index: usize = built[&stage];
                    plan[index].is_image = true;
                    Base::Stage(index)
                }
                (None, "scratch") => Base::Scratch,
                (None, name) => Base::Image(name.to_owned()),
            };
            built.insert(number, plan.len());
            plan.push(BuildStage { base, stage: Some(number), sources, ..BuildStage::default() });
        }
        if let Some(last) = plan.last_mut() {
            last.is_image = true;
        }
        Ok(plan)
    }

    /// Returns the stages that the steps after the first `done` copy from, by the name used in `COPY --from`.
    pub fn remaining_sources(&self, stage: &BuildStage, done: usize) -> BTreeMap<String, usize> {
        let copied = self.steps(stage).iter().skip(done).flat_map(|step| copy_sources(&step.instruction));
        let names = copied.filter_map(|copied| copied.from);
        names.filter_map(|name| Some((name.to_owned(), *stage.sources.get(name)?))).collect()
    }

    /// Returns the numbers of the final stage and its dependencies.
    fn required_stages(&self, bases: &[String]) -> BTreeSet<usize> {
        let last = self.stages.len() - 1;
        let mut needed = BTreeSet::from([last]);
        for number in (0..=last).rev() {
            if needed.contains(&number) {
                let steps = self.stages[number].steps.iter().flat_map(|step| copy_sources(&step.instruction));
                let names = steps.filter_map(|copied| copied.from).chain([bases[number].as_str()]);
                needed.extend(names.filter_map(|name| self.find_stage(name, number)));
            }
        }
        needed
    }

    /// Finds an earlier stage by name or number.
    fn find_stage(&self, name: &str, before: usize) -> Option<usize> {
        let stages = &self.stages[..before];
        let named =
            stages.iter().rposition(|stage| stage.name.as_deref().is_some_and(|it| it.eq_ignore_ascii_case(name)));
        named.or_else(|| name.parse().ok().filter(|number| *number < before))
    }
}

/// Files from outside of the image.
pub(crate) struct CopySource<'a> {
    /// Another stage or an image, instead of the code.
    pub(crate) from: Option<&'a str>,
    /// Not yet expanded.
    pub(crate) paths: Vec<&'a str>,
}

/// Returns the files that a step copies or bind-mounts.
pub(crate) fn copy_sources(instruction: &Instruction) -> Vec<CopySource<'_>> {
    match instruction {
        Instruction::Copy(copy) => {
            let paths = copy.sources.iter().map(String::as_str);
            vec![CopySource { from: copy.from.as_deref(), paths: paths.collect() }]
        }
        Instruction::Run(run) => {
            let files = run.mounts.iter().filter_map(|mount| match &mount.kind {
                MountKind::Bind { from, source } => Some(CopySource { from: from.as_deref(), paths: vec![source] }),
                _ => None,
            });
            files.collect()
        }
        _ => Vec::new(),
    }
}

/// Finds or adds the stage that consists of only this image.
fn image_stage(plan: &mut Vec<BuildStage>, name: &str) -> usize {
    let base = Base::Image(name.to_owned());
    plan.iter().position(|planned| planned.stage.is_none() && planned.base == base).unwrap_or_else(|| {
        plan.push(BuildStage { base, ..BuildStage::default() });
        plan.len() - 1
    })
}

/// Returns a path up to its first component with a variable, glob, quote or `..`.
pub(crate) fn literal_prefix(path: &str) -> String {
    let names = path.split('/').filter(|part| !matches!(*part, "" | "."));
    let names =
        names.take_while(|part| !part.contains(WILDCARDS) && !part.contains(['$', '"', '\'', '\\']) && *part != "..");
    names.fold(String::new(), |path, part| path + "/" + part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_last_stage_needs_is_built() {
        let text = "ARG V=1\nFROM go:$V AS Build\nRUN make\nFROM build AS test\nRUN check\nFROM build AS more\n\
                    FROM scratch\nCOPY --from=0 /out/$BIN ./etc/*.conf /\nRUN --mount=from=uv:1,source=/uv,target=/uv x\nCOPY --from=more . /all/";
        let plan = Dockerfile::parse(text).unwrap().plan(&BTreeMap::new()).unwrap();
        let set = |paths: &[&str]| paths.iter().map(|path| (*path).to_owned()).collect();
        let expected = [
            BuildStage {
                base: Base::Image("go:1".into()),
                stage: Some(0),
                outputs: set(&["/out", "/etc"]),
                is_image: true,
                ..BuildStage::default()
            },
            BuildStage { base: Base::Stage(0), stage: Some(2), outputs: set(&[""]), ..BuildStage::default() },
            BuildStage { base: Base::Image("uv:1".into()), outputs: set(&["/uv"]), ..BuildStage::default() },
            BuildStage {
                stage: Some(3),
                sources: [("0".into(), 0), ("uv:1".into(), 2), ("more".into(), 1)].into(),
                is_image: true,
                ..BuildStage::default()
            },
        ];
        assert_eq!(plan, expected);
    }
}
