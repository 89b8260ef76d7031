//! Selects the cluster and the app that a command applies to.

use super::{Cluster, Config, Git, Remote};

/// The app and cluster named by options and environment variables.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wish {
    /// From `-a`: a name, an id, or a git remote.
    pub(crate) app: Option<String>,
    /// From `FLYNN_APP`: a name or an id.
    pub(crate) app_variable: Option<String>,
    /// From `-c` or `FLYNN_CLUSTER`.
    pub(crate) cluster: Option<String>,
}

/// The cluster and app that a command applies to.
#[derive(Clone, Debug)]
pub(crate) struct Choice {
    pub(crate) cluster: Cluster,
    /// Commands that need no app ignore the error.
    pub(crate) app: Result<String, NoApp>,
}

/// Why no cluster could be selected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NoCluster {
    #[error("no clusters configured")]
    None,
    #[error("unknown cluster {0:?}")]
    Unknown(String),
}

/// Why no app could be selected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NoApp {
    #[error("no app found, run from a repo with a flynn remote or specify one with -a")]
    NoRepository,
    #[error("no apps in git remotes")]
    NoRemote,
    #[error(
        "error: Multiple apps listed in git remotes, please specify one with the global -a option to disambiguate.\n\nAvailable Flynn remotes:\n{}",
        .0.join("\n")
    )]
    Several(Vec<String>),
    #[error("could not find git remote {0} in {1}")]
    UnknownRemote(String, String),
    #[error("could not find app name in {0} git remote")]
    ForeignRemote(String),
}

/// Selects cluster and app. The cluster of a git remote takes precedence over the default cluster.
///
/// # Errors
/// Fails if the named cluster is unknown or no cluster is configured.
pub(crate) fn choose(config: &Config, wish: &Wish, git: &Git) -> Result<Choice, NoCluster> {
    let wanted = wish.cluster.as_deref();
    let candidates = match wanted {
        Some(name) => vec![config.find(name).ok_or_else(|| unknown(config, name))?],
        None => config.clusters.iter().collect(),
    };
    let (found, app) = match find_app(&candidates, wish, git) {
        Ok((cluster, app)) => (cluster, Ok(app)),
        Err(err) => (None, Err(err)),
    };
    let cluster = match (found, wanted) {
        (Some(cluster), _) => cluster,
        (None, Some(_)) => candidates[0],
        (None, None) if config.default.is_empty() => config.clusters.first().ok_or(NoCluster::None)?,
        (None, None) => config.find(&config.default).ok_or_else(|| unknown(config, &config.default))?,
    };
    Ok(Choice { cluster: cluster.clone(), app })
}

fn unknown(config: &Config, name: &str) -> NoCluster {
    if config.clusters.is_empty() { NoCluster::None } else { NoCluster::Unknown(name.to_owned()) }
}

type ClusterAndApp<'a> = (Option<&'a Cluster>, String);

