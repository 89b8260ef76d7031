//! The command that makes a new server a host of this cluster.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use flynn_http::Failure;
use flynn_membership::api::JOIN_TOKEN_PATH;
use flynn_release::manifest::bundle_name;
use flynn_release::{Stamp, Version};
use flynn_types::maintenance::JoinCommand;

use crate::state::{Shared, refused, unavailable};

pub(crate) async fn command(State(shared): State<Arc<Shared>>) -> Result<Json<JoinCommand>, Failure> {
    let stamp =
        Stamp::own().ok_or_else(|| refused("the hosts were not installed from a release, so there is no installer"))?;
    let hosts = shared.cluster.hosts().await.map_err(unavailable)?;
    let peers: Vec<_> = hosts.iter().filter_map(|host| Some(host.addr.rsplit_once(':')?.0)).collect();
    let mut options = format!("--join {}", peers.join(","));

    let own = shared.cluster.host(&shared.own_host).await.map_err(unavailable)?;
    match own.api.send_json::<_, String>(Method::POST, JOIN_TOKEN_PATH, &()).await {
        Ok(token) => options.push_str(&format!(" --join-token {}", quote(&token))),
        // A cluster without a secret takes hosts without a token.
        Err(err) if err.is_not_found() => {}
        Err(err) => return Err(unavailable(err)),
    }

    let channel = shared.store.channel().map_err(unavailable)?;
    if channel != "stable" {
        options.push_str(&format!(" --channel {}", quote(&channel)));
    }

    let repository = shared.store.repository().map_err(unavailable)?;
    Ok(Json(install_command(stamp.version, repository.as_deref(), &options)))
}

/// The variable selects the cluster's version without pinning the new host to it.
fn install_command(version: Version, repository: Option<&str>, options: &str) -> JoinCommand {
    match repository.filter(|url| url.starts_with("https://") || url.starts_with("http://")) {
        Some(url) => {
            let url = url.trim_end_matches('/');
            let (installer, url) = (quote(&format!("{url}/install-flynn")), quote(url));
            let command =
                format!("curl -fsSL {installer} | sudo FLYNN_VERSION={version} bash -s -- --repo {url} {options}");
            JoinCommand { command, files: Vec::new() }
        }
        None => {
            let bundle = bundle_name(version);
            let command = format!("sudo ./install-flynn --tarball {bundle} {options}");
            JoinCommand { command, files: vec!["install-flynn".to_owned(), bundle] }
        }
    }
}

fn quote(word: &str) -> String {
    // Fails only for NUL, which no shell could take anyway.
    shlex::try_quote(word).map(String::from).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_host_gets_the_clusters_version_from_the_clusters_repository() {
        let version = "v20270101.0".parse().unwrap();
        let from_web = install_command(version, Some("https://example.com/a&b/"), "--join 10.0.0.1");
        assert_eq!(
            from_web.command,
            "curl -fsSL 'https://example.com/a&b/install-flynn' | sudo FLYNN_VERSION=v20270101.0 bash -s -- \
             --repo 'https://example.com/a&b' --join 10.0.0.1"
        );

        for repository in [None, Some("/srv/repository")] {
            let from_bundle = install_command(version, repository, "--join 10.0.0.1");
            assert_eq!(from_bundle.files, ["install-flynn", "flynn-v20270101.0.tar"]);
        }
    }
}
