//! The images that a cluster is bootstrapped from.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context as _, ensure};
use flynn_image::{Config, Silent};
use flynn_types::host::Mountspec;
use flynn_types::image::Artifact;

/// Bootstrap knows each by its name without `-small`.
const RECIPES: [&str; 5] = ["flynn-system", "postgres", "gitreceive", "slugbuilder-24-small", "slugrunner-24-small"];

/// Sharing a layer costs a process at each boot, which is more than the pull of a small layer costs.
const MIN_SHARED_BYTES: i64 = 4 << 20;

/// Returns the layers of the artifacts in `dir` that hosts share. Hosts still pull the small layers, and installed servers pull all.
pub(crate) fn shared_layers(dir: &Path) -> anyhow::Result<Vec<Mountspec>> {
    // Benchmarks, which are optimised, measure the pulls and the memory of real hosts.
    if !cfg!(debug_assertions) {
        return Ok(Vec::new());
    }

    let mut layers = BTreeMap::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "json") {
            let artifact: Artifact = serde_json::from_slice(&std::fs::read(&path)?)?;
            layers.extend(artifact.mountspecs().into_iter().map(|layer| (layer.id.clone(), layer)));
        }
    }
    Ok(layers.into_values().filter(|layer| layer.size >= MIN_SHARED_BYTES).collect())
}

/// Returns the directory of the artifacts, with our programs as they are now. They build no languages.
pub(crate) fn small() -> anyhow::Result<&'static Path> {
    static DIR: OnceLock<PathBuf> = OnceLock::new();
    if let Some(dir) = DIR.get() {
        return Ok(dir);
    }
    let dir = build_once_per_run("scenarios", &["slugbuilder-small", "slugrunner-small"])?;
    Ok(DIR.get_or_init(|| dir))
}

/// Each test is a process of its own. Even finding the images in the cache takes seconds, because their key is the digest of
/// the program, so only the first test of a run looks for them.
fn build_once_per_run(subdir: &str, further: &[&str]) -> anyhow::Result<PathBuf> {
    let Ok(run) = std::env::var("NEXTEST_RUN_ID") else { return build(subdir, further) };
    let cache = crate::image::config().cache_dir;
    std::fs::create_dir_all(&cache)?;
    let lock = std::fs::File::create(cache.join(format!("scenario-images-{subdir}.lock")))?;
    lock.lock()?;

    let record = cache.join(format!("scenario-images-{subdir}"));
    if let Some(dir) = std::fs::read_to_string(&record).unwrap_or_default().strip_prefix(&run) {
        return Ok(dir.into());
    }

    let dir = build(subdir, further)?;
    std::fs::write(&record, format!("{run}{}", dir.display()))?;
    Ok(dir)
}

/// Like [`small`], but the stack of new apps has all languages. Takes minutes the first time.
pub(crate) fn with_languages() -> anyhow::Result<PathBuf> {
    build("languages", &["slugbuilder", "slugrunner"])
}

/// Like [`small`], with the images of the database engines. Without them, apps get databases in the platform's own server.
pub(crate) fn with_engines(engines: &[&str]) -> anyhow::Result<PathBuf> {
    build_once_per_run(&engines.join("+"), &[&["slugbuilder-small", "slugrunner-small"], engines].concat())
}

fn build(subdir: &str, further: &[&str]) -> anyhow::Result<PathBuf> {
    let program = flynn_harness::system_program()?;
    let programs = tempfile::tempdir().context("create a folder for programs")?;
    let mut strip = Command::new("strip");
    strip.arg("-o").arg(programs.path().join("flynn-system")).arg(&program);
    let stripped = strip.status().context("run strip")?;
    ensure!(stripped.success(), "strip {} failed", program.display());
    let config = Config { programs_dir: Some(programs.path().to_owned()), ..crate::image::config() };
    let builder = flynn_image::Builder::new(config);
    let mut dir = PathBuf::new();
    for name in RECIPES.iter().chain(further) {
        // Not the cache's file of that name, which the build of a release may replace at any time.
        let artifact = builder.build(name, &Silent).with_context(|| format!("build image {name}"))?;
        dir = builder.artifact_path(name)?.parent().context("a file has a folder")?.join(subdir);
        std::fs::create_dir_all(&dir).context("create a folder for artifacts")?;
        let alias = name.trim_end_matches("-small");
        let new = dir.join(format!("{alias}.{}", std::process::id()));
        std::fs::write(&new, serde_json::to_vec(&artifact)?).with_context(|| format!("write {}", new.display()))?;
        std::fs::rename(&new, dir.join(format!("{alias}.json"))).context("name an artifact")?;
    }
    Ok(dir)
}
