//! `flynn cluster certificate`

use std::time::Duration;

use flynn_catalogue::Catalogue;
use flynn_controller_client::Client;
use flynn_types::controller::TlsCert;
use flynn_types::router::{Route, RouteKind};
use flynn_types::setup::address_of_domain;
use tokio::time::Instant;

use super::{git, pin};
use crate::commands::route::certificate;
use crate::context::{self, Context};
use crate::failure::Failure;
use crate::leaf::Leaf;
use crate::local::Cluster;
use crate::usage::Arguments;
use crate::{deploy, output, text_file};

/// How long the routers may take to serve the new certificate.
const ROUTER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Each step can be repeated. The routes come first, because the controller checks the certificate there.
pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let mut cluster = context.cluster()?.clone();
    let controller = context.controller().await?.with_secrets(&["DEFAULT_ROUTE_DOMAIN", "TLSCERT"]);
    let domain = controller.current_release("controller").await?.env.remove("DEFAULT_ROUTE_DOMAIN").unwrap_or_default();
    let new = choose(arguments, &domain)?;
    let old = controller.current_release("router").await?.env.remove("TLSCERT").unwrap_or_default();
    let routes = routes_to_change(&controller, &old, &domain).await?;
    let changes_controller = routes.last().is_some_and(|(app, _)| *app == "controller");
    let is_served_to_us = changes_controller && !uses_other_name(&controller, &cluster, &routes).await?;
    for (app, route) in routes {
        let route = Route { certificate: None, tls_cert: new.cert.clone(), tls_key: new.key.clone(), ..route };
        controller.update_route(&app, "http", &route.id, &route).await?;
    }
    if is_served_to_us {
        // Without a pin, the client trusts only public authorities.
        if !cluster.tls_pin.is_empty() || !new.ca_cert.is_empty() {
            cluster.tls_pin.clone_from(&new.pin);
            context.save_cluster(&cluster)?;
        }
        git::remove_config(context, &cluster);
        git::set_up(context, &cluster, &new.ca_cert)?;
        wait_until_served(&cluster, &new.pin).await?;
    }
    if changes_controller {
        output::print_line("restarting the controller")?;
        let controller = context::controller(&cluster).await?;
        deploy::change_env(&controller, "controller", |env| drop(env.insert("CA_CERT".into(), new.ca_cert))).await?;
    }
    output::print_line("restarting the routers")?;
    let pair = [("TLSCERT".to_owned(), new.cert), ("TLSKEY".to_owned(), new.key)];
    deploy::change_env(&context::controller(&cluster).await?, "router", |env| env.extend(pair)).await?;
    output::print_line(&format!("The certificate's pin is now {}. Others type `flynn cluster update-pin`.", new.pin))
}

/// Returns the user's certificate, or else issues one.
fn choose(arguments: &Arguments, domain: &str) -> Result<TlsCert, Failure> {
    let failed = |err: flynn_certificate::CertificateError| Failure::new(err.to_string());
    let Some((cert, key)) = certificate::read_files(arguments.value("--tls-cert"), arguments.value("--tls-key"))?
    else {
        let mut names = vec![domain.to_owned(), format!("*.{domain}")];
        names.extend(address_of_domain(domain).map(|address| address.to_string()));
        return flynn_certificate::issue(&names).map_err(failed);
    };
    check_names(&cert, domain)?;
    let read = |path| text_file::read_pem(path).map_err(|err| Failure::new(format!("{path}: {err}")));
    let ca_cert = arguments.value("--ca-cert").map(read).transpose()?.unwrap_or_default();
    Ok(TlsCert { ca_cert, pin: flynn_certificate::pin(&cert).map_err(failed)?, cert, key })
}

/// Refuses a certificate for other names. A client with a pin would not notice, but git and browsers would fail.
fn check_names(cert: &str, domain: &str) -> Result<(), Failure> {
    let wildcard = format!("*.{domain}");
    let required = [format!("controller.{domain}"), format!("git.{domain}")];
    if let Some(name) = required.iter().find(|name| lacks_name(cert, name)) {
        return Err(Failure::new(format!("nothing was changed: the certificate is not valid for {name}"))
            .hint(format!("the cluster needs a certificate for {wildcard}")));
    }

    if lacks_name(cert, &wildcard) {
        output::message(&format!(
            "Warning: the certificate is not valid for {wildcard}, so browsers refuse it for new apps."
        ));
    }
    Ok(())
}

/// Whether the first certificate in a file has a list of alternative names, and that list does not cover this name.
fn lacks_name(cert: &str, name: &str) -> bool {
    let has_list = Leaf::of_chain(cert).is_some_and(|leaf| leaf.has_alternative_names);
    has_list && !flynn_certificate::is_valid_for(cert, name)
}

/// Whether the client reaches the controller through a route that keeps its certificate, such as that of an earlier domain.
async fn uses_other_name(controller: &Client, cluster: &Cluster, changed: &[(String, Route)]) -> Result<bool, Failure> {
    let url = url::Url::parse(&cluster.controller_url).ok();
    let is_ours = |route: &Route| url.as_ref().and_then(url::Url::host_str) == Some(&route.domain);
    let has_route = controller.app_routes("controller").await?.iter().any(is_ours);
    Ok(has_route && !changed.iter().any(|(_, route)| is_ours(route)))
}

/// Returns the routes with their apps. Those of the controller are last: the client's pin fails once they have changed.
async fn routes_to_change(controller: &Client, old: &str, domain: &str) -> Result<Vec<(String, Route)>, Failure> {
    // Until a cluster has its own domain, its dashboard is at the bare address, and clients have one pin for both.
    let address = address_of_domain(domain).map(|address| address.to_string());
    let is_in_domain = |route: &Route| {
        route.domain.split_once('.').is_some_and(|(_, rest)| rest == domain) || address.as_ref() == Some(&route.domain)
    };
    let can_change = |route: &Route| {
        route.kind == RouteKind::Http && route.managed_certificate_domain.is_empty() && is_in_domain(route)
    };
    let mut apps = controller.apps().await?;
    apps.sort_by_key(|app| app.name == "controller");
    let mut routes = Vec::new();
    for app in apps {
        let has_old = |route: &Route| {
            Catalogue::own().takes_cluster_key(&route.service) && app.is_system()
                || route.key_pair().is_some_and(|(it, _)| it.trim() == old.trim())
        };
        let of_app = controller.app_routes(&app.id).await?.into_iter().filter(|it| can_change(it) && has_old(it));
        routes.extend(of_app.map(|route| (app.name.clone(), route)));
    }
    Ok(routes)
}

async fn wait_until_served(cluster: &Cluster, expected: &str) -> Result<(), Failure> {
    let deadline = Instant::now() + ROUTER_TIMEOUT;
    while pin::of(&pin::fetch_certificate(cluster).await?) != expected {
        if Instant::now() > deadline {
            let text = format!("{} does not serve the new certificate", cluster.controller_url);
            return Err(Failure::new(text).hint("does a load balancer in front of the cluster have its own?"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
