//! Builds an image from its recipe.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use flynn_types::image::{
    Artifact, DEFAULT_ENTRYPOINT, ImageEntrypoint, ImageLayer, ImageManifest, ImagePlatform, ImageRootfs,
    canonical_json,
};
use flynn_types::parts::{self, PARTS, Parts};
use serde::Serialize;
use sha2::{Digest, Sha512_256};

use crate::apt::Sources;
use crate::bootstrap::{BootstrapError, Debian, Versions};
use crate::cache::{Cache, CacheError};
use crate::command::{CommandError, Tool};
use crate::divide::{Division, Groups};
use crate::packages::{Package, PackageError, Packages};
use crate::program;
use crate::progress::{Event, Progress};
use crate::recipe::{Archive, Bootstrap, EntrypointRecipe, FileRecipe, LayerRecipe, Recipe, RecipeError};
use crate::registry::{self, RegistryError};
use crate::squashfs::{self, Compression, Packer};
use crate::tree::{Node, Tree};

/// A longer chain of bases counts as a cycle.
const MAX_DEPTH: usize = 16;

/// Part of every cache key. Increase it to rebuild all layers.
const FORMAT: u32 = 3;

/// Layers with the groups that need them, bottom first.
type Layers = Vec<(Groups, ImageLayer)>;

/// The settings of a [`Builder`].
#[derive(Clone, Debug)]
pub struct Config {
    /// Directory of `<name>.toml` recipes and the files that they name.
    pub recipes_dir: PathBuf,
    /// Directory of everything built; may be shared by processes.
    pub cache_dir: PathBuf,
    /// The directory of Flynn's own binaries, required by recipes that include them.
    pub programs_dir: Option<PathBuf>,
    /// Resolves the newest Debian package versions instead of reusing those of the last build.
    pub refresh: bool,
    pub compression: Compression,
}

impl Config {
    /// Returns settings that reuse resolved package versions.
    pub fn new(recipes_dir: impl Into<PathBuf>, cache_dir: impl Into<PathBuf>) -> Self {
        Self {
            recipes_dir: recipes_dir.into(),
            cache_dir: cache_dir.into(),
            programs_dir: None,
            refresh: false,
            compression: Compression::Quick,
        }
    }
}

