//! A parsed command line.

/// The positional arguments and options of a command line, by their names in the usage text.
///
/// Looking up a name that is not in the usage text is a bug, and panics in debug builds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arguments {
    declared: Vec<String>,
    words: Vec<(String, String)>,
    options: Vec<(String, Option<String>)>,
}

impl Arguments {
    pub(super) fn new(
        declared: Vec<String>,
        words: Vec<(String, String)>,
        options: Vec<(String, Option<String>)>,
    ) -> Self {
        Self { declared, words, options }
    }

    fn check(&self, name: &str) {
        debug_assert!(self.declared.iter().any(|declared| declared == name), "no usage line has {name}");
    }

    /// Whether this literal word or option is present.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.check(name);
        self.words.iter().any(|(word, _)| word == name) || self.options.iter().any(|(option, _)| option == name)
    }

    /// The value of `<name>` or `--name`; the first one if there are several.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.check(name);
        let option = self.options.iter().find(|(option, _)| option == name).and_then(|(_, value)| value.as_deref());
        option.or_else(|| self.words.iter().find(|(word, _)| word == name).map(|(_, value)| value.as_str()))
    }

    /// All values of a repeated `<name>` or `--name`.
    pub(crate) fn values(&self, name: &str) -> Vec<&str> {
        self.check(name);
        let options =
            self.options.iter().filter(|(option, _)| option == name).filter_map(|(_, value)| value.as_deref());
        self.words.iter().filter(|(word, _)| word == name).map(|(_, value)| value.as_str()).chain(options).collect()
    }

    /// Returns the literal words in order. They identify the subcommand.
    pub(crate) fn command(&self) -> Vec<&str> {
        let literal = |(name, _): &&(String, String)| !name.starts_with('<') && name != "--";
        self.words.iter().filter(literal).map(|(name, _)| name.as_str()).collect()
    }
}
