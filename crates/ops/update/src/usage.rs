//! Finds the optional images and parts that a cluster uses, so that an update downloads their successors first.

use std::collections::{BTreeMap, BTreeSet};

use flynn_controller_client::{Client as Controller, ClientError};
use flynn_release::Manifest;
use flynn_types::controller::Release;
use flynn_types::image::Artifact;
use flynn_types::parts::{self, Parts};

/// The metadata of an artifact that names its image.
const COMPONENT: &str = "flynn.component";
/// The metadata of a release that names the stack of its slug.
const STACK: &str = "slugrunner.stack";
const NEWEST_STACK: &str = "debian-13";

/// The images in use by name, each with its parts. `None` stands for all parts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Usage(BTreeMap<String, Option<Parts>>);

impl Usage {
    /// Reads the current releases of all apps, the platform's included.
    pub async fn read(controller: &Controller) -> Result<Self, ClientError> {
        let mut usage = Self::default();
        for app in controller.apps().await? {
            let Some(release) = controller.app_release(&app.id).await? else { continue };
            let mut artifacts = Vec::new();
            for id in &release.artifact_ids {
                artifacts.extend(controller.artifact(id).await?);
            }
            usage.add_release(&release, &artifacts);
        }
        Ok(usage)
    }

    fn add_release(&mut self, release: &Release, artifacts: &[Artifact]) {
        let Some(image) = artifacts.first().and_then(|artifact| artifact.meta.get(COMPONENT)) else { return };
        if !image.starts_with("slugrunner") || artifacts.len() == 1 {
            return self.add(image.trim_end_matches("-small"), None);
        }

        // The first release of Flynn called the old stack's image `slugrunner`, so the image's name does not say which it is.
        for kind in ["slugbuilder", "slugrunner"] {
            self.add_stack(kind, release.meta.get(STACK).map(String::as_str), parts::chosen_by(artifacts));
        }
    }

    /// Adds the `slugbuilder` or the `slugrunner` of the stack that a release names. The oldest releases name none.
    pub fn add_stack(&mut self, kind: &str, stack: Option<&str>, parts: Option<Parts>) {
        match stack {
            Some(NEWEST_STACK) => self.add(kind, parts),
            _ => self.add(&format!("{kind}-24"), None),
        }
    }

    /// Adds an image, or further parts of it.
    pub fn add(&mut self, image: &str, parts: Option<Parts>) {
        let known = self.0.entry(image.to_owned()).or_insert_with(|| Some(Parts::new()));
        *known = known.take().zip(parts).map(|(known, parts)| &known | &parts);
    }

    /// Returns the names of the images with their parts.
    pub fn images(&self) -> impl Iterator<Item = (&str, Option<&Parts>)> {
        self.0.iter().map(|(name, parts)| (name.as_str(), parts.as_ref()))
    }

    /// Returns the ids of the layers that this use needs in a release, by the name of their image.
    pub(crate) fn layers_in(&self, manifest: &Manifest) -> BTreeMap<&str, BTreeSet<String>> {
        let mut layers = BTreeMap::new();
        for (name, chosen) in self.images() {
            let Some(image) = manifest.images.get(name) else { continue };
            layers.insert(name, parts::mountspecs(image, chosen).into_iter().map(|it| it.id).collect());
        }
        layers
    }
}

#[cfg(test)]
mod tests {
    use flynn_types::image::ImageManifest;

    use super::*;

    fn usage_of(apps: &[(&str, &str, Option<&str>)]) -> String {
        let mut usage = Usage::default();
        for (image, stack, parts) in apps {
            let base = Artifact { meta: [(COMPONENT.to_owned(), (*image).to_owned())].into(), ..Artifact::default() };
            let meta = parts.map(|list| (parts::PARTS.to_owned(), list.to_owned())).into_iter().collect();
            let slug =
                Artifact { manifest: Some(ImageManifest { meta, ..ImageManifest::default() }), ..Artifact::default() };
            let release = Release { meta: [(STACK.to_owned(), (*stack).to_owned())].into(), ..Release::default() };
            usage.add_release(&release, &[base, slug]);
        }
        format!("{:?}", usage.0)
    }

    #[test]
    fn an_update_brings_the_languages_of_all_apps_and_the_whole_stack_of_older_ones() {
        let [node, python] = ["nodejs", "python"].map(|part| ("slugrunner", NEWEST_STACK, Some(part)));
        assert_eq!(
            usage_of(&[node, python, ("mariadb", "", None)]),
            r#"{"mariadb": None, "slugbuilder": Some({"nodejs", "python"}), "slugrunner": Some({"nodejs", "python"})}"#
        );
        assert_eq!(
            usage_of(&[("slugrunner", NEWEST_STACK, None), node]),
            r#"{"slugbuilder": None, "slugrunner": None}"#
        );
        assert_eq!(
            usage_of(&[("slugrunner", "heroku-24", None)]),
            r#"{"slugbuilder-24": None, "slugrunner-24": None}"#
        );
    }
}
