use proptest::prelude::*;

use super::*;

const TEXT: &str = "usage: flynn [-a] [-q] [-t <type>] [-f <file>] [--follow]
       flynn add [-t <type>] <name> [<more>]
       flynn run [--] <command> [<argument>...]
       flynn set <var>=<val>...
       flynn save --file <file>

Says what it is for.

Options:
  -a, --all             everything
  -q, --quiet           less
  -t, --type=<type>     only these
  -f, --file <file>     there
  --follow              go on
  -h, --help            show this
";

fn read(line: &str, order: Order) -> Result<Arguments, ParseError> {
    let words: Vec<_> = line.split(' ').filter(|word| !word.is_empty()).map(str::to_owned).collect();
    Usage::of("", TEXT).read(&words, order)
}

fn anywhere(line: &str) -> Result<Arguments, ParseError> {
    read(line, Order::Anywhere)
}

#[test]
fn options_are_joined_shortened_and_anywhere() {
    for line in ["-aqt web", "-aq -tweb", "--all --quiet --type=web", "--al --qu --ty web", "-t web -a -q"] {
        let read = anywhere(line).unwrap();
        assert!(read.has("--all") && read.has("--quiet") && !read.has("--follow"), "{line}");
        assert_eq!(read.value("--type"), Some("web"), "{line}");
    }
    for line in ["add -t web x", "add x -t web", "-t web add x"] {
        let read = anywhere(line).unwrap();
        assert_eq!((read.value("<name>"), read.value("<more>"), read.value("--type")), (Some("x"), None, Some("web")));
        assert_eq!(read.command(), ["add"]);
    }
}

#[test]
fn errors_match_existing_clients() {
    let option = |text: &str| ParseError::Option(text.to_owned());
    for (line, rejected) in [
        ("--fo", None),
        ("--f", Some(option("--f is not a unique prefix: --file, --follow?"))),
        ("-t", Some(option("-t requires argument"))),
        ("--type", Some(option("--type requires argument"))),
        ("--type -- x", Some(option("--type requires argument"))),
        ("--all=yes", Some(option("--all must not have an argument"))),
        ("-a --all", Some(option("--all is given more than once"))),
        ("-x", Some(ParseError::NoMatch)),
        ("--unknown", Some(ParseError::NoMatch)),
        ("add", Some(ParseError::NoMatch)),
        ("add a b c", Some(ParseError::NoMatch)),
        ("add -a x", Some(ParseError::NoMatch)),
        ("save", Some(ParseError::NoMatch)),
        ("save -f x", None),
        ("add -h", Some(ParseError::Help)),
        ("-ah", Some(ParseError::Help)),
        ("--help", Some(ParseError::Help)),
    ] {
        assert_eq!(anywhere(line).err(), rejected, "{line}");
    }
}

#[test]
fn two_dashes_are_a_word_where_the_usage_has_them() {
    let run = |line| read(line, Order::OptionsFirst).unwrap().values("<argument>").join(" ");
    assert_eq!(run("run ls -l --foo"), "-l --foo");
    assert_eq!(run("run -- ls -l"), "-l");
    assert_eq!(run("run ls -- -l"), "-- -l");
    let read = anywhere("run -- ls -l").unwrap();
    assert_eq!((read.value("<command>"), read.values("<argument>")), (Some("ls"), vec!["-l"]));
    assert_eq!(anywhere("run ls -l").err(), Some(ParseError::NoMatch));
    assert_eq!(anywhere("set -- A=1").unwrap().values("<var>=<val>"), ["--", "A=1"]);
    assert_eq!(anywhere("add -- x y").err(), Some(ParseError::NoMatch));
}

#[test]
fn completions_follow_the_usage_lines() {
    let next = |line: &str| {
        let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        Usage::of("", TEXT).next(&words).join(" ")
    };
    assert_eq!(next(""), "add run save set");
    assert_eq!(next("add"), "<name>");
    assert_eq!(next("add -t web x"), "<more>");
    assert_eq!(next("add x y"), "");
    assert_eq!(next("run"), "-- <command>");
    assert_eq!(next("set A=1 B=2"), "<var>=<val>");
    assert_eq!(next("nothing"), "");
}

#[test]
fn options_report_their_placeholder() {
    let placeholder = |line: &str| {
        let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        Usage::of("", TEXT).value(&words).map(str::to_owned)
    };
    for (line, value) in [
        ("-t", Some("<type>")),
        ("add x --file", Some("<file>")),
        ("-a", None),
        ("-t -t", None),
        ("-t -t -f", Some("<file>")),
        ("", None),
    ] {
        assert_eq!(placeholder(line).as_deref(), value, "{line}");
    }
}

#[test]
fn empty_values_are_values() {
    let read = Usage::of("", TEXT).read(&["-t".to_owned(), String::new()], Order::Anywhere).unwrap();
    assert_eq!(read.value("--type"), Some(""));
    assert_eq!(anywhere("--type=").unwrap().value("--type"), Some(""));
}

#[test]
fn usage_lines_end_at_the_first_empty_line() {
    assert!(Usage::lines_of(TEXT).ends_with("flynn save --file <file>"));
}

proptest! {
    #[test]
    fn any_words_are_read_or_refused(words in proptest::collection::vec("(-{0,2}[a-zäh=]{0,4}|run|set|add)", 0..6)) {
        for order in [Order::Anywhere, Order::OptionsFirst] {
            let _ = Usage::of("", TEXT).read(&words, order);
        }
    }
}
