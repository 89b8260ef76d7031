//! Validates a push's ref updates and decides which commit to deploy. Pure.

use std::collections::BTreeMap;

/// The app metadata key that names the branch to deploy instead of [`DEFAULT_BRANCHES`].
pub(crate) const BRANCH: &str = "git.branch";
const DEFAULT_BRANCHES: [&str; 2] = ["master", "main"];
const HEADS: &str = "refs/heads/";

/// A branch or tag that a push changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Update {
    /// The value that the client last saw.
    old: String,
    new: String,
    name: String,
}

/// Ids of objects by the names of branches and tags.
pub(crate) type References = BTreeMap<String, String>;
/// Kinds of objects by their ids: `commit`, `tag` and so on.
pub(crate) type Kinds = BTreeMap<String, String>;

/// The effect of a push on the app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Deploy this branch's commit. Other deployable branches are only stored.
    Deploy { branch: String, commit: String, stored: Vec<String> },
    /// The push only deletes refs that are not deployed.
    Delete,
}

/// Why a push is rejected. The user reads these messages.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.text())]
pub(crate) enum Refusal {
    OtherBranch(String),
    Deletion(String),
    /// A branch would point to something other than a commit, usually an annotated tag.
    NoCommit(String),
    /// Another push changed the ref after this one started.
    Stale(String),
    /// Another push set the ref to the same commit.
    AlreadyDeployed(String),
}

impl Refusal {
    fn text(&self) -> String {
        match self {
            // The Go implementation uses the same text.
            Self::OtherBranch(names) => {
                format!("The push must include a change to the {names} branch to be deployed.")
            }
            Self::Deletion(name) => {
                format!("The branch {name} is what runs. `flynn scale` stops an app, `flynn delete` removes it.")
            }
            Self::NoCommit(name) => format!(
                "The branch {name} needs a commit, not an annotated tag. Push the commit that it names: \
                 git push flynn 'TAG^{{commit}}:{name}'"
            ),
            Self::Stale(name) => {
                format!("Another push has changed {name} since this one began. Fetch it, and push again.")
            }
            Self::AlreadyDeployed(name) => {
                format!("Another push has just deployed the same commit of {name}: there is nothing left to do.")
            }
        }
    }
}

impl Update {
    fn branch(&self) -> Option<&str> {
        self.name.strip_prefix(HEADS)
    }

    fn short_name(&self) -> String {
        self.name.trim_start_matches(HEADS).trim_start_matches("refs/").to_owned()
    }

    fn deletes(&self) -> bool {
        is_zero_id(&self.new)
    }

    /// As `git update-ref --stdin` takes it.
    fn command(&self) -> String {
        format!("update {} {} {}\n", self.name, self.new, self.old)
    }
}

fn is_zero_id(id: &str) -> bool {
    id.bytes().all(|digit| digit == b'0')
}

/// Parses the hook's input. Each line has the old id, the new id and the ref's name.
pub(crate) fn parse(lines: &str) -> Vec<Update> {
    let update = |line: &str| {
        let mut words = line.splitn(3, ' ').map(str::to_owned);
        Some(Update { old: words.next()?, new: words.next()?, name: words.next()? })
    };
    lines.lines().filter_map(update).collect()
}

/// Chooses the commit to deploy. `configured` is the branch from the app's metadata.
pub(crate) fn decide(updates: &[Update], configured: Option<&str>) -> Result<Decision, Refusal> {
    let branches: Vec<&str> = match configured.filter(|branch| !branch.is_empty()) {
        Some(branch) => vec![branch.trim_start_matches(HEADS)],
        None => DEFAULT_BRANCHES.into(),
    };
    let name = |update: &Update| update.branch().filter(|branch| branches.contains(branch)).map(str::to_owned);
    let mut deployed = updates.iter().filter_map(|update| Some((name(update)?, update)));
    let Some((branch, update)) = deployed.next() else {
        let only_deletes = !updates.is_empty() && updates.iter().all(Update::deletes);
        return if only_deletes { Ok(Decision::Delete) } else { Err(Refusal::OtherBranch(branches.join(" or "))) };
    };
    if update.deletes() {
        return Err(Refusal::Deletion(branch));
    }
    let others = deployed.filter(|(_, other)| other.new != update.new);
    Ok(Decision::Deploy { branch, commit: update.new.clone(), stored: others.map(|(name, _)| name).collect() })
}

