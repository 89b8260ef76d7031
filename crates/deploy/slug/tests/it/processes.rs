//! Process type discovery, including files from Windows editors.

use std::process::Command;

use flynn_slug::BuildError;

use crate::{Fixture, types};

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[tokio::test]
async fn files_that_were_saved_on_windows_count() {
    let fixture = Fixture::new(&[("index.html", "top"), ("secret.txt", "x"), ("dist/index.html", "built")]);
    let source = fixture.path("source");
    for (file, content) in [
        ("Procfile", utf16("web: ./serve \"grüß\"\r\n")),
        (".slugignore", utf16("secret.txt\r\n")),
        ("Staticfile", "\u{feff}root: dist\r\n".into()),
        (".buildpacks", "\u{feff}static\r\n".into()),
    ] {
        std::fs::write(source.join(file), content).unwrap();
    }
    let built = fixture.build().await.unwrap();
    assert_eq!(types(&built), [("web", "./serve \"grüß\"")]);
    let app = fixture.slug(&built).join("app");
    assert!(!app.join("secret.txt").exists());
    assert_eq!(std::fs::read_to_string(app.join("Procfile")).unwrap(), "web: ./serve \"grüß\"\n");
    assert!(std::fs::read_to_string(app.join(".release")).unwrap().contains("/runner/static dist"));

    std::fs::write(source.join("Procfile"), b"\x7fELF\x02\x01\x01\0\0\0").unwrap();
    let err = fixture.build().await.unwrap_err();
    assert_eq!(flynn_types::error::with_causes(&err), "cannot read Procfile: not a text file: save it as UTF-8");
}

#[tokio::test]
async fn a_procfile_without_any_process_type_fails_the_build() {
    let fixture = Fixture::new(&[("index.html", "top"), ("Procfile", "# the site\nweb /runner/static .\n")]);
    let err = fixture.build().await.unwrap_err();
    assert!(matches!(&err, BuildError::Procfile(line) if line.starts_with("line 2 ")), "{err}");
    // With an empty Procfile, the buildpack's defaults apply.
    fixture.write("source", &[("Procfile", "# web: later\n")]);
    assert_eq!(types(&fixture.build().await.unwrap()), [("web", "/runner/static .")]);
}

#[test]
fn a_go_binary_is_named_after_its_module() {
    let fixture = Fixture::new(&[("bin/report", "#!/bin/sh\n"), ("bin/shop", "#!/bin/sh\n")]);
    drop(fixture.dirs());
    let release = fixture.path("buildpacks/go/bin/release");
    for (module, web) in [
        ("module example.com/shop\n", "bin/shop"),
        ("module example.com/shop/v2 // second\r\n", "bin/shop"),
        ("module \"shop\"\r\n", "bin/shop"),
        ("module example.com/report/v10\n", "bin/report"),
    ] {
        fixture.write("source", &[("go.mod", module)]);
        let output = Command::new(&release).arg(fixture.path("source")).output().unwrap();
        let expected = format!("default_process_types:\n  web: '{web}'\n");
        assert_eq!(String::from_utf8(output.stdout).unwrap(), expected, "{module}");
    }
}

#[tokio::test]
async fn pushing_start_scripts_from_windows_works() {
    let payload = "#!/bin/sh\nprintf 'a\r\n'\n";
    let fixture = Fixture::new(&[("Procfile", "web: cd .; ./start --now\njob: sh job.sh\n"), ("bin/unix", payload)]);
    let source = fixture.path("source");
    std::fs::write(source.join("start"), "\u{feff}#!/bin/sh\r\nsh job.sh\r\n").unwrap();
    std::fs::write(source.join("job.sh"), utf16("echo grüß\r\n")).unwrap();
    let app = fixture.slug(&fixture.build().await.unwrap()).join("app");
    let output = Command::new(app.join("start")).current_dir(&app).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "grüß\n");
    assert_eq!(std::fs::read_to_string(app.join("bin/unix")).unwrap(), payload);
}

#[tokio::test]
async fn a_linked_slugignore_is_applied_or_fails_the_build() {
    let fixture = Fixture::new(&[("index.html", "top"), ("secret.txt", "x")]);
    std::os::unix::fs::symlink("ignore", fixture.path("source/.slugignore")).unwrap();
    assert!(matches!(fixture.build().await, Err(BuildError::Slugignore)));
    std::fs::write(fixture.path("source/ignore"), utf16("secret.txt\r\n")).unwrap();
    assert!(!fixture.slug(&fixture.build().await.unwrap()).join("app/secret.txt").exists());
}

#[tokio::test]
async fn naming_a_folder_in_a_staticfile_works_with_any_characters() {
    let fixture = Fixture::new(&[("dist/index.html", ""), ("it's $5: #1/index.html", "")]);
    for (line, root) in [
        ("root: \"dist\" # built", "dist"),
        ("root : dist  # built", "dist"),
        ("root: 'it''s $5: #1'", r"it\'s\ \$5:\ #1"),
    ] {
        fixture.write("source", &[("Staticfile", line)]);
        assert_eq!(types(&fixture.build().await.unwrap()), [("web", &*format!("/runner/static {root}"))]);
    }
}

#[tokio::test]
async fn any_variable_of_the_app_may_be_set_during_a_build() {
    let mut fixture = Fixture::new(&[("Procfile", "job: work\n")]);
    let compile = format!(
        "#!/usr/bin/env bash\n. {}\nexport_variables\nhas Procfile\nprintenv app env name value >\"$1/seen\"",
        fixture.path("buildpacks/library").display()
    );
    fixture.write("pack", &[("bin/detect", "#!/bin/sh\n"), ("bin/compile", &compile)]);
    fixture.order.buildpack_url = format!("file://{}", fixture.archive("pack").display());
    let names = ["UID", "EUID", "PPID", "SHELLOPTS", "OPTIND", "app", "cache", "env", "name", "value", "bp_app"];
    fixture.order.env = names.map(|name| (name.to_owned(), format!("my {name}"))).into();
    let seen = std::fs::read_to_string(fixture.slug(&fixture.build().await.unwrap()).join("app/seen")).unwrap();
    assert_eq!(seen, "my app\nmy env\nmy name\nmy value\n");
}

#[test]
fn compilers_are_fitted_into_a_small_build() {
    let fixture = Fixture::new(&[]);
    drop(fixture.dirs());
    let script = r#". "$0"; limit_compilers 1536; echo "$GOFLAGS $GOMEMLIMIT $CARGO_BUILD_JOBS $NODE_OPTIONS""#;
    let mut bash = Command::new("bash");
    bash.args(["-c", script]).arg(fixture.path("buildpacks/library")).arg(fixture.path("source")).env_clear();
    let output =
        bash.envs([("MEMORY_AVAILABLE", "1024"), ("GOFLAGS", "-v"), ("CARGO_BUILD_JOBS", "3")]).output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    assert!(output.starts_with(" !     This build has 1024 MB of memory"), "{output}");
    assert!(output.ends_with("\n-p=1 -v 768MiB 3 --max-old-space-size=768 \n"), "{output}");
}
