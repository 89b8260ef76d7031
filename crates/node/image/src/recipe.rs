//! Recipes: what an image consists of, as written in `images/<name>.toml`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// One image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Recipe {
    /// Documentation; not part of the image.
    #[serde(default)]
    pub description: String,
    /// Name of the image whose layers lie below this one's.
    #[serde(default)]
    pub base: Option<String>,
    /// The origin of Debian packages. If unset, the base's applies.
    #[serde(default)]
    pub archive: Option<Archive>,
    /// The default command of jobs. If unset, the base's entry point applies.
    #[serde(default)]
    pub entrypoint: Option<EntrypointRecipe>,
    /// The groups of layers that every job of this image gets, besides the layers without a group.
    #[serde(default)]
    pub groups: BTreeSet<String>,
    /// The optional parts of this image, each with its groups of layers. A group that neither field names is left out.
    #[serde(default)]
    pub parts: BTreeMap<String, BTreeSet<String>>,
    /// Bottom layer first.
    #[serde(default, rename = "layer")]
    pub layers: Vec<LayerRecipe>,
}

/// A release of Debian, and where to get it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Archive {
    /// The release's code name. Its updates and security updates are included.
    pub suite: String,
    pub mirror: String,
    pub security_mirror: String,
    /// An ASCII-armored file beside the recipes, with the public keys that sign both.
    pub signing_key: String,
}

/// The image's `_default` entry point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EntrypointRecipe {
    pub args: Vec<String>,
    pub env: BTreeMap<String, String>,
    pub cwd: String,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
}

/// One layer: put together from files, or a whole Debian by [`Bootstrap`], or packages of a [`Registry`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LayerRecipe {
    /// Only images that name this group get the layer. The group has no influence on the layer's bytes.
    #[serde(skip_serializing)]
    pub group: Option<String>,
    /// Replaces the recipe's archive for this layer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<Archive>,
    pub dirs: Vec<DirRecipe>,
    pub files: Vec<FileRecipe>,
    /// Symbolic links: path to target.
    pub links: BTreeMap<String, String>,
    /// Path of a busybox among `files`, for which a link per applet is made.
    pub applets: Option<String>,
    /// Directories that are copied recursively.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub folders: Vec<FolderRecipe>,
    pub bootstrap: Option<Bootstrap>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registry: Option<Registry>,
}

/// A directory that is copied. Its files are executable in the image when they are here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FolderRecipe {
    /// The path in the image.
    pub path: String,
    /// Relative to the parent of the directory that has the recipes.
    pub source: String,
}

/// A directory. Parents that are not listed are made with mode 0755.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DirRecipe {
    pub path: String,
    #[serde(default)]
    pub mode: Option<Mode>,
}

/// A file with exactly one origin: `content`, `source`, `program`, or `package` with `from`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileRecipe {
    /// The path in the image.
    pub path: String,
    /// Defaults to 0644.
    #[serde(default)]
    pub mode: Option<Mode>,
    /// The text itself; one newline at its beginning is dropped, so that it may start on its own line.
    #[serde(default)]
    pub content: Option<String>,
    /// A file beside the recipes: a path relative to their directory.
    #[serde(default)]
    pub source: Option<String>,
    /// One of our own programs, by name, from the directory where they were built. Its libraries come with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
    /// A Debian package, of which [`Self::from`] is taken.
    #[serde(default)]
    pub package: Option<String>,
    /// Path inside the package.
    #[serde(default)]
    pub from: Option<String>,
}

/// A Debian root file system, made by `mmdebstrap` from the [`Archive`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bootstrap {
    /// `minbase`, `required`, `apt`, `essential`.
    pub variant: String,
    /// Packages besides those of the variant (without what they only recommend).
    #[serde(default)]
    pub packages: Vec<String>,
    /// Further packages by group. They divide the system into several layers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<String, Vec<String>>,
    /// Absolute paths to remove; `*` and `[a-z]` as in a shell.
    #[serde(default)]
    pub remove: Vec<String>,
    /// Files to leave empty.
    #[serde(default)]
    pub empty: Vec<String>,
}

