//! `flynn docker`

mod login;
mod push;
mod release;
mod source;

use std::io::Write as _;
use std::process::{Command, Stdio};

use crate::context::Context;
use crate::failure::Failure;
use crate::local::Cluster;
use crate::output;
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn docker push <image>
       flynn docker set-login <registry> <user>
       flynn docker logout <registry>
       flynn docker login
       flynn docker set-login
       flynn docker logout
       flynn docker set-push-url [<url>]

Deploy container images

`push` deploys an image as process type `app`, which runs the image's command.
<image> is one of

	a file of `docker save`, or an OCI layout: a file or a directory
	an image that docker or podman has on this machine
	an image in a registry, such as `ghcr.io/acme/shop:v2`: fetched with the login
	that `docker login` or `podman login` has kept; with `http://` before it,
	without TLS

Only layers that the cluster lacks are sent.

`set-login` gives builds of the app a login for the registry of its base images, and asks
for the password, or reads it from the standard input; `logout` takes it away.

Without a registry, these and the others are for clusters before v20190425.0, which had one:
`login` and `set-login` log docker in there, `logout` out, `set-push-url` says where it is.

Examples:

	$ flynn create shop
	$ docker build -t shop . && flynn -a shop docker push shop
	$ flynn -a shop scale app=2
	$ flynn -a shop docker set-login ghcr.io me <token
";

const NOT_CONFIGURED: &str = "ERROR: Docker push URL not configured, set it with 'flynn docker set-push-url'";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    if let Some(registry) = arguments.value("<registry>") {
        return login::set(context, registry, arguments.value("<user>")).await;
    }
    let cluster = context.cluster()?.clone();
    match arguments.command()[..] {
        ["push"] => push::run(context, arguments.value("<image>").unwrap_or_default()).await,
        ["set-push-url"] => set_push_url(context, cluster, arguments.value("<url>")),
        ["logout"] => {
            docker(&["logout", host(&cluster)?], None)?;
            Ok(())
        }
        _ => {
            // The key goes through a pipe, because other users of the machine can see arguments.
            docker(&["login", "--username=user", "--password-stdin", host(&cluster)?], Some(cluster.key.expose()))?;
            output::message(&format!("Docker is logged in to cluster {:?}.", cluster.name));
            Ok(())
        }
    }
}

fn host(cluster: &Cluster) -> Result<&str, Failure> {
    let url = cluster.docker_push_url.as_str();
    if url.is_empty() { Err(Failure::new(NOT_CONFIGURED)) } else { Ok(url.trim_start_matches("https://")) }
}

fn docker(words: &[&str], input: Option<&str>) -> Result<(), Failure> {
    let to_error = |reason: String| Failure::new(format!("docker {}: {reason}", words[0]));
    let mut command = Command::new("docker");
    command.args(words).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|err| to_error(err.to_string()))?;
    if let (Some(mut stdin), Some(input)) = (child.stdin.take(), input) {
        // If docker exits early, its stderr has the reason.
        let _ = stdin.write_all(input.as_bytes());
    }
    let result = child.wait_with_output().map_err(|err| to_error(err.to_string()))?;
    let stderr = String::from_utf8_lossy(&result.stderr);
    if result.status.success() { Ok(()) } else { Err(to_error(stderr.trim().to_owned())) }
}

fn set_push_url(context: &Context, cluster: Cluster, url: Option<&str>) -> Result<(), Failure> {
    if url.is_none() && !cluster.docker_push_url.is_empty() {
        let text = format!("ERROR: refusing to overwrite the existing Docker push URL {:?}", cluster.docker_push_url);
        return Err(Failure::new(text).hint("name the URL to set another one"));
    }
    let url = url.map_or_else(|| cluster.controller_url.replacen("controller", "docker", 1), str::to_owned);
    let url = if url.starts_with("https://") { url } else { format!("https://{url}") };
    let mut config = context.config()?;
    if let Some(existing) = config.clusters.iter_mut().find(|existing| existing.name == cluster.name) {
        existing.docker_push_url = url;
    }
    context.save(&config)
}
