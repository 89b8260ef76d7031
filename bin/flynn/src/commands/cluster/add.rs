//! `flynn cluster add`

use super::git;
use crate::context::{self, Context};
use crate::failure::Failure;
use crate::local::Cluster;
use crate::output;
use crate::usage::Arguments;

/// Nothing is saved unless all steps succeed.
pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    if arguments.value("<key>").is_none() && context::variable(context::TOKEN_VARIABLE).is_none() {
        return Err(Failure::new("missing <key>: give the cluster's key after its domain, or a token in FLYNN_TOKEN"));
    }
    let cluster = cluster(arguments);
    context::address(&cluster)?;
    let mut config = context.config()?;
    config.add(cluster.clone(), arguments.has("--force"))?;
    let is_default = arguments.has("--default") || config.clusters.len() == 1;
    if is_default {
        config.default.clone_from(&cluster.name);
    }
    if !cluster.git_url.is_empty() || !cluster.docker_push_url.is_empty() {
        let ca_cert = context::controller(&cluster).await?.ca_cert().await?;
        git::set_up(context, &cluster, &ca_cert)?;
    }
    context.save(&config)?;
    let name = &cluster.name;
    output::message(&if is_default {
        format!("Cluster {name:?} added and set as default.")
    } else {
        format!("Cluster {name:?} added.")
    });
    Ok(())
}

fn cluster(arguments: &Arguments) -> Cluster {
    let value = |name: &str| arguments.value(name).unwrap_or_default();
    let domain = value("<domain>");
    // Users also paste the controller's URL.
    let domain = domain.strip_prefix("https://controller.").unwrap_or(domain).trim_end_matches('/');
    let url = |name: &str, part: &str| match arguments.value(name) {
        Some(url) => url.trim_end_matches('/').to_owned(),
        None => format!("https://{part}.{domain}"),
    };
    let mut cluster = Cluster {
        name: value("<cluster-name>").to_owned(),
        key: value("<key>").into(),
        tls_pin: value("--tls-pin").to_owned(),
        controller_url: format!("https://controller.{domain}"),
        image_url: url("--image-url", "images"),
        address: value("--address").to_owned(),
        dashboard_url: value("--dashboard-url").to_owned(),
        ..Cluster::default()
    };
    if !arguments.has("--no-git") {
        cluster.git_url = url("--git-url", "git");
    }
    if arguments.has("--docker") || arguments.has("--docker-push-url") {
        cluster.docker_push_url = url("--docker-push-url", "docker");
    }
    cluster
}
