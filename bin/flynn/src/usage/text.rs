//! Parses usage texts.

use super::OptionSpec;

/// One way to use a command.
#[derive(Clone, Debug, Default)]
pub(super) struct Line {
    pub(super) words: Vec<Word>,
    /// Indexes into the list of options.
    pub(super) options: Vec<usize>,
    /// Indexes of the mandatory options.
    pub(super) required: Vec<usize>,
    /// The options that may be given several times.
    pub(super) repeatable: Vec<usize>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Word {
    /// A literal word, or a placeholder with its angle brackets.
    pub(super) name: String,
    pub(super) optional: bool,
    pub(super) repeated: bool,
}

impl Word {
    pub(super) fn accepts(&self, argument: &str) -> bool {
        self.name.starts_with('<') || self.name == argument
    }
}

/// Returns the usage lines without program and command. A line that does not start with the program's name continues
/// the previous one.
pub(super) fn usage(command: &str, text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for line in text.lines().take_while(|line| !line.trim().is_empty()) {
        let line = line.trim_start_matches("usage:").trim();
        match (line.strip_prefix("flynn"), lines.last_mut()) {
            (Some(rest), _) => {
                let rest = rest.trim().strip_prefix(command);
                lines.push(rest.unwrap_or_else(|| panic!("usage line of another command: {line}")).trim().to_owned());
            }
            (None, Some(last)) => *last = format!("{last} {line}"),
            (None, None) => panic!("usage line without the program's name: {line}"),
        }
    }
    lines
}

/// Parses the option descriptions. Two spaces separate an option's names from its explanation.
pub(super) fn options(text: &str) -> Vec<OptionSpec> {
    let described = text.lines().map(str::trim).filter(|line| line.starts_with('-'));
    let option = |line: &str| {
        let names = line.split("  ").next().unwrap_or_default().replace([',', '='], " ");
        let mut spec = OptionSpec::default();
        for name in names.split_whitespace() {
            if let Some(long) = name.strip_prefix("--") {
                spec.long = Some(long.to_owned());
            } else if let Some(short) = name.strip_prefix('-') {
                spec.short = short.chars().next();
            } else {
                spec.value = Some(name.to_owned());
            }
        }
        spec
    };
    // `--help` is accepted everywhere and handled separately.
    described.map(option).filter(|spec| spec.long.as_deref() != Some("help")).collect()
}

/// Parses one usage line.
pub(super) fn line(text: &str, options: &[OptionSpec]) -> Line {
    let spaced = text.replace('[', " [ ").replace(']', " ] ").replace("...", " ... ");
    let mut line = Line::default();
    let mut depth = 0;
    let mut last_option = None;
    let mut tokens = spaced.split_whitespace();
    while let Some(token) = tokens.next() {
        match token {
            "[" => depth += 1,
            "]" => depth -= 1,
            "..." if last_option.is_some() => line.repeatable.extend(last_option),
            "..." => line.words.last_mut().expect("something to repeat").repeated = true,
            "--" => line.words.push(Word { name: token.to_owned(), optional: depth > 0, repeated: false }),
            option if option.starts_with('-') => {
                let (name, attached) = option.split_once('=').map_or((option, false), |(name, _)| (name, true));
                let is_named = |spec: &OptionSpec| {
                    spec.short.is_some_and(|short| name == format!("-{short}"))
                        || spec.long.as_ref().is_some_and(|long| name == format!("--{long}"))
                };
                let at = options.iter().position(is_named).unwrap_or_else(|| panic!("{name} is not described"));
                if options[at].value.is_some() && !attached {
                    tokens.next();
                }
                line.options.push(at);
                last_option = Some(at);
                if depth == 0 {
                    line.required.push(at);
                }
            }
            word => {
                line.words.push(Word { name: word.to_owned(), optional: depth > 0, repeated: false });
                last_option = None;
            }
        }
    }
    line
}
