//! A docopt-style parser: the help text defines which command lines are accepted.
//!
//! A text starts with usage lines up to an empty line, each with literal words, `<values>`, `[optional]` parts and
//! repetitions (`...`). Every later line that starts with `-` describes an option: its short and long name, and the
//! name of its value if it takes one. [`Usage::of`] parses such a text, and [`Usage::read`] applies it to a command
//! line.
//!
//! The rules match existing clients. Long options can be shortened to a unique prefix, and short ones can be combined.
//! Options appear anywhere or, with [`Order::OptionsFirst`], only before the first word. `--` ends the options and
//! counts as a word itself, so only `[--]` in the usage skips it.
//!
//! **Invariant:** this module does no I/O.

mod arguments;
mod text;

pub(crate) use arguments::Arguments;
use text::{Line, Word};

/// Where options may appear.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Anywhere,
    /// Everything after the first positional argument is positional too.
    OptionsFirst,
}

/// Why a command line yields no [`Arguments`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ParseError {
    /// Not an error: the user requested help.
    #[error("help was requested")]
    Help,
    #[error("{0}")]
    Option(String),
    #[error("no usage line fits")]
    NoMatch,
}

/// An option that a command accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct OptionSpec {
    short: Option<char>,
    /// Without dashes.
    long: Option<String>,
    /// The placeholder of its value, such as `<name>`; `None` for a flag.
    value: Option<String>,
}

impl OptionSpec {
    /// Returns the name used in [`Arguments`] and in messages: the long name if there is one.
    fn name(&self) -> String {
        match (&self.long, self.short) {
            (Some(long), _) => format!("--{long}"),
            (None, Some(short)) => format!("-{short}"),
            (None, None) => String::new(),
        }
    }
}

/// The grammar of a command.
#[derive(Clone, Debug)]
pub(crate) struct Usage {
    options: Vec<OptionSpec>,
    lines: Vec<Line>,
}

impl Usage {
    /// Parses the usage text of a command. `command` is empty for the program's own text.
    ///
    /// # Panics
    /// When a usage line names another command, or an option that is not described: texts are constants of a program.
    pub(crate) fn of(command: &str, text: &str) -> Self {
        let options = text::options(text);
        let lines = text::usage(command, text).iter().map(|line| text::line(line, &options)).collect();
        Self { options, lines }
    }

    /// Returns the usage lines of a text verbatim.
    pub(crate) fn lines_of(text: &str) -> &str {
        text.split("\n\n").next().unwrap_or_default().trim_end()
    }

    /// Parses the words after the command's name.
    ///
    /// # Errors
    /// Fails if they request help or match no usage line.
    pub(crate) fn read(&self, words: &[String], order: Order) -> Result<Arguments, ParseError> {
        let (options, words) = self.split(words, order)?;
        for line in &self.lines {
            let is_present = |required: &usize| options.iter().any(|(option, _)| option == required);
            if options.iter().any(|(option, _)| !line.options.contains(option)) || !line.required.iter().all(is_present)
            {
                continue;
            }
            let mut found = Vec::new();
            if matches_pattern(&line.words, &words, &mut found) {
                let options = options.into_iter().map(|(option, value)| (self.options[option].name(), value));
                return Ok(Arguments::new(self.names(), found, options.collect()));
            }
        }
        Err(ParseError::NoMatch)
    }

    /// All options, as they are written on a command line.
    pub(crate) fn options(&self) -> impl Iterator<Item = String> {
        self.options.iter().map(OptionSpec::name)
    }

    /// Returns the literal words and `<values>` that may follow these words, for completion.
    pub(crate) fn next(&self, words: &[String]) -> Vec<&str> {
        let Ok((_, words)) = self.split(words, Order::Anywhere) else { return Vec::new() };
        let mut next: Vec<&str> = self.lines.iter().flat_map(|line| completions(&line.words, &words)).collect();
        next.sort_unstable();
        next.dedup();
        next
    }

    /// Returns the placeholder of the value that must follow, if the last word is an option that takes one.
    pub(crate) fn value(&self, words: &[String]) -> Option<&str> {
        let (last, before) = words.split_last()?;
        let is_option = |spec: &&OptionSpec| {
            spec.long.as_ref().is_some_and(|long| *last == format!("--{long}"))
                || spec.short.is_some_and(|short| *last == format!("-{short}"))
        };
        // The last word may itself be the value of the previous option.
        let value = self.options.iter().find(is_option)?.value.as_deref();
        value.filter(|_| self.value(before).is_none())
    }

    /// Returns all names that can be looked up in [`Arguments`].
    fn names(&self) -> Vec<String> {
        let words = self.lines.iter().flat_map(|line| &line.words).map(|word| word.name.clone());
        words.chain(self.options.iter().map(OptionSpec::name)).collect()
    }