/// Finds updates that git would reject after the hook, when the code is already running. `current` holds the
/// repository's refs, and `kinds` the types of the objects that [`heads`] returns.
pub(crate) fn check(updates: &[Update], current: &References, kinds: &Kinds) -> Result<(), Refusal> {
    for update in updates {
        let actual = current.get(&update.name).map_or("", String::as_str);
        if actual != update.old && !(actual.is_empty() && is_zero_id(&update.old)) {
            let name = update.short_name();
            return Err(if actual == update.new { Refusal::AlreadyDeployed(name) } else { Refusal::Stale(name) });
        }
        let is_commit = || kinds.get(&update.new).is_some_and(|kind| kind == "commit");
        if !update.deletes() && update.branch().is_some() && !is_commit() {
            return Err(Refusal::NoCommit(update.short_name()));
        }
    }
    Ok(())
}

/// Returns the new ids of the updated branches, one per line.
pub(crate) fn heads(updates: &[Update]) -> String {
    let heads = updates.iter().filter(|update| update.branch().is_some() && !update.deletes());
    heads.map(|update| format!("{}\n", update.new)).collect()
}

/// Returns input for `git update-ref --stdin` that prepares the updates and then aborts.
pub(crate) fn dry_run_script(updates: &[Update]) -> String {
    let commands = updates.iter().filter(|update| update.old != update.new).map(Update::command);
    format!("start\n{}prepare\nabort\n", commands.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_branch_of_a_push_is_deployed() {
        let other = |branches: &str| Err(Refusal::OtherBranch(branches.to_owned()));
        let deploy = |branch: &str, stored: &[&str]| {
            let stored = stored.iter().map(|name| (*name).to_owned()).collect();
            Ok(Decision::Deploy { branch: branch.to_owned(), commit: "a1".to_owned(), stored })
        };
        for (lines, configured, expected) in [
            ("0 a1 refs/heads/main", None, deploy("main", &[])),
            ("0 a1 refs/heads/master", None, deploy("master", &[])),
            ("0 b2 refs/heads/new\n0 a1 refs/heads/main\n0 c3 refs/tags/main", None, deploy("main", &[])),
            ("0 a1 refs/heads/main\n0 b2 refs/heads/master", None, deploy("main", &["master"])),
            ("0 a1 refs/heads/main\n0 a1 refs/heads/master", None, deploy("main", &[])),
            ("0 a1 refs/heads/foo", None, other("master or main")),
            ("0 a1 refs/tags/main", None, other("master or main")),
            ("0 a1 refs/heads/live", Some("live"), deploy("live", &[])),
            ("0 a1 refs/heads/main", Some("live"), other("live")),
            ("a1 000 refs/heads/main", None, Err(Refusal::Deletion("main".to_owned()))),
            ("a1 000 refs/heads/foo\nb2 000 refs/tags/v1", None, Ok(Decision::Delete)),
            ("a1 000 refs/heads/foo\n0 a1 refs/heads/bar", None, other("master or main")),
        ] {
            assert_eq!(decide(&parse(lines), configured), expected, "{lines}");
        }
        let text = decide(&parse("0 a1 refs/heads/foo"), None).unwrap_err().to_string();
        assert_eq!(text, "The push must include a change to the master or main branch to be deployed.");
    }

    #[test]
    fn invalid_updates_are_refused_before_the_deployment() {
        let current = References::from([("refs/heads/main".to_owned(), "a1".to_owned())]);
        let kinds = [("a1", "commit"), ("b2", "commit"), ("tag", "tag")];
        let kinds = kinds.map(|(id, kind)| (id.to_owned(), kind.to_owned())).into();
        let main = |refusal: fn(String) -> Refusal| Err(refusal("main".to_owned()));
        for (lines, expected) in [
            ("a1 b2 refs/heads/main", Ok(())),
            ("a1 b2 refs/heads/main\n000 tag refs/tags/v1", Ok(())),
            ("a1 000 refs/heads/main", Ok(())),
            ("a1 tag refs/heads/main", main(Refusal::NoCommit)),
            ("c3 b2 refs/heads/main", main(Refusal::Stale)),
            ("000 b2 refs/heads/main", main(Refusal::Stale)),
            ("c3 a1 refs/heads/main", main(Refusal::AlreadyDeployed)),
            ("a1 b2 refs/heads/main\nc3 b2 refs/heads/gone", Err(Refusal::Stale("gone".to_owned()))),
        ] {
            assert_eq!(check(&parse(lines), &current, &kinds), expected, "{lines}");
        }
    }
}
