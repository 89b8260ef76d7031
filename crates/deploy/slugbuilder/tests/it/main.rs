//! Builds for real, on this machine: the folders are the test's own, all else is as in a build job. As root.

mod processes;
mod receiver;

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use flynn_slugbuilder::{BuildError, Folders, build};
use flynn_types::build::{BuildOrder, BuildResult};
use receiver::Receiver;

struct Workshop {
    dir: tempfile::TempDir,
    order: BuildOrder,
}

impl Workshop {
    /// With these files as the code, executable where they are scripts.
    fn new(files: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // The build's user passes through.
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        for folder in ["source", "store", "etc"] {
            std::fs::create_dir(dir.path().join(folder)).unwrap();
        }
        std::fs::write(dir.path().join("etc/passwd"), "root:x:0:0:root:/root:/bin/bash\n").unwrap();
        std::fs::write(dir.path().join("etc/group"), "root:x:0:\n").unwrap();
        let workshop = Self { dir, order: BuildOrder { stack: "heroku-24".into(), ..BuildOrder::default() } };
        workshop.write("source", files);
        workshop
    }

    fn write(&self, folder: &str, files: &[(&str, &str)]) {
        for (name, content) in files {
            let path = self.path(folder).join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, content).unwrap();
            let mode = if content.starts_with("#!") { 0o755 } else { 0o644 };
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Fresh folders of a job.
    fn folders(&self) -> Folders {
        let _ = std::fs::remove_dir_all(self.path("job"));
        std::fs::create_dir_all(self.path("job/tmp")).unwrap();
        let buildpacks = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../buildpacks");
        // In the checkout, which may be a private folder, the build's user cannot read.
        let copied = Command::new("cp").arg("-rT").arg(buildpacks).arg(self.path("buildpacks")).status().unwrap();
        assert!(copied.success());
        Folders {
            app: self.path("job/app"),
            work: self.path("job/tmp"),
            buildpacks: self.path("buildpacks"),
            etc: self.path("etc"),
        }
    }

    /// One build; only the store stays from the last.
    async fn build(&self) -> Result<BuildResult, BuildError> {
        let receiver = Receiver::start(self.order.clone(), &self.path("source"), &self.path("store")).await;
        build(&receiver.url, &self.folders()).await?;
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

    /// A folder as an archive, in the way of forges: with the folder's name before all others.
    fn archive(&self, folder: &str) -> PathBuf {
        let archive = self.path(&format!("{folder}.tar.gz"));
        let tar = Command::new("tar").arg("-czf").arg(&archive).arg("-C").arg(self.dir.path()).arg(folder).status();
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
    let workshop = Workshop::new(&files);
    let result = workshop.build().await.unwrap();
    assert_eq!(types(&result), [("web", "/runner/static .")]);
    assert_eq!(result.entrypoint.uid, Some(5000));
    let slug = workshop.slug(&result);
    let app = std::fs::metadata(slug.join("app")).unwrap();
    assert_eq!((app.uid(), app.gid(), app.mtime()), (5000, 5000, 1_700_000_000));
    assert!(slug.join("app/.profile.d").is_dir() && slug.join("app/.release").is_file());
    assert!(!slug.join("app/secret.psd").exists() && !slug.join("app/a/b.psd").exists());
    let passwd = std::fs::read_to_string(slug.join("etc/passwd")).unwrap();
    assert_eq!(passwd, "root:x:0:0:root:/root:/bin/bash\nflynn:x:5000:5000::/app:/bin/bash\n");
    assert_eq!(workshop.build().await.unwrap().layers, result.layers, "two builds of the same code differ");
}

#[tokio::test]
async fn a_large_folder_that_stays_as_it_is_is_not_packed_again() {
    let mut workshop = Workshop::new(&[("index.html", "one"), ("films/title", "a")]);
    let film = std::fs::File::create(workshop.path("source/films/film")).unwrap();
    film.set_len(33 << 20).unwrap();
    let first = workshop.build().await.unwrap();
    workshop.order.layers.clone_from(&first.layers);
    let sent = |workshop: &Workshop| std::fs::read_dir(workshop.path("store")).unwrap().count();
    assert_eq!((first.layers.len(), sent(&workshop)), (2, 2));

    workshop.write("source", &[("index.html", "two")]);
    let second = workshop.build().await.unwrap();
    assert_eq!((&second.layers[0], sent(&workshop)), (&first.layers[0], 3));
    let slug = workshop.slug(&second);
    let read = |path: &str| std::fs::read_to_string(slug.join("app").join(path)).unwrap();
    assert_eq!((read("index.html"), read("films/title")), ("two".to_owned(), "a".to_owned()));
    assert_eq!(std::fs::metadata(slug.join("app/films/film")).unwrap().len(), 33 << 20);

    // Nor is anything sent that is there.
    workshop.order.layers.clone_from(&second.layers);
    assert_eq!((workshop.build().await.unwrap().layers, sent(&workshop)), (second.layers, 3));
    workshop.write("source", &[("films/title", "b")]);
    assert_ne!(workshop.build().await.unwrap().layers[0].id, first.layers[0].id);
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
async fn a_buildpack_from_a_repository_gets_what_it_is_promised() {
    let mut workshop = Workshop::new(&[("Procfile", "job: work\n")]);
    let pack = [("bin/detect", "#!/bin/sh\necho Test\n"), ("bin/compile", COMPILE)];
    workshop.write("pack", &pack);
    let repository = workshop.path("pack");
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
    // git refuses repositories of others, and the build's user is one.
    assert!(Command::new("chown").args(["-R", "5000:5000"]).arg(&repository).status().unwrap().success());
    workshop.order.env = BTreeMap::from([("GREETING".into(), "hello  ".into()), ("a/b".into(), "no file".into())]);
    workshop.order.source_version = "c0ffee".into();
    workshop.order.ssh_client_key = "key".into();
    workshop.order.buildpack_url = format!("file://{}#v1", repository.display());
    for builds in 1..=2 {
        let result = workshop.build().await.unwrap();
        assert_eq!(types(&result), [("job", "work")]);
        let kept = std::fs::read_to_string(workshop.slug(&result).join("app/builds")).unwrap();
        assert_eq!(kept, "x\n".repeat(builds), "the cache comes back");
    }
    std::fs::write(workshop.path("store/cache"), "no tar").unwrap();
    workshop.build().await.expect("a damaged cache fails no build");
}

#[tokio::test]
async fn a_folder_that_is_made_of_the_same_is_taken_from_the_last_build() {
    let mut workshop = Workshop::new(&[("named", "one\n"), ("Procfile", "job: work\n")]);
    let compile = format!(
        "#!/usr/bin/env bash
        . {}
        made_of=$(fingerprint words named)
        if ! restore made \"$made_of\"; then
            mkdir $app/made
            date +%N >$app/made/time
            preserve made \"$made_of\"
        fi",
        workshop.path("buildpacks/library").display()
    );
    workshop.write("pack", &[("bin/detect", "#!/bin/sh\n"), ("bin/compile", &compile)]);
    workshop.order.buildpack_url = format!("file://{}", workshop.archive("pack").display());
    let mut times = Vec::new();
    for step in 0..4 {
        match step {
            2 => workshop.write("source", &[("named", "two\n")]),
            3 => drop(workshop.order.env.insert("INDEX".into(), "elsewhere".into())),
            _ => {}
        }
        let built = workshop.build().await.unwrap();
        times.push(std::fs::read_to_string(workshop.slug(&built).join("app/made/time")).unwrap());
    }
    assert_eq!(times[0], times[1]);
    times.dedup();
    assert_eq!(times.len(), 3, "a file has changed, then a variable: {times:?}");
}

#[tokio::test]
async fn several_buildpacks_work_in_their_order_and_hand_over_variables() {
    let workshop = Workshop::new(&[]);
    let detect = ("bin/detect", "#!/bin/sh\n");
    let first = "#!/bin/sh\necho export TOOL=made >\"$(dirname \"$0\")/../export\"\n";
    let release = "#!/bin/sh\nprintf 'default_process_types:\\n  web: %s\\n' \"$TOOL\"\n";
    workshop.write("first", &[detect, ("bin/compile", first), ("bin/release", "#!/bin/sh\necho 'a: b'\n")]);
    workshop.write("second", &[detect, ("bin/compile", "#!/bin/sh\n"), ("bin/release", release)]);
    let lines = ["first", "second"].map(|name| format!("file://{}\n", workshop.archive(name).display()));
    workshop.write("source", &[(".buildpacks", &lines.concat())]);
    assert_eq!(types(&workshop.build().await.unwrap()), [("web", "made")]);
    workshop.write("source", &[(".buildpacks", &lines[0])]);
    assert_eq!(types(&workshop.build().await.unwrap()), []);
}

#[tokio::test]
async fn what_fails_says_so() {
    let mut workshop = Workshop::new(&[("main.cob", "")]);
    assert!(matches!(workshop.build().await, Err(BuildError::Unrecognised)));
    workshop.write("source", &[("bin/detect", "#!/bin/sh\n"), ("bin/compile", "#!/bin/sh\nexit 7\n")]);
    workshop.order.buildpack_url = format!("file://{}", workshop.archive("source").display());
    assert_eq!(workshop.build().await.unwrap_err().exit_status(), 7);
}

#[tokio::test]
async fn a_build_that_nobody_waits_for_ends() {
    let workshop = Workshop::new(&[("Procfile", "job: work\n")]);
    let receiver = Receiver::start(workshop.order.clone(), &workshop.path("source"), &workshop.path("store")).await;
    receiver.left.cancel();
    assert!(matches!(build(&receiver.url, &workshop.folders()).await, Err(BuildError::Abandoned)));
}