fn find_app<'a>(clusters: &[&'a Cluster], wish: &Wish, git: &Git) -> Result<ClusterAndApp<'a>, NoApp> {
    if let Some(name) = &wish.app {
        let remote = git.config(&format!("remote.{name}.url"));
        let of_remote = remote.and_then(|url| app_of(clusters, &url));
        return Ok(of_remote.map_or_else(|| (None, name.clone()), |(cluster, app)| (Some(cluster), app)));
    }
    if let Some(name) = &wish.app_variable {
        return Ok((None, name.clone()));
    }
    let remotes = git.remotes().ok_or(NoApp::NoRepository)?;
    if let Some(name) = git.config("flynn.remote") {
        let Some(remote) = remotes.iter().find(|remote| remote.name == name) else {
            let folder = std::env::current_dir().map(|folder| folder.display().to_string()).unwrap_or_default();
            return Err(NoApp::UnknownRemote(name, folder));
        };
        let (cluster, app) = app_of(clusters, &remote.url).ok_or(NoApp::ForeignRemote(name))?;
        return Ok((Some(cluster), app));
    }
    let ours = |remote: &'_ Remote| app_of(clusters, &remote.url).map(|found| (remote.name.clone(), found));
    let mut ours: Vec<_> = remotes.iter().filter_map(ours).collect();
    match ours.len() {
        0 => Err(NoApp::NoRemote),
        1 => {
            let (_, (cluster, app)) = ours.remove(0);
            Ok((Some(cluster), app))
        }
        _ => Err(NoApp::Several(ours.into_iter().map(|(name, _)| name).collect())),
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
    fn chosen(wish: &Wish, remotes: &[(&str, &str)], preferred: &str) -> (String, String) {
        let folder = tempfile::tempdir().unwrap();
        let git = Git::in_folder(folder.path());
        git.run(["init", "-q"]).unwrap();
        for (name, url) in remotes {
            git.run(["remote", "add", name, url]).unwrap();
        }
        if !preferred.is_empty() {
            git.run(["config", "flynn.remote", preferred]).unwrap();
        }
        match choose(&config(), wish, &git) {
            Ok(choice) => (choice.cluster.name, choice.app.unwrap_or_else(|err| err.to_string())),
            Err(err) => (err.to_string(), String::new()),
        }
    }

    fn wish(app: &str, variable: &str, cluster: &str) -> Wish {
        let some = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        Wish { app: some(app), app_variable: some(variable), cluster: some(cluster) }
    }

    #[test]
    fn cluster_and_app_by_option_variable_and_remote() {
        let one = [("st", "https://git.one.com/myapp.git"), ("origin", "https://example.com/x.git")];
        let two = [("st", "https://git.one.com/myapp.git"), ("flynn", "https://git.ex.com/shop.git")];
        let several = "error: Multiple apps listed in git remotes, please specify one with the global -a option to disambiguate.\n\nAvailable Flynn remotes:\nflynn\nst";
        let nothing = wish("", "", "");
        for (name, wish, remotes, preferred, expected) in [
            ("cluster flag", wish("x", "", "short"), &one[..0], "", ("short", "x")),
            ("unknown cluster", wish("x", "", "nosuch"), &one[..0], "", ("unknown cluster \"nosuch\"", "")),
            ("app flag first", wish("x", "y", ""), &one, "", ("default", "x")),
            ("app variable", wish("", "y", ""), &one, "", ("default", "y")),
            ("name of a remote", wish("st", "", ""), &one, "", ("first", "myapp")),
            ("one remote", nothing.clone(), &one, "", ("first", "myapp")),
            ("two remotes", nothing.clone(), &two, "", ("default", several)),
            ("configured remote", nothing.clone(), &two, "st", ("first", "myapp")),
            ("remote of the cluster", wish("", "", "default"), &two, "", ("default", "shop")),
            ("foreign remote", nothing.clone(), &[("a", "/srv/a.git")], "", ("default", "no apps in git remotes")),
            ("no remote of the cluster", wish("", "", "short"), &two, "", ("short", "no apps in git remotes")),
            ("foreign", nothing, &one, "origin", ("default", "could not find app name in origin git remote")),
        ] {
            let (cluster, app) = chosen(&wish, remotes, preferred);
            assert_eq!((cluster.as_str(), app.as_str()), expected, "{name}");
        }
        let missing = chosen(&Wish::default(), &one, "gone").1;
        assert!(missing.starts_with("could not find git remote gone in /"), "{missing}");
    }

    #[test]
    fn outside_a_repository_an_app_must_be_named() {
        let folder = tempfile::tempdir().unwrap();
        let git = Git::in_folder(folder.path());
        let choice = choose(&config(), &Wish::default(), &git).unwrap();
        assert_eq!((choice.cluster.name.as_str(), choice.app), ("default", Err(NoApp::NoRepository)));
        let none = choose(&Config::default(), &wish("", "", "x"), &git).unwrap_err();
        assert_eq!(none, NoCluster::None);
    }
}
