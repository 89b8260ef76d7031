//! Which languages are built, and which settings their buildpacks give an app. `test/cases/run` has the real compilers.

use std::process::Command;

use crate::Fixture;

const GO_MODULE: [(&str, &str); 4] = [
    ("go.mod", "module example.com/shop/v2\n"),
    ("main.go", "package main\n"),
    ("cmd/server/main.go", "package main\n"),
    ("node_modules/tool/main.go", "package main\n"),
];

fn is_needed(fixture: &Fixture, buildpack: &str) -> bool {
    let hook = fixture.dirs().buildpacks.join(buildpack).join("bin/needed");
    let output = Command::new(hook).arg(fixture.path("source")).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    output.status.success()
}

#[test]
fn starting_a_go_program_in_the_procfile_gets_go_built_too() {
    let fixture = Fixture::new(&GO_MODULE);
    for (procfile, expected) in [
        ("web: shop", true),
        ("web:bin/shop", true),
        ("web: npm start\nworker: ./bin/server --queue", true),
        ("web: npm run migrate && MODE=live exec server", true),
        ("web: npm run server", false),
        ("web: node bin/server.js", false),
        ("web: tools/bin/server", false),
        ("server: npm start\n# web: shop", false),
        ("web: tool", false),
    ] {
        fixture.write("source", &[("Procfile", procfile)]);
        assert_eq!(is_needed(&fixture, "go"), expected, "{procfile}");
    }

    fixture.write("source", &[("Procfile", "web: bin/server"), ("bin/server", "#!/bin/sh\n")]);
    assert!(!is_needed(&fixture, "go"), "the app brings that program");
}

#[test]
fn without_a_procfile_go_is_built_only_if_nothing_else_would_run() {
    let fixture = Fixture::new(&GO_MODULE);
    assert!(is_needed(&fixture, "go"));

    fixture.write("source", &[(".release", "default_process_types:\n  web: npm start\n")]);
    assert!(!is_needed(&fixture, "go"));
}

#[test]
fn starting_a_rust_program_in_the_procfile_gets_rust_built_too() {
    let fixture = Fixture::new(&[
        ("Cargo.toml", "[package]\nname = \"addon\"\n[[bin]]\nname = \"report\"\n"),
        ("src/bin/worker.rs", ""),
        ("api/Cargo.toml", "[package]\nname = \"shop\"\n"),
        ("api/src/main.rs", ""),
    ]);
    for (program, expected) in [("shop", true), ("report", true), ("worker", true), ("addon", false)] {
        fixture.write("source", &[("Procfile", &format!("web: {program}"))]);
        assert_eq!(is_needed(&fixture, "rust"), expected, "{program}");
    }
}

#[test]
fn serving_php_in_the_procfile_gets_php_built_too() {
    let fixture = Fixture::new(&[("index.php", "")]);
    for (procfile, expected) in [
        ("web: vendor/bin/heroku-php-apache2 p/", true),
        ("web: /runner/php public", true),
        ("# web: heroku-php-nginx\nweb: npm start", false),
    ] {
        fixture.write("source", &[("Procfile", procfile)]);
        assert_eq!(is_needed(&fixture, "php"), expected, "{procfile}");
    }
}

#[test]
fn adding_a_database_to_a_laravel_app_connects_it_unless_it_has_its_own() {
    let fixture = Fixture::new(&[(".profile.d/empty.sh", "")]);
    let dirs = fixture.dirs();
    // Only the stacks have PHP, and the settings do not depend on it.
    fixture.write("buildpacks", &[("php/bin/compile", "#!/bin/sh\n")]);
    let mut compile = Command::new(dirs.buildpacks.join("laravel/bin/compile"));
    assert!(compile.arg(fixture.path("source")).env("TMPDIR", &dirs.work).status().unwrap().success());

    for (variables, expected) in [
        ("DATABASE_URL=postgres://db", "pgsql,postgres://db"),
        ("DATABASE_URL=mysql://db", "mysql,mysql://db"),
        ("DATABASE_URL=mysql://db DB_CONNECTION=mariadb", "mariadb,mysql://db"),
        ("DATABASE_URL=mysql://db DB_CONNECTION=sqlite", "sqlite,"),
        ("DATABASE_URL=mysql://db DB_CONNECTION=mysql DB_HOST=other", "mysql,"),
        ("DATABASE_URL=mysql://db DB_DATABASE=/data/shop.sqlite", ","),
    ] {
        let script = format!("{variables}; . .profile.d/laravel-database.sh; printf %s $DB_CONNECTION,$DB_URL");
        let mut job = Command::new("bash");
        let output = job.args(["-c", &script]).env_clear().current_dir(fixture.path("source")).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{variables}");
    }
}
