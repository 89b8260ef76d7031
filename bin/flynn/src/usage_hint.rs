//! Hints for command lines that match no usage line. Scripts get only the usage.

use crate::suggest::closest;
use crate::usage::Usage;

/// Returns a hint if the mistake can be identified. `command` is the full name, such as `flynn route`.
pub(crate) fn explain(usage: &Usage, command: &str, words: &[String]) -> Option<String> {
    let options: Vec<_> = usage.options().collect();
    let is_unknown = |word: &&str| word.starts_with("--") && !options.iter().any(|option| option.starts_with(word));
    let mut names = words.iter().take_while(|word| *word != "--").filter_map(|word| word.split('=').next());
    if let Some(unknown) = names.find(is_unknown) {
        let close = closest(unknown, options.iter().map(String::as_str));
        let suggestion = close.map(|close| format!("; did you mean {close}?")).unwrap_or_default();
        return Some(format!("`{command}` has no option {unknown}{suggestion}"));
    }
    for (at, word) in words.iter().enumerate() {
        let before = &words[..at];
        let next = usage.next(before);
        // Skip options, their values, and valid positional arguments.
        let is_free = next.iter().any(|next| next.starts_with('<') || next == word);
        if word.starts_with('-') || usage.value(before).is_some() || is_free {
            continue;
        }
        if next.is_empty() && before.iter().any(|word| word.starts_with('-')) {
            return None; // an option may be to blame
        }
        let before = [&[command.to_owned()], before].concat().join(" ");
        return Some(match closest(word, next.iter().copied()) {
            Some(close) => format!("did you mean `{before} {close}`?"),
            None if next.is_empty() => format!("nothing can follow `{before}`"),
            None => format!("`{before}` can be followed by {}", next.join(", ")),
        });
    }
    let missing: Vec<_> = usage.next(words).into_iter().filter(|next| !next.starts_with('-')).collect();
    if missing.is_empty() { None } else { Some(format!("missing {}", missing.join(" or "))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_named() {
        let text = "usage: flynn route [--json]
       flynn route add http [--sticky] [-s <service>] <domain>
       flynn route remove <id>

Options:
  --json                   as JSON
  --sticky                 same job
  -s, --service=<service>  who
";
        let usage = Usage::of("route", text);
        for (line, expected) in [
            ("add htpp d.com", Some("did you mean `flynn route add http`?")),
            ("bogus", Some("`flynn route` can be followed by add, remove")),
            ("-s x ad http d.com", Some("did you mean `flynn route -s x add`?")),
            ("add http --stiky d.com", Some("`flynn route` has no option --stiky; did you mean --sticky?")),
            ("add http --colour=red d.com", Some("`flynn route` has no option --colour")),
            ("add http", Some("missing <domain>")),
            ("remove", Some("missing <id>")),
            ("remove one two", Some("nothing can follow `flynn route remove one`")),
            ("-x remove one", None),
        ] {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(explain(&usage, "flynn route", &words).as_deref(), expected, "{line}");
        }
    }
}
