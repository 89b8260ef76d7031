//! Selects the cluster and the app that a command applies to.

use super::{Cluster, Config, Git, Remote};

/// The app and cluster named by options and environment variables.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selector {
    /// From `-a`: a name, an id, or a git remote.
    pub(crate) app: Option<String>,
    /// From `FLYNN_APP`: a name or an id.
    pub(crate) app_variable: Option<String>,
    /// From `-c` or `FLYNN_CLUSTER`.
    pub(crate) cluster: Option<String>,
}

/// The cluster and app that a command applies to.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    pub(crate) cluster: Cluster,
    /// Commands that need no app ignore the error.
    pub(crate) app: Result<String, AppSelectionError>,
}

/// Why no cluster could be selected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClusterSelectionError {
    #[error("no clusters configured")]
    None,
    #[error("unknown cluster {0:?}")]
    Unknown(String),
}

/// Why no app could be selected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AppSelectionError {
    #[error("no app found, run from a repo with a flynn remote or specify one with -a")]
    NoRepository,
    #[error("no apps in git remotes")]
    NoRemote,
    #[error(
        "error: Multiple apps listed in git remotes, please specify one with the global -a option to disambiguate.\n\nAvailable Flynn remotes:\n{}",
        .0.join("\n")
    )]
    Ambiguous(Vec<String>),
    #[error("could not find git remote {0} in {1}")]
    UnknownRemote(String, String),
    #[error("could not find app name in {0} git remote")]
    ForeignRemote(String),
}

/// Selects cluster and app. The cluster of a git remote takes precedence over the default cluster.
///
/// # Errors
/// Fails if the named cluster is unknown or no cluster is configured.
pub(crate) fn select(config: &Config, selector: &Selector, git: &Git) -> Result<Selection, ClusterSelectionError> {
    let requested = selector.cluster.as_deref();
    let candidates = match requested {
        Some(name) => vec![config.find(name).ok_or_else(|| unknown(config, name))?],
        None => config.clusters.iter().collect(),
    };
    let (found, app) = match find_app(&candidates, selector, git) {
        Ok((cluster, app)) => (cluster, Ok(app)),
        Err(err) => (None, Err(err)),
    };
    let cluster = match (found, requested) {
        (Some(cluster), _) => cluster,
        (None, Some(_)) => candidates[0],
        (None, None) if config.default.is_empty() => config.clusters.first().ok_or(ClusterSelectionError::None)?,
        (None, None) => config.find(&config.default).ok_or_else(|| unknown(config, &config.default))?,
    };
    Ok(Selection { cluster: cluster.clone(), app })
}

fn unknown(config: &Config, name: &str) -> ClusterSelectionError {
    if config.clusters.is_empty() {
        ClusterSelectionError::None
    } else {
        ClusterSelectionError::Unknown(name.to_owned())
    }
}

type ClusterAndApp<'a> = (Option<&'a Cluster>, String);

fn find_app<'a>(
    clusters: &[&'a Cluster],
    selector: &Selector,
    git: &Git,
) -> Result<ClusterAndApp<'a>, AppSelectionError> {
    if let Some(name) = &selector.app {
        let remote = git.config(&format!("remote.{name}.url"));
        let of_remote = remote.and_then(|url| app_of(clusters, &url));
        return Ok(of_remote.map_or_else(|| (None, name.clone()), |(cluster, app)| (Some(cluster), app)));
    }
    if let Some(name) = &selector.app_variable {
        return Ok((None, name.clone()));
    }
    let remotes = git.remotes().ok_or(AppSelectionError::NoRepository)?;
    if let Some(name) = git.config("flynn.remote") {
        let Some(remote) = remotes.iter().find(|remote| remote.name == name) else {
            let directory =
                std::env::current_dir().map(|directory| directory.display().to_string()).unwrap_or_default();
            return Err(AppSelectionError::UnknownRemote(name, directory));
        };
        let (cluster, app) = app_of(clusters, &remote.url).ok_or(AppSelectionError::ForeignRemote(name))?;
        return Ok((Some(cluster), app));
    }
    let flynn_remotes = |remote: &'_ Remote| app_of(clusters, &remote.url).map(|found| (remote.name.clone(), found));
    let mut flynn_remotes: Vec<_> = remotes.iter().filter_map(flynn_remotes).collect();
    match flynn_remotes.len() {
        0 => Err(AppSelectionError::NoRemote),
        1 => {
            let (_, (cluster, app)) = flynn_remotes.remove(0);
            Ok((Some(cluster), app))
        }
        _ => Err(AppSelectionError::Ambiguous(flynn_remotes.into_iter().map(|(name, _)| name).collect())),
    }
}

