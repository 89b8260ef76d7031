//! Rules about names and references: readers must be able to guess them or look them up.

use crate::repository::{report, texts};

/// The rules themselves, and code that must use released names.
const EXEMPT: [&str; 2] = ["test/tidy/", "test/compat/"];

/// Reports the lines of Rust files for which `is_wrong` holds.
fn refuse(rule: &str, is_wrong: impl Fn(&str) -> bool) {
    let mut wrong = Vec::new();
    for (file, text) in texts(".rs").iter().filter(|(file, _)| !EXEMPT.iter().any(|path| file.starts_with(path))) {
        let lines = text.lines().map(str::trim).zip(1..).filter(|(line, _)| is_wrong(line));
        wrong.extend(lines.map(|(line, number)| format!("{file}:{number}: {line}")));
    }
    report(rule, wrong);
}

/// Returns the name that a line declares with this keyword.
fn declared<'a>(line: &'a str, keyword: &str) -> Option<&'a str> {
    let code = line.split("//").next()?;
    let rest = code.split(' ').skip_while(|word| *word != keyword).nth(1)?;
    rest.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next()
}

/// Returns the text of a comment line, or nothing for a line of code.
fn comment(line: &str) -> &str {
    line.strip_prefix("//").unwrap_or_default().trim_start_matches(['/', '!', ' '])
}

/// Whether a word is one letter and a small number, such as `R11`, and not the name of a protocol, a version or a type.
fn is_code(word: &str) -> bool {
    let number = word.strip_prefix(|letter: char| letter.is_ascii_alphabetic());
    let is_name = ["h2", "s3", "v1", "v2", "v4", "v6", "u16", "u32", "u64"].contains(&&*word.to_lowercase());
    number.is_some_and(|number| number.parse::<u8>().is_ok()) && !is_name
}

#[test]
fn durations_say_what_kind_they_are() {
    let kinds = "TIMEOUT INTERVAL PERIOD BACKOFF DELAY TTL DEADLINE THRESHOLD WINDOW AGE DURATION LIFETIME MARGIN";
    // Units, and the clock of a test.
    let exceptions = ["SECOND", "HOUR", "DAY", "NOW"];
    refuse(&format!("the name of a duration ends in one of {kinds}:"), |line| {
        let name = declared(line, "const").filter(|name| line.contains("Duration =") && !exceptions.contains(name));
        name.is_some_and(|name| !kinds.split(' ').any(|kind| name.rsplit('_').next() == Some(kind)))
    });
}

#[test]
fn types_say_what_they_hold() {
    let vague = "Asked Awaited Found Heard Held Kept Known Look Made Many Patience Place Said Seen Taken Todo Told \
        Turn Usable Wanted";
    refuse("name the thing (BuildCache, PushLock), not what happened to it:", |line| {
        let mut names = ["struct", "enum", "type", "trait"].into_iter().filter_map(|keyword| declared(line, keyword));
        names.any(|name| vague.split(' ').any(|word| word == name))
    });
}

#[test]
fn predicates_return_a_bool() {
    refuse("`is_…` returns a bool; call others wait_until_…, check_… or mark_…:", |line| {
        let returns_bool = line.rsplit_once("->").is_some_and(|(_, returned)| returned.contains("bool"));
        declared(line, "fn").is_some_and(|name| name.starts_with("is_")) && !line.ends_with('(') && !returns_bool
    });
}

#[test]
fn nothing_cites_documents_outside_of_the_repository() {
    refuse("give the reason in words:", |line| {
        let prefix = declared(line, "fn").and_then(|name| name.split_once('_'));
        let comment = line.split_once("//").map_or("", |(_, comment)| comment);
        let mut cited = comment.split(" (").skip(1).filter_map(|rest| rest.split([' ', ',', ')']).next());
        prefix.is_some_and(|(first, _)| is_code(first)) || cited.any(|word| word == "spec" || is_code(word))
    });
}

#[test]
fn variables_say_what_they_hold() {
    let vague = ["told", "said", "came", "heard", "wanted", "wish", "wished", "patience"];
    refuse("use the noun (events, output, desired, timeout):", |line| {
        ["let", "mut", "fn", "for"]
            .into_iter()
            .filter_map(|keyword| declared(line, keyword))
            .any(|name| vague.contains(&name))
    });
}

#[test]
fn comments_name_their_subject() {
    refuse("start with the thing or with a verb (The client, Returns, Waits until):", |line| {
        let mut sentences = comment(line).split(". ");
        sentences
            .any(|sentence| ["Who ", "Whoever ", "What ", "Whatever "].iter().any(|word| sentence.starts_with(word)))
    });
}

#[test]
fn comments_use_everyday_words() {
    refuse("write reported, again, without success, the caller, must:", |line| {
        let mut words = comment(line).split([' ', ',', '.', ':', ';']);
        words.any(|word| ["told", "anew", "vain", "whoever", "shall"].contains(&word))
    });
}
