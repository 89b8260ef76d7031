//! Computes a stage's cache keys and image configuration without running it. Pure.

use std::collections::BTreeMap;

use flynn_types::image::canonical_json;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use crate::plan::copy_sources;
use crate::settings::Settings;
use crate::{BuildStage, Digests, Dockerfile, Image, Instruction, Step, SyntaxError};

/// Part of every cache key. Increase it when the same steps start to produce different files.
const VERSION: u32 = 3;

/// The plan of one stage.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StagePlan {
    /// The number of steps.
    pub steps: usize,
    /// Cache keys: `keys[n]` identifies the file system after step `n`, so a known key means that the step can be
    /// skipped. The list ends before the first step whose input is only known when it runs.
    pub keys: Vec<String>,
    /// The final image configuration, still with the base's layers.
    pub image: Image,
}

/// The digests of the files that steps can copy.
#[derive(Clone, Copy, Debug)]
pub struct Sources<'a> {
    pub code: &'a Digests,
    /// The digests of each earlier stage's outputs, by the paths in [`BuildStage::outputs`].
    pub outputs: &'a [BTreeMap<String, String>],
}

impl Dockerfile {
    /// Plans a stage on this base. `variables` are values for `ARG`s.
    ///
    /// # Errors
    /// Fails if a variable reference or a port is invalid.
    pub fn plan_stage(
        &self,
        stage: &BuildStage,
        base: &Image,
        variables: &BTreeMap<String, String>,
        sources: Sources<'_>,
    ) -> Result<StagePlan, SyntaxError> {
        let steps = self.steps(stage);
        let mut settings = Settings::new(base.clone(), variables.clone(), self.globals(variables)?);
        let mut keys = vec![key(&(VERSION, base))];
        for (number, step) in steps.iter().enumerate() {
            let invalid = |reason| SyntaxError { line: step.line, reason };
            settings.apply(&step.instruction).map_err(invalid)?;
            let Some(before) = keys.get(number) else { continue };
            let next = inputs(step, stage, &settings, sources).map_err(invalid)?;
            let next = next.map(|inputs| key(&(before, &step.instruction, inputs)));
            keys.extend(next);
        }
        Ok(StagePlan { steps: steps.len(), keys, image: settings.image })
    }

    pub(crate) fn steps(&self, stage: &BuildStage) -> &[Step] {
        stage.stage.and_then(|number| self.stages.get(number)).map_or(&[], |stage| &stage.steps)
    }
}

fn key(value: &impl Serialize) -> String {
    hex::encode(Sha256::digest(canonical_json(value)))
}