/// Why an image could not be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error(transparent)]
    Recipe(#[from] RecipeError),
    #[error("image `{name}` is its own base")]
    Cycle { name: String },
    #[error(transparent)]
    Cache(#[from] CacheError),
    #[error("build layer {layer} of image `{image}`")]
    Layer {
        image: String,
        /// Counts from 1.
        layer: usize,
        #[source]
        err: LayerError,
    },
}

/// Why a layer could not be built.
#[derive(Debug, thiserror::Error)]
pub enum LayerError {
    #[error(transparent)]
    Package(#[from] PackageError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error(transparent)]
    Cache(#[from] CacheError),
    #[error("read {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("write the layer's files to {}", path.display())]
    Write {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("it has Debian packages, but neither the recipe nor its base has an [archive]")]
    NoArchive,
    #[error("{0}")]
    Tree(String),
}

/// Builds images from recipes.
#[derive(Debug)]
pub struct Builder {
    config: Config,
}

/// Everything that determines a layer's bytes. Its canonical JSON is hashed.
#[derive(Serialize)]
struct Inputs<'a> {
    format: u32,
    recipe: &'a LayerRecipe,
    tool: &'a str,
    packages: &'a Versions,
    /// Path in the image to hash of the content.
    files: BTreeMap<&'a str, String>,
}

impl Builder {
    pub fn new(config: Config) -> Self {
        Self { config }
    }

    /// Returns the path to which [`Self::build`] writes the artifact's JSON.
    pub fn artifact_path(&self, name: &str) -> Result<PathBuf, BuildError> {
        Ok(Cache::open(&self.config.cache_dir)?.artifact_path(name))
    }

    /// Builds an image, its bases first, and stores layers, manifest and artifact in the cache. Layers whose inputs
    /// did not change are not built again. Blocks; several processes may build at once.
    pub fn build(&self, name: &str, progress: &dyn Progress) -> Result<Artifact, BuildError> {
        let cache = Cache::open(&self.config.cache_dir)?;
        let chain = self.chain(name)?;
        let mut layers = Vec::new();
        let (mut entrypoint, mut archive) = (None, None);
        for (image, recipe) in &chain {
            archive = recipe.archive.as_ref().or(archive);
            progress.event(Event::Image { name: image, layers: recipe.layers.len() });
            for (index, layer) in recipe.layers.iter().enumerate() {
                let context =
                    LayerContext { image, layer: index + 1, archive: layer.archive.as_ref().or(archive), progress };
                let built = self.layers(&cache, layer, &context);
                layers.extend(built.map_err(|err| BuildError::Layer {
                    image: image.clone(),
                    layer: index + 1,
                    err,
                })?);
            }
            entrypoint = recipe.entrypoint.as_ref().or(entrypoint);
        }

        let own_recipe = chain.last().map(|(_, recipe)| recipe);
        let layers = layers.into_iter().filter_map(|(groups, layer)| choose(own_recipe?, &groups, layer));
        let manifest = manifest(layers.collect(), entrypoint);
        let id = manifest.id();
        let bytes = manifest.canonical_json();
        let uri = format!("{}?name={name}", cache.install_manifest(&id, &bytes)?);
        let artifact = Artifact {
            kind: "flynn".into(),
            uri,
            meta: meta([("flynn.component", name), ("flynn.system-image", "true"), ("manifest.id", &id)]),
            manifest: Some(manifest),
            hashes: meta([("sha512_256", &id)]),
            size: i64::try_from(bytes.len()).unwrap_or(i64::MAX),
            layer_url_template: cache.layer_url_template(),
            ..Artifact::default()
        };
        cache.install_artifact(name, &artifact)?;
        Ok(artifact)
    }

    /// Puts a built image into `dir`: `<layer id>.squashfs` and `.json` per layer, `<manifest id>.manifest.json` and
    /// `<name>.json`, the artifact, whose addresses are `dir`'s. Returns the artifact's path.
    pub fn export(&self, name: &str, artifact: &Artifact, dir: &Path) -> Result<PathBuf, BuildError> {
        Ok(Cache::open(&self.config.cache_dir)?.export(name, artifact, dir)?)
    }

    /// The recipes of an image and its bases, lowest first.
    fn chain(&self, name: &str) -> Result<Vec<(String, Recipe)>, BuildError> {
        let mut chain = Vec::new();
        let mut next = Some(name.to_owned());
        while let Some(image) = next {
            if chain.len() == MAX_DEPTH {
                return Err(BuildError::Cycle { name: name.to_owned() });
            }
            let recipe = Recipe::load(&self.config.recipes_dir, &image)?;
            next = recipe.base.clone();
            chain.push((image, recipe));
        }
        chain.reverse();
        Ok(chain)
    }

    fn layers(&self, cache: &Cache, recipe: &LayerRecipe, context: &LayerContext<'_>) -> Result<Layers, LayerError> {
        let tool = squashfs::tool_description(self.config.compression)?;
        match &recipe.bootstrap {
            Some(bootstrap) => self.bootstrap_layers(cache, recipe, bootstrap, &tool, context),
            None => Ok(vec![(recipe.group.iter().cloned().collect(), self.layer(cache, recipe, &tool, context)?)]),
        }
    }

    fn layer(
        &self,
        cache: &Cache,
        recipe: &LayerRecipe,
        tool: &str,
        context: &LayerContext<'_>,
    ) -> Result<ImageLayer, LayerError> {
        if let Some(packages) = &recipe.registry {
            let debian = self.packages(cache, packages.debian.iter(), context)?;
            let recipes_dir = &self.config.recipes_dir;
            let mut files = BTreeMap::new();
            for (path, source) in &packages.npm_projects {
                let [manifest, lock] =
                    registry::NPM_PROJECT_FILES.map(|name| read(recipes_dir.join(source).join(name)));
                files.insert(path.as_str(), hash(&[manifest?, lock?].concat()));
            }

            // A published version's content never changes.
            let inputs = Inputs { format: FORMAT, recipe, tool, packages: &versions(&debian), files };
            return cached_or_built(cache, &inputs.hash(), context, |out| {
                context.step("fetching packages");
                let debian: Vec<_> = debian.into_values().collect();
                Ok(registry::build(packages, &debian, recipes_dir, &cache.work_dir(), out, self.config.compression)?)
            });
        }
        self.assemble_layer(cache, recipe, tool, context)
    }

    /// Builds a layer from individual files.
    fn assemble_layer(
        &self,
        cache: &Cache,
        recipe: &LayerRecipe,
        tool: &str,
        context: &LayerContext<'_>,
    ) -> Result<ImageLayer, LayerError> {
        context.step("collecting files");
        let packages = self.packages(cache, recipe.files.iter().filter_map(|file| file.package.as_ref()), context)?;
        let mut contents = BTreeMap::new();
        let mut copied = Vec::new();
        let mut programs = Vec::new();
        for file in &recipe.files {
            if let Some(name) = &file.program {
                programs.push((file.path.as_str(), self.program_path(name)?));
            } else {
                contents.insert(file.path.as_str(), self.content(file, &packages)?);
            }
        }
        let mut libraries = BTreeMap::new();
        let mut files = BTreeMap::new();
        for (path, program) in &programs {
            files.insert(*path, cache.program_hash(program)?);
            libraries.extend(program::libraries(program)?);
        }
        for (path, library) in libraries {
            copied.push((path, 0o755, read(library)?));
        }
        for folder in &recipe.folders {
            // Sources are relative to the parent of the recipe directory. Validation rejects `..` in them.
            let source = self.config.recipes_dir.join("..").join(&folder.source);
            copied.extend(copied_files(&source, &folder.path)?);
        }
        let hashes = copied.iter().map(|(path, mode, content)| (path.as_str(), format!("{mode:o} {}", hash(content))));
        files.extend(contents.iter().map(|(path, content)| (*path, hash(content))).chain(hashes));
        let key = Inputs { format: FORMAT, recipe, tool, packages: &versions(&packages), files }.hash();
        cached_or_built(cache, &key, context, |out| {
            for (path, program) in programs {
                let relocated = out.with_extension("program");
                program::relocate(&program, &relocated)?;
                contents.insert(path, read(relocated)?);
            }
            let mut tree = tree(recipe, contents, &cache.work_dir())?;
            for (path, mode, content) in copied {
                tree.add(&path, Node::File { mode, content }).map_err(LayerError::Tree)?;
            }
            context.step("packing");
            let packed = Packer::start(out, self.config.compression)?.pack(|stdin| tree.write_tar(stdin))?;
            packed.map_err(|err| LayerError::Write { path: out.to_owned(), err })
        })
    }

    /// Reads the content of a file other than a program from its origin.
    fn content(&self, file: &FileRecipe, packages: &BTreeMap<String, Package>) -> Result<Vec<u8>, LayerError> {
        if let Some(text) = &file.content {
            return Ok(text.strip_prefix('\n').unwrap_or(text).as_bytes().to_vec());
        }
        if let Some(source) = &file.source {
            return read(self.config.recipes_dir.join(source));
        }
        let (Some(package), Some(from)) = (file.package.as_ref().and_then(|name| packages.get(name)), &file.from)
        else {
            return Err(LayerError::Tree(format!("{} has no origin", file.path))); // refused by the parser
        };
        Ok(package.file(from)?)
    }

    fn program_path(&self, name: &str) -> Result<PathBuf, LayerError> {
        let missing =
            || LayerError::Tree(format!("cannot find the program {name}: no programs directory is configured"));
        Ok(self.config.programs_dir.as_ref().ok_or_else(missing)?.join(name))
    }

    fn sources(&self, context: &LayerContext<'_>) -> Result<Sources, LayerError> {
        let archive = context.archive.ok_or(LayerError::NoArchive)?;
        let key = read(self.config.recipes_dir.join(&archive.signing_key))?;
        Ok(Sources::new(archive, &String::from_utf8_lossy(&key)))
    }

    /// Returns unpacked packages of the layer's archive, by name.
    fn packages<'a>(
        &self,
        cache: &Cache,
        names: impl Iterator<Item = &'a String>,
        context: &LayerContext<'_>,
    ) -> Result<BTreeMap<String, Package>, LayerError> {
        let names: BTreeSet<_> = names.collect();
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let sources = self.sources(context)?;
        let dir = cache.packages_dir(&hash(sources.text.as_bytes()));
        let mut packages = Packages::open(sources, dir, self.config.refresh)?;
        names.into_iter().map(|name| Ok((name.clone(), packages.get(name)?))).collect()
    }

    /// Builds the layers of a Debian root file system.
    fn bootstrap_layers(
        &self,
        cache: &Cache,
        recipe: &LayerRecipe,
        bootstrap: &Bootstrap,
        tool: &str,
        context: &LayerContext<'_>,
    ) -> Result<Layers, LayerError> {
        let sources = self.sources(context)?;
        let debian = Debian::new(bootstrap, &sources, cache.work_dir());
        let resolve_key = hash(&canonical_json(&(FORMAT, recipe, &sources.text)));
        let cached = if self.config.refresh { None } else { cache.resolved(&resolve_key) };
        let versions = match cached {
            Some(versions) => versions,
            None => {
                context.step("asking the archive for package versions");
                let versions = debian.resolve()?;
                cache.save_resolved(&resolve_key, &versions)?;
                versions
            }
        };
        let install = |versions: &Versions| {
            let inputs = Inputs { format: FORMAT, recipe, tool, packages: versions, files: BTreeMap::new() };
            self.divided_layers(cache, &inputs.hash(), bootstrap, context, |tar| {
                context.step(&format!("installing {} packages", versions.len()));
                Ok(debian.install(versions, tar)?)
            })
        };
        match install(&versions) {
            // The archive has moved on since the versions were resolved, and no longer has them.
            Err(LayerError::Bootstrap(BootstrapError::Changed)) => {
                context.step("the archive has newer packages, starting again");
                let versions = debian.resolve()?;
                cache.save_resolved(&resolve_key, &versions)?;
                install(&versions)
            }
            result => result,
        }
    }

    /// Returns the cached layers for `key`, or has `install` write a tar, and divides that.
    fn divided_layers(
        &self,
        cache: &Cache,
        key: &str,
        bootstrap: &Bootstrap,
        context: &LayerContext<'_>,
        install: impl FnOnce(&Path) -> Result<(), LayerError>,
    ) -> Result<Layers, LayerError> {
        let division_key = format!("{key}-division");
        let layer_key = |groups: &Groups| groups.iter().fold(key.to_owned(), |key, group| format!("{key}-{group}"));
        let _lock = cache.lock(&division_key)?;

        let cached = |all: Vec<Groups>| {
            all.into_iter().map(|groups| cache.layer(&layer_key(&groups)).map(|layer| (groups, layer))).collect()
        };
        let undivided = bootstrap.groups.is_empty().then(|| vec![Groups::new()]);
        if let Some(layers) = undivided.or_else(|| cache.resolved(&division_key)).and_then::<Layers, _>(cached) {
            let LayerContext { image, layer, progress, .. } = *context;
            layers.iter().for_each(|(_, found)| progress.event(Event::Cached { image, layer, id: &found.id }));
            return Ok(layers);
        }

        let dir = temporary_dir(cache)?;
        let tar = dir.path().join("tree.tar");
        install(&tar)?;
        let division = Division::of(&tar, bootstrap).map_err(|err| LayerError::Read { path: tar, err })?;

        let mut layers = Layers::new();
        for groups in division.layers() {
            let layer = cached_or_built(cache, &layer_key(&groups), context, |out| {
                let packer = Packer::start(out, self.config.compression)?;
                let packed = packer.pack(|stdin| division.write_tar(&groups, stdin))?;
                packed.map_err(|err| LayerError::Write { path: out.to_owned(), err })
            })?;
            layers.push((groups, layer));
        }
        cache.save_resolved(&division_key, &division.layers())?;
        Ok(layers)
    }
}

/// Returns the layer as the image has it, or `None` if the image needs none of its groups.
fn choose(image: &Recipe, groups: &Groups, mut layer: ImageLayer) -> Option<ImageLayer> {
    if groups.is_empty() || !groups.is_disjoint(&image.groups) {
        return Some(layer);
    }

    let needing = image.parts.iter().filter(|(_, needed)| !groups.is_disjoint(needed));
    let needing: Parts = needing.map(|(part, _)| part.clone()).collect();
    layer.meta.insert(PARTS.to_owned(), parts::to_list(&needing));
    (!needing.is_empty()).then_some(layer)
}

impl Inputs<'_> {
    fn hash(&self) -> String {
        hash(&canonical_json(self))
    }
}