/// Packages that are only unpacked, for tools that the image's Debian lacks in the right version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Registry {
    /// Path in the image to package and version (`npm@11.21.3`), whose files are put there.
    pub npm: BTreeMap<String, String>,
    /// Like `npm`, for PyPI (`uv==0.13.8`).
    pub pypi: BTreeMap<String, String>,
    /// Path in the image to a directory beside the recipes. The packages of its `package-lock.json` are installed there,
    /// without their scripts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub npm_projects: BTreeMap<String, String>,
    /// Path in the image to packages of conda-forge with version and build (`zstd=1.5.7=hb78ec9c_7`). Dependencies must be
    /// listed too. The licences are put into `licenses` below the path.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub conda: BTreeMap<String, Vec<String>>,
    /// Packages of the layer's [`Archive`], without their dependencies and scripts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub debian: Vec<String>,
    /// Absolute paths to remove; `*` and `[a-z]` as in a shell.
    pub remove: Vec<String>,
}

/// Permission bits, written in octal as a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Mode(pub u32);

impl TryFrom<String> for Mode {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match u32::from_str_radix(&text, 8) {
            Ok(bits) if bits <= 0o7777 => Ok(Self(bits)),
            _ => Err(format!("mode {text:?} is not an octal number up to 7777")),
        }
    }
}

impl From<Mode> for String {
    fn from(mode: Mode) -> String {
        format!("{:04o}", mode.0)
    }
}

/// Why a recipe cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RecipeError {
    #[error("there is no recipe for image `{name}` in {}", dir.display())]
    Unknown { name: String, dir: PathBuf },
    #[error("read recipe {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        err: std::io::Error,
    },
    #[error("recipe {} is invalid", path.display())]
    Parse {
        path: PathBuf,
        #[source]
        err: Box<toml::de::Error>,
    },
    #[error("recipe {}: {problem}", path.display())]
    Invalid { path: PathBuf, problem: String },
}

impl Recipe {
    /// Reads `<dir>/<name>.toml`.
    pub fn load(dir: &Path, name: &str) -> Result<Self, RecipeError> {
        if !flynn_types::id::is_path_safe(name) {
            return Err(RecipeError::Unknown { name: name.to_owned(), dir: dir.to_owned() });
        }
        let path = dir.join(format!("{name}.toml"));
        let text = std::fs::read_to_string(&path).map_err(|err| match err.kind() {
            std::io::ErrorKind::NotFound => RecipeError::Unknown { name: name.to_owned(), dir: dir.to_owned() },
            _ => RecipeError::Read { path: path.clone(), err },
        })?;
        Self::parse(&text, &path)
    }

    /// Parses the text of a recipe; `path` is for error messages.
    pub fn parse(text: &str, path: &Path) -> Result<Self, RecipeError> {
        let recipe: Self =
            toml::from_str(text).map_err(|err| RecipeError::Parse { path: path.to_owned(), err: Box::new(err) })?;
        recipe.check().map_err(|problem| RecipeError::Invalid { path: path.to_owned(), problem })?;
        Ok(recipe)
    }

    fn check(&self) -> Result<(), String> {
        if self.base.is_none() && self.layers.is_empty() {
            return Err("it has neither a base nor a layer".into());
        }
        let archives = self.layers.iter().filter_map(|layer| layer.archive.as_ref());
        archives.chain(&self.archive).try_for_each(Archive::check)?;
        self.layers.iter().try_for_each(LayerRecipe::check)
    }
}

impl Archive {
    fn check(&self) -> Result<(), String> {
        if self.suite.is_empty() || !self.suite.chars().all(|c| c.is_ascii_lowercase()) {
            return Err(format!("suite {:?} is not a code name", self.suite));
        }
        for url in [&self.mirror, &self.security_mirror] {
            if !url.contains("://") || url.contains(char::is_whitespace) {
                return Err(format!("mirror {url:?} is not a URL"));
            }
        }
        check_path(&format!("/{}", self.signing_key))
    }
}

impl LayerRecipe {
    fn check(&self) -> Result<(), String> {
        let from_files = !(self.dirs.is_empty()
            && self.files.is_empty()
            && self.links.is_empty()
            && self.applets.is_none()
            && self.folders.is_empty());
        let origins = [from_files, self.bootstrap.is_some(), self.registry.is_some()];
        match origins.into_iter().filter(|is_set| *is_set).count() {
            0 => return Err("a layer is empty".into()),
            1 => {}
            _ => return Err("a layer has one origin: files, a bootstrap or registries".into()),
        }
        self.bootstrap.as_ref().map_or(Ok(()), Bootstrap::check)?;
        self.registry.as_ref().map_or(Ok(()), Registry::check)?;
        let files = self.files.iter().map(|file| &file.path).chain(self.folders.iter().map(|folder| &folder.path));
        for path in self.dirs.iter().map(|dir| &dir.path).chain(files).chain(self.links.keys()) {
            check_path(path)?;
        }
        self.folders.iter().try_for_each(|folder| check_path(&format!("/{}", folder.source)))?;
        self.files.iter().try_for_each(FileRecipe::check)?;
        if let Some(applets) = &self.applets
            && !self.files.iter().any(|f| f.path == *applets)
        {
            return Err(format!("applets of {applets} are requested, but it is not among the files"));
        }
        Ok(())
    }
}

