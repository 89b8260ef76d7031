//! Real builds on this machine, as in a build job but in temporary directories. They need root.

mod languages;
mod processes;
mod receiver;

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::PathBuf;
use std::process::Command;

use flynn_slug::{BuildDirs, BuildError, build};
use flynn_types::build::{BuildOrder, BuildResult};
use receiver::Receiver;

struct Fixture {
    root: tempfile::TempDir,
    order: BuildOrder,
}

impl Fixture {
    /// Uses these files as the source and makes scripts executable.
    fn new(files: &[(&str, &str)]) -> Self {
        let root = tempfile::tempdir().unwrap();
        // The build user must be able to traverse it.
        std::fs::set_permissions(root.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        for dir in ["source", "store", "etc"] {
            std::fs::create_dir(root.path().join(dir)).unwrap();
        }
        std::fs::write(root.path().join("etc/passwd"), "root:x:0:0:root:/root:/bin/bash\n").unwrap();
        std::fs::write(root.path().join("etc/group"), "root:x:0:\n").unwrap();
        let fixture = Self { root, order: BuildOrder { stack: "heroku-24".into(), ..BuildOrder::default() } };
        fixture.write("source", files);
        fixture
    }

    fn write(&self, dir: &str, files: &[(&str, &str)]) {
        for (name, content) in files {
            let path = self.path(dir).join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, content).unwrap();
            let mode = if content.starts_with("#!") { 0o755 } else { 0o644 };
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// Fresh directories of a job.
    fn dirs(&self) -> BuildDirs {
        let _ = std::fs::remove_dir_all(self.path("job"));
        std::fs::create_dir_all(self.path("job/tmp")).unwrap();
        let buildpacks = flynn_test_support::checkout::path("buildpacks");
        // The build user may be unable to read the checkout.
        let copied = Command::new("cp").arg("-rT").arg(buildpacks).arg(self.path("buildpacks")).status().unwrap();
        assert!(copied.success());
        BuildDirs {
            app: self.path("job/app"),
            work: self.path("job/tmp"),
            buildpacks: self.path("buildpacks"),
            etc: self.path("etc"),
            workspace: self.path("job/workspace"),
        }
    }

    /// Runs a build. Only the store persists between builds.
    async fn build(&self) -> Result<BuildResult, BuildError> {
        let receiver = Receiver::start(self.order.clone(), &self.path("source"), &self.path("store")).await;
        build(&receiver.url, &self.dirs()).await?;
        Ok(receiver.result().expect("a build that succeeds hands over its result"))
    }

    /// The files in a slug, unpacked.
    fn slug(&self, built: &BuildResult) -> PathBuf {
        let to = self.path("slug");
        let _ = std::fs::remove_dir_all(&to);
        for layer in &built.layers {
            let mut unsquashfs = Command::new("unsquashfs");
            unsquashfs
                .args(["-f", "-q", "-n", "-d"])
                .arg(&to)
                .arg(self.path("store").join(layer.id.clone() + ".squashfs"));
            assert!(unsquashfs.output().unwrap().status.success());
        }
        to
    }

    /// Archives a directory as git hosts do, with its name as the prefix of all paths.
    fn archive(&self, dir: &str) -> PathBuf {
        let archive = self.path(&format!("{dir}.tar.gz"));
        let tar = Command::new("tar").arg("-czf").arg(&archive).arg("-C").arg(self.root.path()).arg(dir).status();
        assert!(tar.unwrap().success());
        archive
    }
}

fn types(result: &BuildResult) -> Vec<(&str, &str)> {
    result.process_types.iter().map(|(name, command)| (name.as_str(), command.as_str())).collect()
}

#[tokio::test]
async fn equal_code_gives_an_equal_slug() {
    let files = [("index.html", "<p>hello"), ("secret.psd", "x"), ("a/b.psd", "x"), (".slugignore", "*.psd\n")];
    let fixture = Fixture::new(&files);
    let result = fixture.build().await.unwrap();
    assert_eq!(types(&result), [("web", "/runner/static .")]);
    assert_eq!(result.entrypoint.uid, Some(5000));
    let slug = fixture.slug(&result);
    let app = std::fs::metadata(slug.join("app")).unwrap();
    assert_eq!((app.uid(), app.gid(), app.mtime()), (5000, 5000, 1_700_000_000));
    assert!(slug.join("app/.profile.d").is_dir() && slug.join("app/.release").is_file());
    assert!(!slug.join("app/secret.psd").exists() && !slug.join("app/a/b.psd").exists());
    let passwd = std::fs::read_to_string(slug.join("etc/passwd")).unwrap();
    assert_eq!(passwd, "root:x:0:0:root:/root:/bin/bash\nflynn:x:5000:5000::/app:/bin/bash\n");
    assert_eq!(fixture.build().await.unwrap().layers, result.layers, "two builds of the same code differ");
}

#[tokio::test]
async fn an_unchanged_large_directory_is_not_packed_again() {
    let mut fixture = Fixture::new(&[("index.html", "one"), ("films/title", "a")]);
    let film = std::fs::File::create(fixture.path("source/films/film")).unwrap();
    film.set_len(33 << 20).unwrap();
    let first = fixture.build().await.unwrap();
    fixture.order.layers.clone_from(&first.layers);
    let sent = |fixture: &Fixture| std::fs::read_dir(fixture.path("store")).unwrap().count();
    assert_eq!((first.layers.len(), sent(&fixture)), (2, 2));

    fixture.write("source", &[("index.html", "two")]);
    let second = fixture.build().await.unwrap();
    assert_eq!((&second.layers[0], sent(&fixture)), (&first.layers[0], 3));
    let slug = fixture.slug(&second);
    let read = |path: &str| std::fs::read_to_string(slug.join("app").join(path)).unwrap();
    assert_eq!((read("index.html"), read("films/title")), ("two".to_owned(), "a".to_owned()));
    assert_eq!(std::fs::metadata(slug.join("app/films/film")).unwrap().len(), 33 << 20);

    // Existing layers are not uploaded again either.
    fixture.order.layers.clone_from(&second.layers);
    assert_eq!((fixture.build().await.unwrap().layers, sent(&fixture)), (second.layers, 3));
    fixture.write("source", &[("films/title", "b")]);
    assert_ne!(fixture.build().await.unwrap().layers[0].id, first.layers[0].id);
}

#[tokio::test]
async fn a_folder_of_map_tiles_is_packed_without_comparing_each_tile_with_all_others() {
    let fixture = Fixture::new(&[("index.html", "map")]);
    for number in 0..2100 {
        fixture.write("source", &[(&format!("tiles/{number}"), &format!("{number:08}"))]);
    }
    let was_searched = |layer: &flynn_types::image::ImageLayer| {
        let file = fixture.path("store").join(format!("{}.squashfs", layer.id));
        let summary = Command::new("unsquashfs").arg("-stat").arg(file).output().unwrap();
        assert!(summary.status.success());
        String::from_utf8_lossy(&summary.stdout).contains("Duplicates are removed")
    };

    let small = fixture.build().await.unwrap();
    assert_eq!(small.layers.iter().map(was_searched).collect::<Vec<_>>(), [false]);
    assert_eq!(std::fs::read_to_string(fixture.slug(&small).join("app/tiles/2099")).unwrap(), "00002099");

    // The folder now gets a layer of its own.
    std::fs::File::create(fixture.path("source/tiles/world")).unwrap().set_len(33 << 20).unwrap();
    let large = fixture.build().await.unwrap();
    assert_eq!(large.layers.iter().map(was_searched).collect::<Vec<_>>(), [false, true]);
}

const COMPILE: &str = r#"#!/bin/bash
set -e
[ -f "$1/Procfile" ]
[ "$(cat "$3/GREETING")" = "hello  " ]
[ -z "$GREETING$BUILD_URL" ]
[ "$(id -u) $STACK $SOURCE_VERSION $REQUEST_ID" = "5000 heroku-24 c0ffee flynn-build" ]
! cat /proc/$PPID/environ 2>/dev/null
[ "$(cat "$HOME/.ssh/id_rsa")" = key ]
echo x >>"$2/builds"
cp "$2/builds" "$1"
echo "export TOOL=$(basename "$PWD")" >"$(dirname "$0")/../export"
"#;

#[tokio::test]
async fn a_git_buildpack_gets_its_environment_and_cache() {
    let mut fixture = Fixture::new(&[("Procfile", "job: work\n")]);
    let pack = [("bin/detect", "#!/bin/sh\necho Test\n"), ("bin/compile", COMPILE)];
    fixture.write("pack", &pack);
    let repository = fixture.path("pack");
    let git = |arguments: &[&str]| {
        let mut git = Command::new("git");
        git.args(["-c", "user.name=t", "-c", "user.email=t@t", "-C"]).arg(&repository).args(arguments);
        assert!(git.status().unwrap().success());
    };
    git(&["init", "-q", "-b", "main"]);
    git(&["add", "."]);
    git(&["commit", "-qm", "works"]);
    git(&["tag", "v1"]);
    git(&["rm", "-qr", "bin"]);
    git(&["commit", "-qm", "does not"]);
    // git refuses repositories that belong to another user.
    assert!(Command::new("chown").args(["-R", "5000:5000"]).arg(&repository).status().unwrap().success());
    fixture.order.env = BTreeMap::from([("GREETING".into(), "hello  ".into()), ("a/b".into(), "no file".into())]);
    fixture.order.source_version = "c0ffee".into();
    fixture.order.ssh_client_key = "key".into();
    fixture.order.buildpack_url = format!("file://{}#v1", repository.display());
    for builds in 1..=2 {
        let result = fixture.build().await.unwrap();
        assert_eq!(types(&result), [("job", "work")]);
        let cached = std::fs::read_to_string(fixture.slug(&result).join("app/builds")).unwrap();
        assert_eq!(cached, "x\n".repeat(builds), "the cache comes back");
    }
    std::fs::write(fixture.path("store/cache"), "no tar").unwrap();
    fixture.build().await.expect("a damaged cache fails no build");
}

#[tokio::test]
async fn a_directory_with_the_same_fingerprint_is_restored() {
    let mut fixture = Fixture::new(&[("named", "one\n"), ("Procfile", "job: work\n")]);
    let compile = format!(
        "#!/usr/bin/env bash
        . {}
        made_of=$(fingerprint words named)
        if ! restore made \"$made_of\"; then
            mkdir made
            date +%N >made/time
            preserve made \"$made_of\"
        fi",
        fixture.path("buildpacks/library").display()
    );
    fixture.write("pack", &[("bin/detect", "#!/bin/sh\n"), ("bin/compile", &compile)]);
    fixture.order.buildpack_url = format!("file://{}", fixture.archive("pack").display());
    let mut times = Vec::new();
    for step in 0..4 {
        match step {
            2 => fixture.write("source", &[("named", "two\n")]),
            3 => drop(fixture.order.env.insert("INDEX".into(), "elsewhere".into())),
            _ => {}
        }
        let built = fixture.build().await.unwrap();
        times.push(std::fs::read_to_string(fixture.slug(&built).join("app/made/time")).unwrap());
    }
    assert_eq!(times[0], times[1]);
    times.dedup();
    assert_eq!(times.len(), 3, "a file has changed, then a variable: {times:?}");
}

#[tokio::test]
async fn several_buildpacks_work_in_their_order_and_hand_over_variables() {
    let fixture = Fixture::new(&[]);
    let detect = ("bin/detect", "#!/bin/sh\n");
    let first = "#!/bin/sh\necho export TOOL=made >\"$(dirname \"$0\")/../export\"\n";
    let release = "#!/bin/sh\nprintf 'default_process_types:\\n  web: %s\\n' \"$TOOL\"\n";
    fixture.write("first", &[detect, ("bin/compile", first), ("bin/release", "#!/bin/sh\necho 'a: b'\n")]);
    fixture.write("second", &[detect, ("bin/compile", "#!/bin/sh\n"), ("bin/release", release)]);
    let lines = ["first", "second"].map(|name| format!("file://{}\n", fixture.archive(name).display()));
    fixture.write("source", &[(".buildpacks", &lines.concat())]);
    assert_eq!(types(&fixture.build().await.unwrap()), [("web", "made")]);
    fixture.write("source", &[(".buildpacks", &lines[0])]);
    assert_eq!(types(&fixture.build().await.unwrap()), []);
}

#[tokio::test]
async fn detect_and_compile_failures_are_reported() {
    let mut fixture = Fixture::new(&[("main.cob", "")]);
    assert!(matches!(fixture.build().await, Err(BuildError::NotDetected)));
    fixture.write("source", &[("bin/detect", "#!/bin/sh\n"), ("bin/compile", "#!/bin/sh\nexit 7\n")]);
    fixture.order.buildpack_url = format!("file://{}", fixture.archive("source").display());
    assert_eq!(fixture.build().await.unwrap_err().exit_status(), 7);
}

#[tokio::test]
async fn a_cancelled_build_stops() {
    let fixture = Fixture::new(&[("Procfile", "job: work\n")]);
    let receiver = Receiver::start(fixture.order.clone(), &fixture.path("source"), &fixture.path("store")).await;
    receiver.cancelled.cancel();
    assert!(matches!(build(&receiver.url, &fixture.dirs()).await, Err(BuildError::Cancelled)));
}

#[tokio::test]
async fn an_empty_list_of_buildpacks_allows_a_build_without_any() {
    let fixture = Fixture::new(&[(".buildpacks", ""), ("main.cob", "")]);
    let result = fixture.build().await.unwrap();
    assert!(fixture.slug(&result).join("app/main.cob").is_file());
}