/// The layer being built.
struct LayerContext<'a> {
    image: &'a str,
    layer: usize,
    archive: Option<&'a Archive>,
    progress: &'a dyn Progress,
}

impl LayerContext<'_> {
    fn step(&self, operation: &str) {
        self.progress.event(Event::Step { image: self.image, layer: self.layer, operation });
    }
}

fn read(path: PathBuf) -> Result<Vec<u8>, LayerError> {
    std::fs::read(&path).map_err(|err| LayerError::Read { path, err })
}

fn versions(packages: &BTreeMap<String, Package>) -> Versions {
    packages.iter().map(|(name, package)| (name.clone(), package.version.clone())).collect()
}

/// Returns the cached layer for `key`, or has `build` write it to a temporary path and caches it.
fn cached_or_built(
    cache: &Cache,
    key: &str,
    context: &LayerContext<'_>,
    build: impl FnOnce(&Path) -> Result<(), LayerError>,
) -> Result<ImageLayer, LayerError> {
    let LayerContext { image, layer, progress, .. } = *context;
    let _lock = cache.lock(key)?;
    if let Some(found) = cache.layer(key) {
        progress.event(Event::Cached { image, layer, id: &found.id });
        return Ok(found);
    }
    let dir = temporary_dir(cache)?;
    let out = dir.path().join("layer.squashfs");
    build(&out)?;
    let built = cache.install_layer(key, &out)?;
    let size_bytes = u64::try_from(built.length).unwrap_or(0);
    progress.event(Event::Built { image, layer, id: &built.id, size_bytes });
    Ok(built)
}

