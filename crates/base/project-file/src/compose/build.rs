//! `image` and `build`.

use flynn_project_types::join_path;

use super::service::Service;
use crate::description::Build;
use crate::reader::Result;
use crate::yaml::Node;

impl Service<'_, '_> {
    pub(super) fn source(&mut self) -> Result<()> {
        let image = self.node.text_of("image");

        // Beside `build`, `image` names the result, which other services may use.
        let services = self.context.document.get("services").map(Node::entries).transpose()?.unwrap_or_default();
        let namesakes = services
            .into_iter()
            .map(|(_, other)| other)
            .filter(|other| !image.is_empty() && other.text_of("image") == image);
        let build = std::iter::once(self.node).chain(namesakes).find_map(|service| service.get("build"));

        // A pasted file has no code. Compose would also try the image first.
        match build.filter(|_| image.is_empty() || !self.reader.tree.is_complete) {
            Some(build) => self.app.build = Some(self.build(build)?),
            None if image.is_empty() => {
                return Err(self.node.at.says(format!("{} needs an image or a build", self.name)));
            }
            None => {
                if let Some(build) = build {
                    self.reader.note(&build.at, "build has no effect without the repository: the image is fetched");
                }
                image.clone_into(&mut self.app.image);
            }
        }
        Ok(())
    }

    fn build(&mut self, node: &Node) -> Result<Build> {
        let mut build = Build { dockerfile: "Dockerfile".to_owned(), ..Build::default() };
        let context = node.text_of("context");
        if context.contains("://") || context.starts_with("git@") {
            let (url, fragment) = context.split_once('#').unwrap_or((context, ""));
            let (reference, folder) = fragment.split_once(':').unwrap_or((fragment, ""));
            build = Build { git: url.to_owned(), reference: reference.to_owned(), folder: folder.to_owned(), ..build };
        } else {
            build.folder = self.reader.build_folder(context, &node.at)?;
        }

        for (key, node) in node.settings()? {
            match key {
                "context" => {}
                "dockerfile" => {
                    let inside = join_path("", node.text()?);
                    build.dockerfile =
                        inside.ok_or_else(|| node.at.says("the Dockerfile must be inside of the build's context"))?;
                }
                "target" => build.target = node.text()?.to_owned(),
                "args" => build.args = self.variables(node)?,
                "dockerfile_inline" | "additional_contexts" | "secrets" | "ssh" | "privileged" | "entitlements" => {
                    return Err(node
                        .at
                        .says(format!("build.{key} is refused: a build gets only its context and its args")));
                }
                _ => self.reader.note(&node.at, format!("build.{key} has no effect")),
            }
        }
        Ok(build)
    }
}
