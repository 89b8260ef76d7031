//! Files that are too large, that reach too far, or that are no files of a project at all.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::project::Project;

#[test]
fn a_file_reads_nothing_outside_of_its_repository() {
    let outside = tempfile::tempdir().unwrap();
    std::fs::write(outside.path().join("secret"), "A=1").unwrap();
    for line in
        ["env_file: ../secret", "env_file: folder/link", "env_file: .git/config", "volumes: [./folder:/x]", "build: .."]
    {
        let mut project = Project::web(line);
        project.write(".git/config", "A=1");
        project.write("folder/own", "");
        std::os::unix::fs::symlink(outside.path().join("secret"), project.dir.path().join("folder/link")).unwrap();
        project.assert_refused("outside of the repository");
    }
}

#[test]
fn a_file_beyond_a_limit_is_refused_with_that_limit() {
    Project::compose(&"#".repeat(600_000)).assert_refused("more than 512 KB");
    Project::compose(&format!("a: {}{}", "[".repeat(100), "]".repeat(100))).assert_refused("more than 32 levels");

    let anchors = (1..25).map(|n| format!("x-{n}: &a{n} [*a{0}, *a{0}, *a{0}]\n", n - 1));
    Project::compose(&format!("x-0: &a0 text\n{}", anchors.collect::<String>())).assert_refused("more than 16 MB");

    let mut doubling = Project::web("");
    doubling.write(".env", format!("A=1\n{}", "A=$A$A\n".repeat(60)));
    doubling.assert_refused("more than 16 MB");
}

#[test]
fn a_mistake_in_flynn_toml_is_refused_with_its_line() {
    Project::with("flynn.toml", "[apps.web]\nimgae = 'a'").assert_refused("flynn.toml:2:1: unknown field `imgae`");
    Project::with("flynn.toml", "[apps.web]\nimage = '${TAG}'")
        .assert_refused("flynn.toml:2:10: the variable TAG has no value");
}

#[test]
fn the_published_schema_is_current() {
    let path = flynn_test_support::checkout::path("docs/flynn.schema.json");
    let schema = format!("{:#}\n", flynn_project_file::schema());
    if std::env::var_os("FLYNN_UPDATE_SCHEMA").is_some() {
        std::fs::write(&path, &schema).unwrap();
    }
    assert!(std::fs::read_to_string(path).unwrap() == schema, "run this test with FLYNN_UPDATE_SCHEMA=1");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_value_is_refused_with_a_line_or_applied_for_good(
        key in "ports|volumes|command|environment|env_file|tmpfs|extra_hosts|stop_grace_period|mem_limit|secrets|user|build",
        value in r#"[-aü81s/.:=${}\\" ]{0,12}"#,
        dotenv in r#"(a=[aü${}:#'"\\ \n]{0,6})?"#,
    ) {
        let mut project = Project::web(&format!("{key}: '{value}'"));
        project.write(".env", dotenv);
        match project.read().0.refusals.first() {
            Some(refusal) => assert!(refusal.line > 0, "{refusal}"),
            None => project.apply(),
        }
    }
}