fn temporary_dir(cache: &Cache) -> Result<tempfile::TempDir, LayerError> {
    let work_dir = cache.work_dir();
    let dir = tempfile::Builder::new().prefix("layer-").tempdir_in(&work_dir);
    dir.map_err(|err| LayerError::Write { path: work_dir, err })
}

fn tree(recipe: &LayerRecipe, mut contents: BTreeMap<&str, Vec<u8>>, work_dir: &Path) -> Result<Tree, LayerError> {
    let mut tree = Tree::default();
    for dir in &recipe.dirs {
        let mode = dir.mode.map_or(0o755, |m| m.0);
        tree.add(&dir.path, Node::Dir { mode }).map_err(LayerError::Tree)?;
    }
    for (path, target) in &recipe.links {
        tree.add(path, Node::Link { target: target.clone() }).map_err(LayerError::Tree)?;
    }
    if let Some(busybox) = &recipe.applets {
        for applet in applets(contents.get(busybox.as_str()).map_or(&[], Vec::as_slice), work_dir)? {
            if applet != *busybox && !tree.contains(&applet) {
                tree.add(&applet, Node::Link { target: busybox.clone() }).map_err(LayerError::Tree)?;
            }
        }
    }
    for file in &recipe.files {
        let content = contents.remove(file.path.as_str()).unwrap_or_default();
        let mode = file.mode.map_or(0o644, |m| m.0);
        tree.add(&file.path, Node::File { mode, content }).map_err(LayerError::Tree)?;
    }
    Ok(tree)
}