/// Returns the cluster and app of a git URL, `<cluster's GitURL>/<app>.git`.
fn app_of<'a>(clusters: &[&'a Cluster], url: &str) -> Option<(&'a Cluster, String)> {
    // An empty GitURL would match every absolute path.
    clusters.iter().filter(|cluster| !cluster.git_url.is_empty()).find_map(|cluster| {
        let app = url.strip_prefix(&cluster.git_url)?.strip_prefix('/')?.strip_suffix(".git")?;
        Some((*cluster, app.to_owned()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(name: &str, domain: &str) -> Cluster {
        let git_url = if domain.is_empty() { String::new() } else { format!("https://git.{domain}") };
        Cluster { name: name.into(), git_url, controller_url: name.into(), ..Cluster::default() }
    }

    fn config() -> Config {
        let mut config = Config { default: "default".into(), ..Config::default() };
        for (name, domain) in [("first", "one.com"), ("default", "ex.com"), ("no-git", ""), ("short", "ex.co")] {
            config.add(cluster(name, domain), false).unwrap();
        }
        config
    }

    /// Returns the cluster and app selected in a repository with these remotes.
    fn selected(selector: &Selector, remotes: &[(&str, &str)], preferred: &str) -> (String, String) {
        let directory = tempfile::tempdir().unwrap();
        let git = Git::in_directory(directory.path());
        git.run(["init", "-q"]).unwrap();
        for (name, url) in remotes {
            git.run(["remote", "add", name, url]).unwrap();
        }
        if !preferred.is_empty() {
            git.run(["config", "flynn.remote", preferred]).unwrap();
        }
        match select(&config(), selector, &git) {
            Ok(selection) => (selection.cluster.name, selection.app.unwrap_or_else(|err| err.to_string())),
            Err(err) => (err.to_string(), String::new()),
        }
    }

    fn selector(app: &str, variable: &str, cluster: &str) -> Selector {
        let some = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        Selector { app: some(app), app_variable: some(variable), cluster: some(cluster) }
    }

    #[test]
    fn cluster_and_app_by_option_variable_and_remote() {
        let one = [("st", "https://git.one.com/myapp.git"), ("origin", "https://example.com/x.git")];
        let two = [("st", "https://git.one.com/myapp.git"), ("flynn", "https://git.ex.com/shop.git")];
        let several = "error: Multiple apps listed in git remotes, please specify one with the global -a option to disambiguate.\n\nAvailable Flynn remotes:\nflynn\nst";
        let nothing = selector("", "", "");
        for (name, selector, remotes, preferred, expected) in [
            ("cluster flag", selector("x", "", "short"), &one[..0], "", ("short", "x")),
            ("unknown cluster", selector("x", "", "nosuch"), &one[..0], "", ("unknown cluster \"nosuch\"", "")),
            ("app flag first", selector("x", "y", ""), &one, "", ("default", "x")),
            ("app variable", selector("", "y", ""), &one, "", ("default", "y")),
            ("name of a remote", selector("st", "", ""), &one, "", ("first", "myapp")),
            ("one remote", nothing.clone(), &one, "", ("first", "myapp")),
            ("two remotes", nothing.clone(), &two, "", ("default", several)),
            ("configured remote", nothing.clone(), &two, "st", ("first", "myapp")),
            ("remote of the cluster", selector("", "", "default"), &two, "", ("default", "shop")),
            ("foreign remote", nothing.clone(), &[("a", "/srv/a.git")], "", ("default", "no apps in git remotes")),
            ("no remote of the cluster", selector("", "", "short"), &two, "", ("short", "no apps in git remotes")),
            ("foreign", nothing, &one, "origin", ("default", "could not find app name in origin git remote")),
        ] {
            let (cluster, app) = selected(&selector, remotes, preferred);
            assert_eq!((cluster.as_str(), app.as_str()), expected, "{name}");
        }
        let missing = selected(&Selector::default(), &one, "gone").1;
        assert!(missing.starts_with("could not find git remote gone in /"), "{missing}");
    }

    #[test]
    fn outside_a_repository_an_app_must_be_named() {
        let directory = tempfile::tempdir().unwrap();
        let git = Git::in_directory(directory.path());
        let selection = select(&config(), &Selector::default(), &git).unwrap();
        assert_eq!((selection.cluster.name.as_str(), selection.app), ("default", Err(AppSelectionError::NoRepository)));
        let none = select(&Config::default(), &selector("", "", "x"), &git).unwrap_err();
        assert_eq!(none, ClusterSelectionError::None);
    }
}
