//! Builds the `flynn cluster add` command for a cluster.

use flynn_controller_client::Client as Controller;
use flynn_discoverd_client::Client as Discoverd;
use flynn_types::controller::Release;
use flynn_types::router::Route;
use flynn_types::setup::address_of_domain;

use crate::error::{Error, Result, ResultExt as _, failure};
use crate::records::pin;
use crate::template::shell_word;

/// Returns the `flynn cluster add` command. Works on any host while a controller runs.
///
/// # Errors
/// Fails if no controller is registered, or if its key or certificate cannot be read.
pub async fn add_command(discoverd: &Discoverd) -> Result<String, Error> {
    let controllers =
        discoverd.instances("controller").await.with_context(|| "ask discovery for the controller".into())?;
    let controller = controllers.first().ok_or_else(|| failure("no controller is registered"))?;
    let key =
        controller.meta.get("AUTH_KEY").ok_or_else(|| failure("the controller's registration has no AUTH_KEY"))?;
    let client = Controller::new(&format!("http://{}", controller.addr), key);
    let env = |release: &Release, name: &str| release.env.get(name).cloned().unwrap_or_default();
    let release =
        client.current_release("controller").await.with_context(|| "read the release of app controller".into())?;
    let domain = env(&release, "DEFAULT_ROUTE_DOMAIN");
    let address = env(&release, "DASHBOARD_ADDRESS");
    let is_trial = !address.is_empty() && address_of_domain(&domain).is_some();
    let add = if is_trial { format!("flynn cluster add --address {address}") } else { "flynn cluster add".to_owned() };

    // Automatic certificates change at each renewal, and clients trust their authority without a pin.
    if env(&release, "AUTO_TLS") == "true" && env(&release, "CA_CERT").is_empty() {
        return Ok(format!("{add} default {domain} {}", shell_word(key)));
    }
    let routes = client.app_routes("controller").await.with_context(|| "list the routes of app controller".into())?;
    let cert = match certificate_of_route(&routes, &format!("controller.{domain}")) {
        Some(cert) => cert.to_owned(),
        None => {
            let router =
                client.current_release("router").await.with_context(|| "read the release of app router".into())?;
            env(&router, "TLSCERT")
        }
    };
    if cert.is_empty() {
        return Err(failure(
            "neither the controller's route nor the release of app router (TLSCERT) has a certificate",
        ));
    }
    Ok(format!("{add} -p {} default {domain} {}", pin(&cert)?, shell_word(key)))
}

/// The certificate that routers present for a domain, unless it is their default one.
fn certificate_of_route<'a>(routes: &'a [Route], domain: &str) -> Option<&'a str> {
    let mut whole = routes.iter().filter(|route| route.domain == domain && matches!(&*route.path, "" | "/"));
    whole.find_map(|route| route.certificate.as_ref()).map(|found| &*found.cert).filter(|cert| !cert.is_empty())
}

#[cfg(test)]
mod tests {
    use flynn_types::router::Certificate;

    use super::*;

    #[test]
    fn the_clients_see_the_certificate_of_the_controllers_own_route() {
        let route = |domain: &str, path: &str, cert: &str| Route {
            domain: domain.into(),
            path: path.into(),
            certificate: (!cert.is_empty()).then(|| Certificate { cert: cert.into(), ..Certificate::default() }),
            ..Route::default()
        };
        let other = [route("dashboard.a.org", "/", "D"), route("controller.a.org", "/part/", "P")];
        let own = |cert| [&other[..], &[route("controller.a.org", "/", cert)]].concat();
        for (routes, cert) in [(own("C"), Some("C")), (own(""), None), (other.to_vec(), None)] {
            assert_eq!(certificate_of_route(&routes, "controller.a.org"), cert);
        }
    }
}