/// All files below a directory: their paths in the image, modes and contents. Editors' files and links are left out.
fn copied_files(folder: &Path, path: &str) -> Result<Vec<(String, u32, Vec<u8>)>, LayerError> {
    use std::os::unix::fs::PermissionsExt;
    let read = |path: &Path| {
        let path = path.to_owned();
        move |err| LayerError::Read { path, err }
    };
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(read(folder))? {
        let entry = entry.map_err(read(folder))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let from = entry.path();
        let to = format!("{path}/{name}");
        let metadata = entry.metadata().map_err(read(&from))?;
        if metadata.is_dir() {
            files.extend(copied_files(&from, &to)?);
        } else if metadata.is_file() && !name.ends_with('~') {
            let mode = if metadata.permissions().mode() & 0o100 == 0 { 0o644 } else { 0o755 };
            files.push((to, mode, std::fs::read(&from).map_err(read(&from))?));
        }
    }
    Ok(files)
}

/// Asks a busybox binary for the absolute paths of its applets.
fn applets(busybox: &[u8], work_dir: &Path) -> Result<Vec<String>, LayerError> {
    use std::os::unix::fs::PermissionsExt;
    let write = |err| LayerError::Write { path: work_dir.to_owned(), err };
    let dir = tempfile::Builder::new().prefix("busybox-").tempdir_in(work_dir).map_err(write)?;
    let program = dir.path().join("busybox");
    std::fs::write(&program, busybox).map_err(write)?;
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).map_err(write)?;
    let list = Tool::new(&program.to_string_lossy(), "busybox-static").args(["--list-full"]).text()?;
    Ok(list.lines().filter(|line| !line.is_empty()).map(|line| format!("/{line}")).collect())
}

fn manifest(layers: Vec<ImageLayer>, entrypoint: Option<&EntrypointRecipe>) -> ImageManifest {
    let entrypoint = entrypoint.map(|recipe| ImageEntrypoint {
        env: recipe.env.clone(),
        working_dir: recipe.cwd.clone(),
        args: recipe.args.clone(),
        linux_capabilities: Vec::new(),
        uid: recipe.uid,
        gid: recipe.gid,
    });
    ImageManifest {
        entrypoints: entrypoint.map(|e| (DEFAULT_ENTRYPOINT.to_owned(), e)).into_iter().collect(),
        rootfs: vec![ImageRootfs { platform: Some(ImagePlatform::default()), layers }],
        ..ImageManifest::default()
    }
}

fn meta<const N: usize>(pairs: [(&str, &str); N]) -> BTreeMap<String, String> {
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

/// SHA-512/256 in lower-case hex.
fn hash(bytes: &[u8]) -> String {
    hex::encode(Sha512_256::digest(bytes))
}
