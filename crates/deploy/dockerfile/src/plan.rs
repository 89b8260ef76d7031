//! Which stages are built, in which order, and what they take from each other.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::variables::expand;
use crate::{Dockerfile, Instruction, Mistake, Mounted, Stage};

/// A stage, or an image of which only files are wanted. Each is for a job of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildStage {
    pub base: Base,
    /// Number of the stage in the Dockerfile.
    pub stage: Option<usize>,
    /// Earlier parts, by the names that `COPY --from` has for them.
    pub sources: BTreeMap<String, usize>,
    /// Absolute paths of what later parts copy.
    pub gives: BTreeSet<String>,
    /// Whether more of it is used than these files.
    pub is_image: bool,
}

/// What a stage builds on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Base {
    #[default]
    Scratch,
    /// The name of one in a registry.
    Image(String),
    /// An earlier part.
    Part(usize),
}

impl Dockerfile {
    /// The parts that the last stage needs, which is the last of them. `given` are values for `ARG`s.
    ///
    /// # Errors
    /// The name of a base is none.
    pub fn plan(&self, given: &BTreeMap<String, String>) -> Result<Vec<BuildStage>, Mistake> {
        let globals = self.globals(given)?;
        let base = |stage: &Stage| {
            let base = expand(&stage.base, &|name| globals.get(name).cloned());
            base.map_err(|reason| Mistake { line: stage.line, reason })
        };
        let bases = self.stages.iter().map(base).collect::<Result<Vec<_>, _>>()?;
        let needed = self.needed(&bases);
        let (mut parts, mut built) = (Vec::<BuildStage>::new(), BTreeMap::new());
        for number in needed {
            let stage = &self.stages[number];
            let mut sources = BTreeMap::new();
            for taken in stage.steps.iter().flat_map(|step| taken(&step.instruction)) {
                let Some(from) = taken.from else { continue };
                let part = match self.earlier(from, number) {
                    Some(stage) => built[&stage],
                    None => image(&mut parts, from),
                };
                parts[part].gives.extend(taken.paths.into_iter().map(fixed));
                sources.insert(from.to_owned(), part);
            }
            let base = match (self.earlier(&bases[number], number), bases[number].as_str()) {
                (Some(stage), _) => {
                    let part: usize = built[&stage];
                    parts[part].is_image = true;
                    Base::Part(part)
                }
                (None, "scratch") => Base::Scratch,
                (None, name) => Base::Image(name.to_owned()),
            };
            built.insert(number, parts.len());
            parts.push(BuildStage { base, stage: Some(number), sources, ..BuildStage::default() });
        }
        if let Some(last) = parts.last_mut() {
            last.is_image = true;
        }
        Ok(parts)
    }

    /// Returns the stages that the steps after the first `done` copy from, by the name used in `COPY --from`.
    pub fn needs(&self, part: &BuildStage, done: usize) -> BTreeMap<String, usize> {
        let taken = self.steps(part).iter().skip(done).flat_map(|step| taken(&step.instruction));
        let names = taken.filter_map(|taken| taken.from);
        names.filter_map(|name| Some((name.to_owned(), *part.sources.get(name)?))).collect()
    }

    /// The last stage, and what it needs.
    fn needed(&self, bases: &[String]) -> BTreeSet<usize> {
        let last = self.stages.len() - 1;
        let mut needed = BTreeSet::from([last]);
        for number in (0..=last).rev() {
            if needed.contains(&number) {
                let steps = self.stages[number].steps.iter().flat_map(|step| taken(&step.instruction));
                let names = steps.filter_map(|taken| taken.from).chain([bases[number].as_str()]);
                needed.extend(names.filter_map(|name| self.earlier(name, number)));
            }
        }
        needed
    }

    /// The stage before another one that has this name or number.
    fn earlier(&self, name: &str, before: usize) -> Option<usize> {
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
    /// As they are written.
    pub(crate) paths: Vec<&'a str>,
}

/// What a step takes from elsewhere.
pub(crate) fn taken(instruction: &Instruction) -> Vec<CopySource<'_>> {
    match instruction {
        Instruction::Copy(copy) => {
            let paths = copy.sources.iter().map(String::as_str);
            vec![CopySource { from: copy.from.as_deref(), paths: paths.collect() }]
        }
        Instruction::Run(run) => {
            let files = run.mounts.iter().filter_map(|mount| match &mount.what {
                Mounted::Files { from, source } => Some(CopySource { from: from.as_deref(), paths: vec![source] }),
                _ => None,
            });
            files.collect()
        }
        _ => Vec::new(),
    }
}

/// The part that is just this image.
fn image(parts: &mut Vec<BuildStage>, name: &str) -> usize {
    let base = Base::Image(name.to_owned());
    parts.iter().position(|part| part.stage.is_none() && part.base == base).unwrap_or_else(|| {
        parts.push(BuildStage { base, ..BuildStage::default() });
        parts.len() - 1
    })
}

/// A path up to what only the step itself can tell.
pub(crate) fn fixed(path: &str) -> String {
    let parts = path.split('/').filter(|part| !matches!(*part, "" | "."));
    let parts = parts.take_while(|part| !part.contains(['$', '*', '?', '"', '\'', '\\']) && *part != "..");
    parts.fold(String::new(), |path, part| path + "/" + part)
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
        let wanted = [
            BuildStage {
                base: Base::Image("go:1".into()),
                stage: Some(0),
                gives: set(&["/out", "/etc"]),
                is_image: true,
                ..BuildStage::default()
            },
            BuildStage { base: Base::Part(0), stage: Some(2), gives: set(&[""]), ..BuildStage::default() },
            BuildStage { base: Base::Image("uv:1".into()), gives: set(&["/uv"]), ..BuildStage::default() },
            BuildStage {
                stage: Some(3),
                sources: [("0".into(), 0), ("uv:1".into(), 2), ("more".into(), 1)].into(),
                is_image: true,
                ..BuildStage::default()
            },
        ];
        assert_eq!(plan, wanted);
    }
}
