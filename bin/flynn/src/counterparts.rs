//! Suggests the equivalent Flynn command when a user types an unsupported Heroku command.

/// Commands that work differently here, or that delete data. An entry covers the commands below it, and the first match counts.
const COUNTERPARTS: &[(&str, &str)] = &[
    ("addons:destroy", "flynn resource remove PROVIDER"),
    ("apps:destroy", "flynn delete"),
    ("buildpacks", "flynn env set BUILDPACK_URL=URL"),
    ("certs:add", "flynn route update DOMAIN -c CERTIFICATE -k KEY"),
    ("certs:update", "flynn route update DOMAIN -c CERTIFICATE -k KEY"),
    ("certs", "flynn route update DOMAIN --auto-tls"),
    ("console", "flynn run sh"),
    ("destroy", "flynn delete"),
    ("drains", "flynn cluster log-sink"),
    ("pg:backups:capture", "flynn pg dump -f FILE"),
    ("pg:backups:download", "flynn pg dump -f FILE"),
    ("pg:backups:restore", "flynn pg restore -f FILE"),
    ("pg:backups", "flynn backup"),
    ("pg:copy", "flynn resource clone SOURCE/postgres"),
    ("pg:pull", "flynn pg dump -f FILE"),
    ("pg:push", "flynn pg restore -f FILE"),
    // Removing the database first would fail for an app that needs one to start.
    ("pg:reset", "flynn resource add postgres --as NEW_NAME && flynn resource promote NEW_NAME"),
    ("ps:copy", "flynn cp web.1:FILE ."),
    ("ps:exec", "flynn exec web.1"),
    ("ps:forward", "flynn port-forward web.1 PORT"),
    ("ps:resize", "flynn limit set web memory=2GB"),
    ("ps:type", "flynn limit set web memory=2GB"),
    ("push", "git push flynn main"),
    ("redis:cli", "flynn redis redis-cli"),
    ("ssh", "flynn exec web.1"),
    ("status", "flynn ps"),
];

/// Returns what to type instead of another platform's command.
pub(crate) fn counterpart(name: &str) -> Option<&'static str> {
    let covers = |theirs: &str| name.strip_prefix(theirs).is_some_and(|rest| rest.is_empty() || rest.starts_with(':'));
    COUNTERPARTS.iter().find(|(theirs, _)| covers(theirs)).map(|(_, ours)| *ours)
}

/// Like [`counterpart`], for the app and the cluster that the line names. Otherwise a person who copies the command could delete
/// the data of the current folder's app instead.
pub(crate) fn counterpart_of_line(
    name: &str,
    rest: &[&str],
    app: Option<&str>,
    cluster: Option<&str>,
) -> Option<String> {
    let mut options = String::new();
    if let Some(cluster) = cluster {
        options += &format!("-c {cluster} ");
    }
    if let Some(app) = HerokuArguments::read(rest).target_app(name, app) {
        options += &format!("-a {app} ");
    }

    let commands = counterpart(name)?.split(" && ").map(|command| match command.strip_prefix("flynn ") {
        Some(words) => format!("flynn {options}{words}"),
        None if options.is_empty() => command.to_owned(),
        // The remote `flynn` leads to the folder's app.
        None => command.replace("git push flynn", "git push REMOTE"),
    });
    Some(commands.collect::<Vec<_>>().join(" && "))
}

/// The arguments of a Heroku command that can name an app.
#[derive(Default)]
struct HerokuArguments<'a> {
    app: Option<&'a str>,
    /// Our `-a` also takes the name of a git remote.
    remote: Option<&'a str>,
    /// Heroku's destructive commands take the name of their app as a confirmation.
    confirmed_app: Option<&'a str>,
    positional: Vec<&'a str>,
}

impl<'a> HerokuArguments<'a> {
    fn read(rest: &[&'a str]) -> Self {
        let mut arguments = Self::default();
        let mut words = rest.iter().copied().take_while(|word| *word != "--");
        while let Some(word) = words.next() {
            if !word.starts_with('-') {
                arguments.positional.push(word);
                continue;
            }

            let (option, attached_value) = split_option(word);
            let mut value = || attached_value.or_else(|| words.next());
            match option {
                "-a" | "--app" => arguments.app = value(),
                "-r" | "--remote" => arguments.remote = value(),
                "-c" | "--confirm" => arguments.confirmed_app = value(),
                // Their values must not count as positional arguments.
                "-e" | "--extensions" | "--exclude-table-data" => _ = value(),
                _ => {}
            }
        }
        arguments
    }

    /// Returns the app that Heroku's command would change. `global_app` is from our own option before the command.
    fn target_app(&self, command: &str, global_app: Option<&'a str>) -> Option<&'a str> {
        // These commands take their source first. `APP::DATABASE` names a database of another app than `--app`.
        let position = usize::from(matches!(command, "pg:copy" | "pg:push" | "pg:backups:restore"));
        let target = self.positional.get(position).copied();
        let owner_of_database = target.and_then(|target| target.split_once("::")).map(|(app, _)| app);

        let destroyed_app = target.filter(|_| matches!(command, "apps:destroy" | "destroy"));
        owner_of_database.or(destroyed_app).or(self.app).or(self.remote).or(global_app).or(self.confirmed_app)
    }
}

/// Separates an option from a value in the same word, as in `--app=shop`, `-a=shop` and `-ashop`.
fn split_option(word: &str) -> (&str, Option<&str>) {
    let parts = if word.starts_with("--") { word.split_once('=') } else { word.split_at_checked(2) };
    match parts {
        Some((option, value)) if !value.is_empty() => (option, Some(value.trim_start_matches('='))),
        _ => (word, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_who_wants_to_restore_is_not_told_to_overwrite_the_dump() {
        assert_eq!(counterpart("pg:backups:restore"), Some("flynn pg restore -f FILE"));
        assert_eq!(counterpart("pg:backups:download"), Some("flynn pg dump -f FILE"));
        // Heroku also takes the verb as a word of its own.
        assert_eq!(counterpart("pg:backups"), Some("flynn backup"));
    }
}