    /// Splits a command line into options, as indexes into `self.options`, and positional arguments.
    #[expect(clippy::type_complexity, reason = "both parts are taken apart at once by the only caller")]
    fn split(&self, words: &[String], order: Order) -> Result<(Vec<(usize, Option<String>)>, Vec<String>), ParseError> {
        let mut options = Vec::new();
        let mut positional = Vec::new();
        let mut rest = words.iter();
        while let Some(word) = rest.next() {
            if word == "--" || (order == Order::OptionsFirst && (!word.starts_with('-') || word == "-")) {
                positional.push(word.clone());
                positional.extend(rest.cloned());
                break;
            } else if let Some(long) = word.strip_prefix("--") {
                let (name, argument) = long.split_once('=').map_or((long, None), |(name, value)| (name, Some(value)));
                let option = self.long(name)?;
                let spec = &self.options[option];
                let value = match (spec.value.is_some(), argument) {
                    (true, Some(value)) => Some(value.to_owned()),
                    (true, None) => Some(value_of(spec.name(), rest.next())?),
                    (false, Some(_)) => {
                        return Err(ParseError::Option(format!("{} must not have an argument", spec.name())));
                    }
                    (false, None) => None,
                };
                options.push((option, value));
            } else if let Some(shorts) = word.strip_prefix('-').filter(|shorts| !shorts.is_empty()) {
                for (at, short) in shorts.char_indices() {
                    let Some(option) = self.options.iter().position(|spec| spec.short == Some(short)) else {
                        return Err(if short == 'h' { ParseError::Help } else { ParseError::NoMatch });
                    };
                    if self.options[option].value.is_none() {
                        options.push((option, None));
                        continue;
                    }
                    let attached = &shorts[at + short.len_utf8()..];
                    let value = if attached.is_empty() {
                        value_of(format!("-{short}"), rest.next())?
                    } else {
                        attached.to_owned()
                    };
                    options.push((option, Some(value)));
                    break;
                }
            } else {
                positional.push(word.clone());
            }
        }
        for (at, (option, _)) in options.iter().enumerate() {
            let is_repeatable = self.lines.iter().any(|line| line.repeatable.contains(option));
            if !is_repeatable && options[..at].iter().any(|(earlier, _)| earlier == option) {
                let name = self.options[*option].name();
                return Err(ParseError::Option(format!("{name} is given more than once")));
            }
        }
        Ok((options, positional))
    }

    /// Returns the index of the option with this name or unique prefix.
    fn long(&self, name: &str) -> Result<usize, ParseError> {
        let long = |spec: &OptionSpec, fits: &dyn Fn(&str) -> bool| spec.long.as_deref().is_some_and(fits);
        let matching = |fits: &dyn Fn(&str) -> bool| -> Vec<usize> {
            (0..self.options.len()).filter(|at| long(&self.options[*at], fits)).collect()
        };
        if let [exact] = matching(&|long| long == name)[..] {
            return Ok(exact);
        }
        if name == "help" {
            return Err(ParseError::Help);
        }
        match matching(&|long| long.starts_with(name))[..] {
            [] => Err(ParseError::NoMatch),
            [only] => Ok(only),
            ref several => {
                let names: Vec<_> = several.iter().map(|at| self.options[*at].name()).collect();
                Err(ParseError::Option(format!("--{name} is not a unique prefix: {}?", names.join(", "))))
            }
        }
    }
}

fn value_of(name: String, next: Option<&String>) -> Result<String, ParseError> {
    match next {
        Some(value) if value != "--" => Ok(value.clone()),
        _ => Err(ParseError::Option(format!("{name} requires argument"))),
    }
}

/// Whether the words match a usage line. Repetitions are greedy and backtrack.
fn matches_pattern(pattern: &[Word], words: &[String], found: &mut Vec<(String, String)>) -> bool {
    let Some((word, rest)) = pattern.split_first() else { return words.is_empty() };
    let matching = words.iter().take_while(|argument| word.accepts(argument)).count();
    let max = if word.repeated { matching } else { matching.min(1) };
    let min = usize::from(!word.optional);
    for count in (min..=max).rev() {
        let before = found.len();
        found.extend(words[..count].iter().map(|argument| (word.name.clone(), argument.clone())));
        if matches_pattern(rest, &words[count..], found) {
            return true;
        }
        found.truncate(before);
    }
    false
}

/// Returns the elements of a usage line that may follow `words`.
fn completions<'a>(pattern: &'a [Word], words: &[String]) -> Vec<&'a str> {
    let Some((word, rest)) = pattern.split_first() else { return Vec::new() };
    let mut next = if words.is_empty() { vec![word.name.as_str()] } else { Vec::new() };
    if word.optional {
        next.extend(completions(rest, words));
    }
    let matching = words.iter().take_while(|argument| word.accepts(argument)).count();
    for count in 1..=(if word.repeated { matching } else { matching.min(1) }) {
        if word.repeated && count == words.len() {
            next.push(&word.name);
        }
        next.extend(completions(rest, &words[count..]));
    }
    next
}

#[cfg(test)]
mod tests;
