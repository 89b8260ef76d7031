//! `volumes`, `tmpfs`, `configs` and `secrets`.

use std::collections::BTreeMap;
use std::path::Path;

use flynn_project_types::{Entry, EntryKind, join_path};
use sha2::{Digest as _, Sha256};

use super::keys::note_others;
use super::service::Service;
use crate::description::{FileSpec, Volume, slug};
use crate::reader::{Position, Result};
use crate::templates::dokploy;
use crate::yaml::{Node, Value};

/// The server's files that a service can do without, with the reasons.
const NEEDLESS_FILES: [(&str, &str); 4] = [
    ("/etc/localtime", "set the variable TZ"),
    ("/etc/timezone", "set the variable TZ"),
    ("/dev/urandom", "every job has that device"),
    ("/dev/shm", "every job has its own; see shm_size"),
];
/// A path with one of these endings is a file that somebody has forgotten, and no folder for data.
const FILE_ENDINGS: &str =
    "conf cnf cfg ini json yaml yml toml xml env sh sql py js php pem crt key txt db sqlite sqlite3 properties";

struct Mount<'a> {
    /// Empty for a volume without a name.
    source: &'a str,
    is_read_only: bool,
    node: &'a Node,
}

fn clean(target: &str) -> String {
    join_path("", target.trim_start_matches('/')).map_or_else(|| target.to_owned(), |path| format!("/{path}"))
}

fn inline_file(content: &str) -> FileSpec {
    FileSpec { base64: Entry::file(content).base64, executable: content.starts_with("#!"), ..FileSpec::default() }
}

/// Names the volume that stands for a path. Two paths may have the same words, so the name ends in a digest.
fn volume_name(path: &str) -> String {
    let digest = hex::encode(Sha256::digest(path));
    slug(&format!("{path:.40}-{digest:.6}"))
}

impl Service<'_, '_> {
    pub(super) fn volumes(&mut self, list: &Node) -> Result<()> {
        // An override file replaces the mount that has the same target.
        let mut mounts = BTreeMap::new();
        for node in list.items() {
            let (target, mount) = self.parse_mount(node)?;
            mounts.insert(clean(target), mount);
        }

        let mut code_folders = Vec::new();
        for (target, mount) in &mounts {
            // Such a volume only keeps the mounted code from hiding a folder of the image, such as `node_modules`.
            let is_inside_code =
                mount.source.is_empty() && code_folders.iter().any(|folder| Path::new(target).starts_with(folder));
            if is_inside_code || self.is_own_code(mount.source) {
                self.reader.note(&mount.node.at, "this mount has no effect: the service runs the code in its image");
                code_folders.push(target);
                continue;
            }
            let mounted = self.mount(target, mount);
            self.reader.refuse_if_failed(mounted);
        }
        Ok(())
    }