/// Returns a step's inputs besides its text and the previous step, or `None` if they are unknown until it runs.
fn inputs(
    step: &Step,
    stage: &BuildStage,
    settings: &Settings,
    sources: Sources<'_>,
) -> Result<Option<Vec<String>>, String> {
    match &step.instruction {
        Instruction::Arg(arguments) => {
            let values =
                arguments.iter().map(|(name, _)| settings.image.arguments.get(name).cloned().unwrap_or_default());
            return Ok(Some(values.collect()));
        }
        Instruction::Copy(copy) if copy.fetches() && copy.checksum.is_none() => return Ok(None),
        _ => {}
    }
    let mut digests = Vec::new();
    for copied in copy_sources(&step.instruction) {
        for path in copied.paths {
            digests.push(match copied.from.map(|from| &stage.sources[from]) {
                None => sources.code.digest(&settings.expand(path)?),
                Some(earlier) => {
                    let outputs = sources
                        .outputs
                        .get(*earlier)
                        .and_then(|outputs| outputs.get(&crate::plan::literal_prefix(path)));
                    let Some(digest) = outputs else { return Ok(None) };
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
    use crate::IgnoreRules;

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
        Digests::read(&tar.into_inner().unwrap()[..], &IgnoreRules::default()).unwrap()
    }

    /// Returns how many steps stay cached after a change.
    fn same(text: &str, variables: &[(&str, &str)], outputs: &str, src: &str) -> usize {
        let plan_stage = |text: &str, variables: &[(&str, &str)], outputs: &str, src: &str| {
            let file = Dockerfile::parse(text).unwrap();
            let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let plan = file.plan(&variables).unwrap();
            let outputs = [[("/out".to_owned(), outputs.to_owned())].into()];
            let sources = Sources { code: &code(src), outputs: &outputs };
            let stage_plan = file.plan_stage(&plan[1], &Image::default(), &variables, sources).unwrap();
            assert_eq!((stage_plan.steps, stage_plan.image.ports()), (9, vec![80]));
            stage_plan.keys
        };
        let old = plan_stage(TEXT, &[("KEY", "1")], "1", "1");
        let new = plan_stage(text, variables, outputs, src);
        old.iter().zip(&new).take_while(|(old, new)| old == new).count() - 1
    }

    #[test]
    fn steps_stay_cached_until_an_input_changes() {
        assert_eq!(same(TEXT, &[("KEY", "1"), ("OTHER", "1")], "1", "1"), 7, "what is fetched may be new");
        assert_eq!(same(TEXT, &[("KEY", "2")], "1", "1"), 7, "secrets");
        assert_eq!(same(TEXT, &[], "1", "2"), 3, "files");
        assert_eq!(same(TEXT, &[], "2", "1"), 2, "files of another stage");
        assert_eq!(same(TEXT, &[("V", "2")], "1", "1"), 0, "an argument");
        assert_eq!(same(&TEXT.replace("check", "verify"), &[], "1", "1"), 4, "a command");
    }

    fn image_of(text: &str, base: &Image) -> Image {
        let file = Dockerfile::parse(text).unwrap();
        let plan = file.plan(&BTreeMap::new()).unwrap();
        let sources = Sources { code: &code(""), outputs: &[] };
        file.plan_stage(&plan[0], base, &BTreeMap::new(), sources).unwrap().image
    }

    #[test]
    fn a_dockerfile_for_heroku_exposes_a_port_that_only_jobs_know() {
        assert!(image_of("FROM a\nEXPOSE $PORT", &Image::default()).ports().is_empty());
        assert_eq!(image_of("FROM a\nENV PORTS=\"80 81\"\nEXPOSE $PORTS", &Image::default()).ports(), [80, 81]);
    }

    #[test]
    fn a_developer_chooses_another_version_than_the_base_image_with_an_argument() {
        let base = Image { env: [("YARN".to_owned(), "1".to_owned())].into(), ..Image::default() };

        let image = image_of("FROM node\nARG YARN=3\nWORKDIR /$YARN", &base);
        assert_eq!((&*image.working_dir, &*image.env["YARN"]), ("/3", "1"));

        assert_eq!(image_of("FROM node\nARG YARN=3\nENV YARN=4\nWORKDIR /$YARN", &base).working_dir, "/4");
        assert_eq!(image_of("FROM node\nARG YARN\nWORKDIR /$YARN", &base).working_dir, "/1");
    }

    #[test]
    fn a_stage_inherits_the_arguments_and_the_shell_of_its_base() {
        let text =
            "FROM a AS base\nARG DIR=/srv\nSHELL [\"/bin/bash\", \"-c\"]\nFROM base\nARG DIR\nWORKDIR $DIR/x\nCMD run";
        let file = Dockerfile::parse(text).unwrap();
        let last_stage = |name: &str, value: &str| {
            let variables = BTreeMap::from([(name.to_owned(), value.to_owned())]);
            let sources = Sources { code: &code(""), outputs: &[] };
            let plan = file.plan(&variables).unwrap();
            let base = file.plan_stage(&plan[0], &Image::default(), &variables, sources).unwrap().image;
            file.plan_stage(&plan[1], &base, &variables, sources).unwrap()
        };
        let plan = last_stage("HTTP_PROXY", "one");
        assert_eq!((&*plan.image.working_dir, plan.image.cmd.join(" ")), ("/srv/x", "/bin/bash -c run".into()));
        assert_eq!(plan.keys, last_stage("HTTP_PROXY", "two").keys, "proxies do not invalidate the cache");
        assert_ne!(plan.keys[0], last_stage("DIR", "/opt").keys[0]);
    }
}
