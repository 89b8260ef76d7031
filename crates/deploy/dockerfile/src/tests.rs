use super::*;
use crate::variables::{expand, expand_text};

fn steps(text: &str) -> Vec<Instruction> {
    let file = Dockerfile::parse(&format!("FROM a\n{text}")).unwrap();
    file.stages.into_iter().flat_map(|stage| stage.steps).map(|step| step.instruction).collect()
}

fn own(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

#[test]
fn stages_have_their_steps() {
    let text = "# syntax=docker/dockerfile:1\nARG V=3\nFROM --platform=linux/amd64 node:$V as Build\nRUN a && \\\n  # why\n\n  b\n\
                from scratch\ncopy --from=build --chown=1:2 /a /b /c/\n";
    let file = Dockerfile::parse(text).unwrap();
    assert_eq!(file.arguments, [("V".into(), Some("3".into()))]);
    let [build, last] = &file.stages[..] else { panic!("{file:?}") };
    assert_eq!((build.base.as_str(), build.name.as_deref(), last.base.as_str()), ("node:$V", Some("build"), "scratch"));
    assert_eq!((build.steps[0].line, build.steps[0].text.as_str()), (4, "RUN a &&   b"));
    let copy = Copy {
        from: Some("build".into()),
        owner: Some("1:2".into()),
        sources: own(&["/a", "/b"]),
        target: "/c/".into(),
        ..Copy::default()
    };
    assert_eq!(last.steps[0].instruction, Instruction::Copy(copy));
}

#[test]
fn commands_are_lists_or_for_the_shell() {
    let exec = |words: &[&str]| Command::Exec(own(words));
    assert_eq!(
        steps("CMD [\"a\", \"b c\"]\nCMD [ -f x ] && y\nENTRYPOINT a \"b c\"\nSHELL [\"/bin/bash\", \"-c\"]"),
        [
            Instruction::Cmd(exec(&["a", "b c"])),
            Instruction::Cmd(Command::Shell("[ -f x ] && y".into())),
            Instruction::Entrypoint(Command::Shell("a \"b c\"".into())),
            Instruction::Shell(own(&["/bin/bash", "-c"])),
        ]
    );
    assert_eq!(
        steps("ENV A=1 B=\"2 3\"\nENV C 4  5"),
        [
            Instruction::Env(vec![("A".into(), "1".into()), ("B".into(), "\"2 3\"".into())]),
            Instruction::Env(vec![("C".into(), "4  5".into())]),
        ]
    );
}

#[test]
fn heredocs_are_scripts_and_files() {
    let run = |text: &str| match &steps(text)[..] {
        [Instruction::Run(Run { command: Command::Shell(script), .. })] => script.clone(),
        other => panic!("{other:?}"),
    };
    assert_eq!(run("RUN <<EOF\na\n# b\nEOF"), "a\n# b\n");
    assert_eq!(run("RUN python3 <<'EOF'\nprint(1)\nEOF"), "python3 <<'EOF'\nprint(1)\nEOF\n");
    let [Instruction::Copy(copy)] = &steps("COPY <<-one <<\"two\" /etc/\n\tx\none\ny\ntwo")[..] else { panic!() };
    let document = |name: &str, text: &str, expands| Document { name: name.into(), text: text.into(), expands };
    assert_eq!(copy.documents, [document("one", "x\n", true), document("two", "y\n", false)]);
    assert_eq!((copy.target.as_str(), copy.sources.len()), ("/etc/", 0));
}

#[test]
fn variables_expand_as_in_docker() {
    let value = |name: &str| match name {
        "A" => Some("a b".to_owned()),
        "E" => Some(String::new()),
        "V" => Some("v1.2.3".to_owned()),
        "P" => Some("/ü/b*/c".to_owned()),
        _ => None,
    };
    for (word, expanded) in [
        ("$A/x-${A}_$N.", "a b/x-a b_."),
        ("'$A' \"$A\\\"\" \\$A", "$A a b\" $A"),
        ("${E:-${N:-x}y} ${A:+z} ${N:+z} $", "xy z  $"),
        ("${N-x},${E-x},${E+y},${N+y},${E?},${A:?}", "x,,y,,,a b"),
        ("${V#v} ${V#*.} ${V##*.} ${V%.*} ${V%%.*} ${V%x} ${N#v}", "1.2.3 2.3 3 v1.2 v1 v1.2.3 "),
        ("${V/v/release-} ${V//./$} ${V/.?} ${V/.*/${A/ /_}} ${V//}", "release-1.2.3 v1$2$3 v1.3 v1a_b v1.2.3"),
        (r"${P//\//-} ${P%\**} ${P#/?/} ${V#'v'}", "-ü-b*-c /ü/b b*/c 1.2.3"),
        ("\"C:\\dir\"", "C:\\dir"),
    ] {
        assert_eq!(expand(word, &value).as_deref(), Ok(expanded), "{word}");
    }
    assert_eq!(expand_text("'$A' \\$A \"${N:-x}\"\\n", &value).as_deref(), Ok("'a b' $A \"x\"\\n"));
    assert!(expand("${A", &value).is_err() && expand("${A^}", &value).is_err());
    assert_eq!(expand("${E:?name a version}", &value), Err("E: name a version".into()));
    assert!(expand(&("${N-".repeat(100_000) + &"}".repeat(100_000)), &value).is_err());
}

#[test]
fn errors_name_their_line() {
    for (text, reason) in [
        ("", "line 1 of the Dockerfile: it has no FROM"),
        ("RUN a", "line 1 of the Dockerfile: FROM must come first"),
        ("FROM a\n\nRUM b", "line 3 of the Dockerfile: unknown instruction RUM"),
        (
            "FROM a\nRUN --mount=type=ssh b",
            "line 2 of the Dockerfile: RUN --mount=type=ssh is not supported: pass the key with --mount=type=secret",
        ),
        (
            "FROM a\nADD --keep-git-dir https://b.c/d.git#v1 /d",
            "line 2 of the Dockerfile: ADD --keep-git-dir is not supported",
        ),
        (
            "FROM a\nONBUILD COPY --from=b /c /d",
            "line 2 of the Dockerfile: ONBUILD is not supported with files of another stage or image",
        ),
        ("FROM a\nONBUILD ONBUILD RUN b", "line 2 of the Dockerfile: ONBUILD ONBUILD is not possible"),
        ("FROM a\nCOPY b", "line 2 of the Dockerfile: a source and a destination are required"),
        ("FROM a\nRUN <<EOF\nb", "line 2 of the Dockerfile: <<EOF is not ended by a line \"EOF\""),
        ("FROM a\nENV A='1", "line 2 of the Dockerfile: a quote ' is not closed"),
    ] {
        assert_eq!(Dockerfile::parse(text).unwrap_err().to_string(), reason);
    }
}

#[test]
fn build_arguments_can_select_the_base() {
    let file = Dockerfile::parse("ARG V=12\nARG BASE=debian:$V\nFROM ${BASE}-slim").unwrap();
    let base = |pairs: &[(&str, &str)]| {
        let build_args = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        file.plan(&build_args).unwrap()[0].base.clone()
    };
    assert_eq!(base(&[]), Base::Image("debian:12-slim".into()));
    assert_eq!(base(&[("V", "13"), ("X", "1")]), Base::Image("debian:13-slim".into()));
}

#[test]
fn a_stage_can_declare_the_platform_arguments() {
    let file = Dockerfile::parse("FROM a:$BUILDOS-$BUILDARCH$TARGETVARIANT-$TARGETSTAGE AS last").unwrap();
    assert_eq!(file.plan(&BTreeMap::new()).unwrap()[0].base, Base::Image("a:linux-amd64-last".into()));
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..Default::default()
    })]

    #[test]
    fn no_word_makes_the_expansion_panic(word in r#"(\$\{A|[-:+?#%/*{}$'"\\aü ]){0,12}"#) {
        let _ = expand(&word, &|_| Some("a/ü*".to_owned()));
    }
}