impl FileRecipe {
    fn check(&self) -> Result<(), String> {
        let origins = [&self.content, &self.source, &self.program, &self.package];
        if origins.into_iter().filter(|origin| origin.is_some()).count() != 1 {
            return Err(format!("file {} needs exactly one of content, source, program and package", self.path));
        }
        if self.package.is_some() != self.from.is_some() {
            return Err(format!("file {} needs package and from together", self.path));
        }
        if let Some(package) = &self.package {
            check_package(package)?;
        }
        for file in self.source.iter().chain(&self.program) {
            check_path(&format!("/{file}"))?;
        }
        self.from.as_deref().map_or(Ok(()), check_path)
    }
}

impl Bootstrap {
    pub(crate) fn all_packages(&self) -> impl Iterator<Item = &str> {
        self.packages.iter().chain(self.groups.values().flatten()).map(String::as_str)
    }

    fn check(&self) -> Result<(), String> {
        if !matches!(self.variant.as_str(), "minbase" | "required" | "apt" | "essential") {
            return Err(format!("variant {:?} is not one of minbase, required, apt, essential", self.variant));
        }
        self.all_packages().try_for_each(check_package)?;
        self.remove.iter().chain(&self.empty).try_for_each(|path| check_pattern(path))
    }
}

impl Registry {
    fn check(&self) -> Result<(), String> {
        for (path, package) in self.npm.iter().chain(&self.pypi) {
            check_path(path)?;
            // The name becomes a command argument, and the layer is reproducible only with a version.
            let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '@' | '/' | '.' | '-' | '_' | '=');
            let has_version = package.get(1..).is_some_and(|rest| rest.contains(['@', '=']));
            if package.starts_with('-') || !package.chars().all(plain) || !has_version {
                return Err(format!("{package:?} is not a package with a version"));
            }
        }
        for (path, source) in &self.npm_projects {
            check_path(path)?;
            check_path(&format!("/{source}"))?;
        }
        for (path, packages) in &self.conda {
            check_path(path)?;
            packages.iter().try_for_each(|package| check_conda_package(package))?;
        }
        self.debian.iter().try_for_each(|package| check_package(package))?;
        self.remove.iter().try_for_each(|path| check_pattern(path))
    }
}

/// Requires exactly one build. Wildcards and the names of other channels are refused.
fn check_conda_package(package: &str) -> Result<(), String> {
    let is_plain = package.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '='));
    let parts: Vec<_> = package.split('=').collect();
    if !is_plain || package.starts_with('-') || parts.len() != 3 || parts.contains(&"") {
        return Err(format!("{package:?} is not a conda package of the form name=version=build"));
    }
    Ok(())
}

/// A path that a shell expands.
fn check_pattern(path: &str) -> Result<(), String> {
    check_path(path)?;
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '/' | '.' | '-' | '_' | '*' | '+' | ':' | '[' | ']');
    if path.chars().all(plain) { Ok(()) } else { Err(format!("path {path:?} has unusual characters")) }
}

/// Requires an absolute path without `.`, `..` or empty components, so that it stays inside the layer.
fn check_path(path: &str) -> Result<(), String> {
    let parts = path.strip_prefix('/').ok_or_else(|| format!("path {path:?} is not absolute"))?;
    if parts.split('/').any(|part| part.is_empty() || part == "." || part == ".." || part.contains('\0')) {
        return Err(format!("path {path:?} is not clean"));
    }
    Ok(())
}

/// Debian policy 5.6.1.
fn check_package(name: &str) -> Result<(), String> {
    let valid = name.len() > 1
        && name.starts_with(|c: char| c.is_ascii_lowercase() || c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '+' | '-' | '.'));
    if valid { Ok(()) } else { Err(format!("{name:?} is not a Debian package name")) }
}

#[cfg(test)]
mod tests;
