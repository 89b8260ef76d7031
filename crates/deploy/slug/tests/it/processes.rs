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
        let expected = format!("default_process_types:\n  web: {web}\n");
        assert_eq!(String::from_utf8(output.stdout).unwrap(), expected, "{module}");
    }
}
