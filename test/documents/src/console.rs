//! Parses `console` blocks: commands with their expected output.

/// A command and what is printed below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsoleExample {
    /// The command's line, counted from 1.
    pub line: usize,
    /// Without the `$` before it.
    pub command: String,
    /// A line `...` stands for any others.
    pub output: String,
}

const PROMPT: &str = "$ ";

/// Returns all console examples of a page, in order.
pub fn console_examples(page: &str) -> Vec<ConsoleExample> {
    let mut found: Vec<ConsoleExample> = Vec::new();
    let mut inside = false;
    for (at, line) in page.lines().enumerate() {
        if let Some(language) = line.strip_prefix("```") {
            inside = language == "console";
            continue;
        }
        if !inside {
            continue;
        }
        if let Some(command) = line.strip_prefix(PROMPT) {
            found.push(ConsoleExample { line: at + 1, command: command.to_owned(), output: String::new() });
        } else if let Some(last) = found.last_mut() {
            last.output += line;
            last.output.push('\n');
        }
    }
    found
}

/// Returns the page with an example's output replaced. Replace from last to first, so that line numbers stay valid.
pub fn with_output(page: &str, example: &ConsoleExample, output: &str) -> String {
    let mut lines: Vec<&str> = page.lines().collect();
    let old = example.line..example.line + example.output.lines().count();
    lines.splice(old, output.lines());
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "```sh\n$ no\n```\n```console\n$ a b\nc\n...\n$ d\n```\ne\n```console\n$ f\ng\n```\n";

    #[test]
    fn commands_are_found_with_what_they_print() {
        let found =
            |line, command: &str, output: &str| ConsoleExample { line, command: command.into(), output: output.into() };
        let all = console_examples(PAGE);
        assert_eq!(all, [found(5, "a b", "c\n...\n"), found(8, "d", ""), found(12, "f", "g\n")]);
        let page = with_output(&with_output(PAGE, &all[1], "one\ntwo\n"), &all[0], "");
        assert_eq!(page, PAGE.replace("c\n...\n", "").replace("$ d\n", "$ d\none\ntwo\n"));
    }
}
