//! Builds the Dockerfiles of `test/cases` with our builder and with buildah, and compares the results.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::Context as _;
use flynn_harness::ClusterOptions;
use flynn_scenarios::{Platform, User};
use flynn_test_support::checkout;

use crate::fixture;
use crate::site::{Site, build_seconds};
use crate::table::{Series, Table};

/// Each folder, a file that its image serves, and a part of that file. Without a part, the build must fail.
const CASES: [(&str, &str, Option<&str>); 10] = [
    ("dockerfile-build-platform", "/srv/www/about", Some("buildplatform=linux/amd64 buildarch=amd64 colour=blue")),
    ("dockerfile-variables", INDEX, Some("default 1.2.3 v1.2 release-1.2.3")),
    ("unset-variables", INDEX, Some("default other")),
    ("heredoc-shebang", INDEX, None),
    ("heredoc-shebang/other-interpreter", INDEX, Some("line 3")),
    ("inherited-arg", INDEX, Some("in /srv")),
    ("inherited-shell", INDEX, Some("kept")),
    ("cache-over-files", INDEX, Some("cached")),
    ("windows-utf16/dockerfile", INDEX, Some("windows")),
    ("windows-utf16/dockerignore", INDEX, Some("windows")),
];
const CACHED_DOCKERFILE: &str = r#"FROM scratch
COPY busybox /bin/busybox
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN mkdir /www && seq 100000 >/www/dependencies
COPY index.html /
RUN cp /index.html /www
EXPOSE 8080
CMD ["httpd", "-f", "-p", "8080", "-h", "/www"]
"#;
const INDEX: &str = "/www/index.html";

/// Runs a command in the root `$1`, with the directory `$2` at `/mnt`. Its mounts end with it.
const IN_ROOT: &str = r#"root=$1 code=$2; shift 2
mount --bind "$root" "$root"; mount --bind "$code" "$root/mnt"
for dir in dev proc sys; do mount --rbind "/$dir" "$root/$dir"; done
exec chroot "$root" env SHOP_TOKEN=s3cret sh -ec "$@""#;
/// With a layer for each step, as ours has. The default limits are higher than some machines allow.
const BUILD: &str = "buildah build --isolation chroot --format docker --layers --tag built \
                     --ulimit nofile=1024:1024 --ulimit nproc=4096:4096 \
                     --build-arg SHOP_COLOUR=blue --secret id=SHOP_TOKEN,env=SHOP_TOKEN";

pub(crate) fn measure(table: &mut Table) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let buildah = fixture::unpack(&fixture::image(&checkout::path("test/bench"), "buildah")?, dir.path())?;
    let platform = Platform::up(ClusterOptions::default())?;
    let user = User::at(&platform)?;
    // The first build also stores the builder's layer, so it is repeated.
    for (index, (case, file, expected)) in CASES.into_iter().take(1).chain(CASES).enumerate() {
        let name = format!("case{index}");
        let app = Site::new(&platform, &user, &name)?;
        let source = checkout::path("test/cases").join(case);
        app.run(&format!("cp -rT '{}' .; cp /bin/busybox .; git add -A; git commit -qm first", source.display()))?;
        app.run("flynn env set SHOP_TOKEN=s3cret SHOP_COLOUR=blue")?;
        let seconds = app.run("git push flynn main").ok().and_then(|output| build_seconds(&output));
        let page = platform.get(&name, &file[file.rfind('/').unwrap_or(0)..])?.text();
        let ours = verdict(seconds.map(|seconds| (seconds, page)), expected);
        let theirs = verdict(build_with_buildah(&buildah, &app.dir, file, "vfs", "--no-cache")?, expected);
        if index > 0 {
            table.note(case, &ours, &format!("buildah {theirs}"));
        }
    }
    platform.cluster.down()
}

/// Rebuilds an image after a change that leaves its first steps in the cache.
pub(crate) fn rebuild(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let buildah = fixture::unpack(&fixture::image(&checkout::path("test/bench"), "buildah")?, dir.path())?;
    let platform = Platform::up(ClusterOptions::default())?;
    let user = User::at(&platform)?;
    let app = Site::new(&platform, &user, "cached")?;
    std::fs::write(app.dir.join("Dockerfile"), CACHED_DOCKERFILE)?;
    app.run("cp /bin/busybox .; flynn meta set deploy.min_uptime=0")?;

    let [mut ours, mut theirs] = <[Series; 2]>::default();
    for round in 0..=rounds {
        let pushed = app.push(&round.to_string())?;
        let (seconds, _) =
            build_with_buildah(&buildah, &app.dir, INDEX, "overlay", "")?.context("buildah has failed")?;
        // The first round fills the caches.
        if round > 0 {
            ours.push(pushed.build);
            theirs.push(seconds);
        }
    }
    table.compare("repeated build of a Dockerfile, s", &ours, "buildah", &theirs, 1.0);
    platform.cluster.down()
}

/// Returns the seconds of a successful build, and a file of its image.
fn build_with_buildah(
    root: &Path,
    code: &Path,
    file: &str,
    driver: &str,
    options: &str,
) -> anyhow::Result<Option<(f64, String)>> {
    let run = |line: &str| {
        Command::new("unshare")
            .env("STORAGE_DRIVER", driver)
            .args(["--mount", "sh", "-ec", IN_ROOT, "sh"])
            .args([root, code])
            .arg(line)
            .output()
    };
    let started_at = Instant::now();
    let built = run(&format!("{BUILD} {options} /mnt"))?;
    let seconds = started_at.elapsed().as_secs_f64();
    if !built.status.success() {
        std::io::copy(&mut built.stderr.as_slice(), &mut std::io::stderr())?;
        return Ok(None);
    }
    let content = run(&format!("cat $(buildah mount $(buildah from built)){file}"))?.stdout;
    Ok(Some((seconds, String::from_utf8_lossy(&content).into_owned())))
}

fn verdict(built: Option<(f64, String)>, expected: Option<&str>) -> String {
    match (built, expected) {
        (None, None) => "right: fails".to_owned(),
        (None, Some(_)) => "fails".to_owned(),
        (Some((seconds, content)), Some(part)) if content.contains(part) => format!("right, {seconds:.1} s"),
        (Some((seconds, content)), _) => format!("wrong ({}), {seconds:.1} s", content.trim()),
    }
}
