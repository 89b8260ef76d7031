//! What comes of a part's steps, before any of them is done. Pure.

use std::collections::BTreeMap;

use flynn_types::image::canonical_json;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use crate::plan::taken;
use crate::settings::Settings;
use crate::{BuildStage, Digests, Dockerfile, Image, Instruction, Mistake, Step};

/// Begins all keys: another one when steps leave other files than before.
const VERSION: u32 = 1;

/// The way from a part's base to its image.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StagePlan {
    /// How many steps there are.
    pub steps: usize,
    /// Cache keys: `keys[n]` identifies the file system after step `n`, so a known key means that the step can be skipped. The
    /// list ends before the first step whose input is only known when it runs.
    pub keys: Vec<String>,
    /// What the image says in the end. Its layers are still those of the base.
    pub image: Image,
}

/// What steps can copy.
#[derive(Clone, Copy, Debug)]
pub struct Sources<'a> {
    pub code: &'a Digests,
    /// Digests of what each earlier part gives, by the paths in [`BuildStage::gives`].
    pub given: &'a [BTreeMap<String, String>],
}

impl Dockerfile {
    /// Follows the steps of a part on this base. `variables` are values for `ARG`s.
    ///
    /// # Errors
    /// A variable or a port that is none.
    pub fn plan_stage(
        &self,
        part: &BuildStage,
        base: &Image,
        variables: &BTreeMap<String, String>,
        sources: Sources<'_>,
    ) -> Result<StagePlan, Mistake> {
        let steps = self.steps(part);
        let mut settings = Settings::new(base.clone(), variables.clone(), self.globals(variables)?);
        let mut keys = vec![key(&(VERSION, base))];
        for (number, step) in steps.iter().enumerate() {
            let wrong = |reason| Mistake { line: step.line, reason };
            settings.take(&step.instruction).map_err(wrong)?;
            let Some(before) = keys.get(number) else { continue };
            let next = made_of(step, part, &settings, sources).map_err(wrong)?;
            let next = next.map(|made_of| key(&(before, &step.instruction, made_of)));
            keys.extend(next);
        }
        Ok(StagePlan { steps: steps.len(), keys, image: settings.image })
    }

    /// The steps of a part.
    pub(crate) fn steps(&self, part: &BuildStage) -> &[Step] {
        part.stage.and_then(|stage| self.stages.get(stage)).map_or(&[], |stage| &stage.steps)
    }
}

fn key(value: &impl Serialize) -> String {
    hex::encode(Sha256::digest(canonical_json(value)))
}

/// What a step depends on besides its words and the step before; `None` if that is known only when it is done.
fn made_of(
    step: &Step,
    part: &BuildStage,
    settings: &Settings,
    sources: Sources<'_>,
) -> Result<Option<Vec<String>>, String> {
    match &step.instruction {
        Instruction::Arg(arguments) => {
            let values = arguments.iter().map(|(name, _)| settings.arguments.get(name).cloned().unwrap_or_default());
            return Ok(Some(values.collect()));
        }
        Instruction::Copy(copy) if copy.fetches() && copy.checksum.is_none() => return Ok(None),
        _ => {}
    }
    let mut digests = Vec::new();
    for taken in taken(&step.instruction) {
        for path in taken.paths {
            digests.push(match taken.from.map(|from| &part.sources[from]) {
                None => sources.code.digest(&settings.expand(path)?),
                Some(earlier) => {
                    let given = sources.given.get(*earlier).and_then(|given| given.get(&crate::plan::fixed(path)));
                    let Some(digest) = given else { return Ok(None) };
                    digest.clone()
                }
            });
        }
    }
    Ok(Some(digests))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Ignored;

    const TEXT: &str = "ARG V=1\nFROM a AS build\nRUN make\nFROM b\nARG V\nRUN install $V\nCOPY --from=build /out /out\n\
                        COPY src /src\nRUN --mount=type=secret,id=KEY check\nENV PORT=80\nEXPOSE $PORT\nADD https://a.b/c /c\nRUN end";

    fn code(text: &str) -> Digests {
        let mut tar = tar::Builder::new(Vec::new());
        for (path, text) in [("src/a", text), ("other", "1")] {
            let mut header = tar::Header::new_gnu();
            header.set_mode(0o644);
            header.set_size(text.len() as u64);
            tar.append_data(&mut header, path, text.as_bytes()).unwrap();
        }
        Digests::read(&tar.into_inner().unwrap()[..], &Ignored::default()).unwrap()
    }

    /// How many steps need not be done again when something has changed.
    fn same(text: &str, variables: &[(&str, &str)], given: &str, src: &str) -> usize {
        let plan_stage = |text: &str, variables: &[(&str, &str)], given: &str, src: &str| {
            let file = Dockerfile::parse(text).unwrap();
            let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let plan = file.plan(&variables).unwrap();
            let given = [[("/out".to_owned(), given.to_owned())].into()];
            let sources = Sources { code: &code(src), given: &given };
            let stage_plan = file.plan_stage(&plan[1], &Image::default(), &variables, sources).unwrap();
            assert_eq!((stage_plan.steps, stage_plan.image.ports()), (9, vec![80]));
            stage_plan.keys
        };
        let (old, new) = (plan_stage(TEXT, &[("KEY", "1")], "1", "1"), plan_stage(text, variables, given, src));
        old.iter().zip(&new).take_while(|(old, new)| old == new).count() - 1
    }

    #[test]
    fn steps_are_known_again_until_something_they_depend_on_changes() {
        assert_eq!(same(TEXT, &[("KEY", "1"), ("OTHER", "1")], "1", "1"), 7, "what is fetched may be new");
        assert_eq!(same(TEXT, &[("KEY", "2")], "1", "1"), 7, "secrets");
        assert_eq!(same(TEXT, &[], "1", "2"), 3, "files");
        assert_eq!(same(TEXT, &[], "2", "1"), 2, "files of another stage");
        assert_eq!(same(TEXT, &[("V", "2")], "1", "1"), 0, "an argument");
        assert_eq!(same(&TEXT.replace("check", "verify"), &[], "1", "1"), 4, "a command");
    }
}