    fn parse_mount<'n>(&mut self, node: &'n Node) -> Result<(&'n str, Mount<'n>)> {
        if matches!(node.value, Value::Map(_)) {
            let applied = ["type", "source", "target", "read_only", "content", "is_directory", "isDirectory"];
            note_others(self.reader, "volumes", node, &applied)?;
            let has_subpath = node.get("volume").is_some_and(|options| options.get("subpath").is_some());
            if has_subpath || !["", "bind", "volume", "tmpfs"].contains(&node.text_of("type")) {
                return Err(node
                    .at
                    .says("this mount is refused: Flynn mounts whole volumes, files of the repository, and tmpfs"));
            }
            return Ok((
                node.text_of("target"),
                Mount { source: node.text_of("source"), is_read_only: node.is_set("read_only"), node },
            ));
        }

        let (source, target, options) = match node.text()?.split(':').collect::<Vec<_>>()[..] {
            [target] => ("", target, ""),
            [source, target] if !source.is_empty() => (source, target, ""),
            [source, target, options] if !source.is_empty() && !options.starts_with('/') => (source, target, options),
            _ => {
                return Err(node
                    .at
                    .says("expected SOURCE:TARGET, with a volume or a path in the repository as the source"));
            }
        };
        for option in options.split(',').filter(|option| !["", "ro", "rw"].contains(option)) {
            self.reader.note(&node.at, format!("the option {option} has no effect"));
        }
        Ok((target, Mount { source, is_read_only: options.split(',').any(|option| option == "ro"), node }))
    }

    /// Whether a mount shows the folder from which the service is built, as for reloading during development.
    fn is_own_code(&self, source: &str) -> bool {
        let built = self.app.build.as_ref().filter(|build| build.git.is_empty());
        source.starts_with('.')
            && built.is_some_and(|build| join_path(&self.reader.folder, source).as_ref() == Some(&build.folder))
    }

    fn mount(&mut self, target: &str, mount: &Mount<'_>) -> Result<()> {
        let Mount { source, node, .. } = *mount;
        if node.text_of("type") == "tmpfs" {
            self.app.tmpfs.insert(target.to_owned());
        } else if let Some(content) = self.inline_content(mount) {
            self.reader.spend(content.base64.len(), &node.at)?;
            self.app.files.insert(target.to_owned(), content);
        } else if source.is_empty() {
            self.add_volume(target, volume_name(&format!("{}{target}", self.name)), mount);
        } else if let Some((_, reason)) = NEEDLESS_FILES.iter().find(|(path, _)| *path == source) {
            self.reader.note(&node.at, format!("the mount of {source} has no effect: {reason}"));
        } else if source.ends_with("docker.sock") || source.ends_with("podman.sock") {
            return Err(node
                .at
                .says("the Docker socket is refused: Flynn has none, and it would give control of the server"));
        } else if source.starts_with(['/', '~']) {
            return Err(node
                .at
                .says(format!("{source} is refused, because it is a path of the server: use a named volume")));
        } else if source.starts_with('.') || node.text_of("type") == "bind" {
            self.bind(target, mount)?;
        } else {
            // Only Coolify declares volumes by itself. Elsewhere, a misspelt name must not give a database an empty volume.
            if self.declaration("volumes", source).is_none() && self.context.addresses.is_none() {
                return Err(node.at.says(format!("the volume {source} is not listed under the file's key volumes")));
            }
            self.add_volume(target, source.trim_end_matches('/').to_owned(), mount);
        }
        Ok(())
    }

    /// In Coolify, a mount has the content of its file, and other services may mount the same file.
    fn inline_content(&self, mount: &Mount<'_>) -> Option<FileSpec> {
        let mut candidates = vec![mount.node];
        if self.context.addresses.is_some() && mount.source.starts_with('.') {
            let services = self.context.document.get("services")?.entries().ok()?;
            let all = services.into_iter().filter_map(|(_, service)| service.get("volumes")).flat_map(Node::items);
            candidates.extend(all.filter(|other| other.text_of("source") == mount.source));
        }
        let original = candidates.into_iter().find(|node| node.get("content").is_some())?;
        Some(inline_file(original.text_of("content")))
    }

    fn bind(&mut self, target: &str, mount: &Mount<'_>) -> Result<()> {
        let at = &mount.node.at;
        let of_dokploy = mount.source.strip_prefix("../files").filter(|rest| rest.is_empty() || rest.starts_with('/'));
        let is_outside = join_path(&self.reader.folder, mount.source).is_none();
        let path = match of_dokploy.filter(|_| is_outside || self.context.addresses.is_some()) {
            Some(rest) => format!("{}{}", dokploy::FILES, clean(rest).trim_end_matches('/')),
            None => self.reader.path(mount.source, at)?,
        };

        // Files such as `.gitkeep` only hold the place of a folder for data.
        let kind = self.reader.kind_of(&path);
        let has_files = self
            .reader
            .tree
            .files_in(&path)
            .iter()
            .any(|(name, _)| !name.ends_with("keep") && !name.ends_with(".gitignore"));
        let is_file_name =
            path.rsplit_once('.').is_some_and(|(_, ending)| FILE_ENDINGS.split(' ').any(|known| known == ending));
        if !has_files && (kind == EntryKind::Folder || (kind == EntryKind::Missing && !is_file_name)) {
            self.reader.note(at, format!("{} has no files in the repository, so it becomes a volume", mount.source));
            self.note_nested_volumes(&path, at);
            // The name must not depend on where the top of the repository is.
            self.add_volume(target, volume_name(mount.source.trim_start_matches("./").trim_end_matches('/')), mount);
            return Ok(());
        }

        if !mount.is_read_only {
            self.reader.note(
                at,
                format!("each job gets its own copy of {}, and its changes are lost when it ends", mount.source),
            );
        }
        self.reader.mount(&mut self.app, &path, target, at)
    }

    /// With Docker, a service that mounts `./data` also sees the files of another service in `./data/uploads`.
    fn note_nested_volumes(&mut self, path: &str, at: &Position) {
        let is_inside = |inner: &str, outer: &str| inner.strip_prefix(outer).is_some_and(|rest| rest.starts_with('/'));
        let nested = self.reader.data_folders.iter().find(|other| is_inside(other, path) || is_inside(path, other));
        if let Some(other) = nested {
            let text = format!("./{path} and ./{other} become separate volumes, so neither has the files of the other");
            self.reader.note(at, text);
        }
        self.reader.data_folders.insert(path.to_owned());
    }

    fn declaration(&self, section: &str, name: &str) -> Option<&Node> {
        self.context.document.get(section)?.get(name)
    }

    fn add_volume(&mut self, target: &str, name: String, mount: &Mount<'_>) {
        let own = self.declaration("volumes", &name).and_then(|volume| volume.get("x-flynn"));
        let default = self.reader.variable("FLYNN_VOLUME_SIZE").map_or("", String::as_str);
        let size = own.map_or(default, |own| own.text_of("size")).to_owned();
        self.process.volumes.insert(target.to_owned(), Volume { name, size, read_only: mount.is_read_only });
    }

    pub(super) fn tmpfs(&mut self, item: &Node) -> Result<()> {
        let (path, options) = item.text()?.split_once(':').unwrap_or((item.text()?, ""));
        if !options.is_empty() {
            self.reader.note(&item.at, "the options of tmpfs have no effect: its files count towards the job's memory");
        }
        self.app.tmpfs.insert(clean(path));
        Ok(())
    }

    /// Mounts one of the file's `configs` or `secrets`.
    pub(super) fn named_file(&mut self, section: &str, default_folder: &str, item: &Node) -> Result<()> {
        let name = item.get("source").unwrap_or(item).text()?;
        if item.text().is_err() {
            note_others(self.reader, section, item, &["source", "target"])?;
        }
        let target = item.get("target").map_or(Ok(name), Node::text)?;
        let target = if target.starts_with('/') { clean(target) } else { format!("{default_folder}/{target}") };

        let context = self.context;
        let declared = context.document.get(section).and_then(|all| all.get(name));
        let declared =
            declared.ok_or_else(|| item.at.says(format!("{name} is not listed under the file's key {section}")))?;
        if let Some(file) = declared.get("file") {
            let path = self.reader.path(file.text()?, &file.at)?;
            return self.reader.mount(&mut self.app, &path, &target, &file.at);
        }

        // An external secret is the project's variable of its name.
        let variable = declared.get("environment").map_or(Ok(name), Node::text)?;
        let content =
            declared.get("content").map(Node::text).transpose()?.or(self.reader.variable(variable).map(String::as_str));
        let missing = || declared.at.says(format!("{name} has no value: give it with `--set {variable}=VALUE`"));
        let file = inline_file(content.ok_or_else(missing)?);
        self.reader.spend(file.base64.len(), &item.at)?;
        self.app.files.insert(target, file);
        Ok(())
    }
}
