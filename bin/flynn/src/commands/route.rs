//! `flynn route`

pub(super) mod certificate;
mod domain;
mod open_paths;
mod options;

use std::io::IsTerminal as _;

use flynn_controller_client::Client;
use flynn_types::router::{Route, RouteKind, RoutePolicy};
use serde_json::{Value, json};

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn route [--json]
       flynn route add http [-s <service>] [-p <port>] [-c <tls-cert>] [-k <tls-key>]
         [--certificate <file>] [--key <file>] [--auto-tls] [--sticky] [--leader] [--no-leader]
         [--no-drain-backends] [--disable-keep-alives]
         [--https-redirect] [--hsts <age>] [--max-body <size>] [--backend-protocol <name>]
         [--maintenance] [--redirect-to <url>] [--basic-auth <users>] [--allow <networks>]
         [--compress] <domain>
       flynn route add tcp [-s <service>] [-p <port>] [--leader] [--no-drain-backends]
         [--proxy-protocol <version>]
       flynn route add udp [-s <service>] [-p <port>] [--leader] [--no-drain-backends]
       flynn route update <id> [-s <service>] [-c <tls-cert>] [-k <tls-key>]
         [--certificate <file>] [--key <file>] [--auto-tls] [--no-auto-tls] [--sticky] [--no-sticky]
         [--leader] [--no-leader] [--disable-keep-alives] [--enable-keep-alives]
         [--https-redirect] [--hsts <age>] [--max-body <size>] [--backend-protocol <name>]
         [--maintenance] [--redirect-to <url>] [--basic-auth <users>] [--allow <networks>]
         [--compress] [--no-https-redirect] [--no-maintenance] [--no-compress]
         [--proxy-protocol <version>] [-p <port>] [--path <path>]
       flynn route show <id>
       flynn route log on
       flynn route log off
       flynn route remove <id>

Show and change how an app is reached from outside

A <domain> may end with a path: `example.com/docs/`. Instead of its <id>, a route may be named by
its domain and path, too. Certificate and key are files in PEM,
or `-` to read both from standard input.
`log on` adds a line for each request to the app's log.
The value `none` turns an option off.

Options:
  -s, --service=<service>  service that gets the requests, `<app>-web` by default
  -p, --port=<port>        port of the cluster, if it is not a usual one
  -c, --tls-cert=<tls-cert>  file with the certificate
  -k, --tls-key=<tls-key>    file with its key
  --certificate=<file>     the same as --tls-cert
  --key=<file>             the same as --tls-key
  --auto-tls               the cluster gets a certificate by itself, and renews it
  --no-auto-tls            turn automatic certificates off
  --sticky                 send each browser to the same job
  --no-sticky              turn sticky sessions off
  --leader                 only the service's leader gets requests
  --no-leader              all jobs do
  --no-drain-backends      do not wait for open requests when a job ends
  --disable-keep-alives    a new connection to the job for each request
  --enable-keep-alives     connections are used again
  --https-redirect         redirect HTTP to HTTPS
  --no-https-redirect      serve HTTP too
  --hsts=<age>             seconds for which browsers use only HTTPS: 31536000,subdomains,preload
  --max-body=<size>        refuse larger uploads, such as 100MB
  --backend-protocol=<name>   http1, or h2c for gRPC
  --proxy-protocol=<version>  v1 or v2: tell the job the address of a TCP client
  --path=<path>            move the route to another path of its domain
  --maintenance            answer with a maintenance page
  --no-maintenance         end the maintenance
  --redirect-to=<url>      redirect to this domain or URL, keeping path and query
  --basic-auth=<users>     ask for a password: NAME:PASSWORD, or NAME,NAME to type theirs
  --allow=<networks>       refuse other clients: 192.0.2.7,10.0.0.0/8
  --compress               compress text responses with gzip
  --no-compress            leave responses as they are
  --json                   as JSON
";

/// Returns the name of a route kind in ids and paths.
fn kind_name(kind: RouteKind) -> &'static str {
    match kind {
        RouteKind::Http => "http",
        RouteKind::Tcp => "tcp",
    }
}

/// Returns the id that commands accept, such as `http/<uuid>`.
pub(super) fn id(route: &Route) -> String {
    format!("{}/{}", kind_name(route.kind), route.id)
}

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    match arguments.command()[..] {
        ["add", "http"] => add_http(context, arguments).await,
        ["add", "tcp"] => add_port(context, arguments, "").await,
        ["add", "udp"] => add_port(context, arguments, Route::UDP).await,
        ["update"] => update(context, arguments).await,
        ["show"] => show(context, arguments.value("<id>").unwrap_or_default()).await,
        ["log", state] => log_requests(context, state == "on").await,
        ["remove"] => remove(context, arguments.value("<id>").unwrap_or_default()).await,
        _ => list(context, arguments.has("--json")).await,
    }
}

async fn list(context: &Context, as_json: bool) -> Result<(), Failure> {
    let routes = context.controller().await?.app_routes(context.app()?).await?;
    if as_json {
        let routes: Vec<_> = routes.into_iter().map(Route::without_key).collect();
        return output::print_json(&routes);
    }
    // Scripts expect six columns.
    let columns = ["ROUTE", "SERVICE", "ID", "STICKY", "LEADER", "PATH", "TLS"];
    let is_terminal = std::io::stdout().is_terminal();
    let shown = if is_terminal { columns.len() } else { columns.len() - 1 };
    let mut table = Table::with_header(columns.into_iter().take(shown));
    for route in &routes {
        let is_http = route.kind == RouteKind::Http;
        let only_http = |text: &str| if is_http { text.to_owned() } else { String::new() };
        let cells = [
            external(route, is_terminal),
            route.service.clone(),
            id(route),
            only_http(if route.sticky { "true" } else { "false" }),
            route.leader.to_string(),
            only_http(&route.path),
            only_http(tls(route)),
        ];
        table.row(cells.into_iter().take(shown).map(Cell::from));
    }
    table.print()
}

/// Returns the route's external address. Scripts get the domain in Punycode, as it is stored.
fn external(route: &Route, is_terminal: bool) -> String {
    let port = if route.port == 0 { String::new() } else { format!(":{}", route.port) };
    match route.kind {
        RouteKind::Tcp if route.is_udp() => format!("udp{port}"),
        RouteKind::Tcp => format!("tcp{port}"),
        RouteKind::Http => {
            let scheme = if tls(route) == "none" { "http" } else { "https" };
            let domain = if is_terminal { domain::to_unicode(&route.domain) } else { route.domain.clone() };
            format!("{scheme}:{domain}{port}")
        }
    }
}

fn tls(route: &Route) -> &'static str {
    if !route.managed_certificate_domain.is_empty() {
        "auto"
    } else if route.certificate.is_some() || !route.tls_cert.is_empty() {
        "manual"
    } else {
        "none"
    }
}

/// Serializes a route with extra fields that must be sent even when they are false or empty.
fn request_body(route: &Route, more: &[(&str, Value)]) -> Result<Value, Failure> {
    let mut body = serde_json::to_value(route).map_err(|err| Failure::new(err.to_string()))?;
    for (name, value) in more {
        body[*name] = value.clone();
    }
    Ok(body)
}

fn port(arguments: &Arguments) -> Result<u16, Failure> {
    let Some(text) = arguments.value("--port") else { return Ok(0) };
    text.parse().map_err(|_| Failure::new(format!("{text:?} is not a port")))
}

async fn service(controller: &Client, app: &str, arguments: &Arguments) -> Result<String, Failure> {
    if let Some(service) = arguments.value("--service") {
        return Ok(service.to_owned());
    }
    // `app` may be an id.
    let name = controller.app(app).await?.map_or_else(|| app.to_owned(), |app| app.name);
    Ok(format!("{name}-web"))
}

async fn add_http(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let (certificate, key) = certificate::read(arguments)?.unwrap_or_default();
    let auto = arguments.has("--auto-tls");
    let app = context.app()?;
    let controller = context.controller().await?;
    if auto {
        require_acme(&controller).await?;
    }
    let address = arguments.value("<domain>").unwrap_or_default();
    if let Some(rest) = ["http://", "https://"].iter().find_map(|scheme| address.strip_prefix(scheme)) {
        return Err(Failure::new(format!("a route has no scheme: give the domain as {rest:?}")));
    }
    let (domain, path) = match address.find('/') {
        Some(at) => address.split_at(at),
        None => (address, ""),
    };
    let mut route = Route {
        kind: RouteKind::Http,
        service: service(&controller, app, arguments).await?,
        port: port(arguments)?,
        leader: arguments.has("--leader"),
        domain: domain.to_owned(),
        path: domain::decode_path(path)?,
        sticky: arguments.has("--sticky"),
        disable_keep_alives: arguments.has("--disable-keep-alives"),
        tls_cert: certificate,
        tls_key: key,
        managed_certificate_domain: if auto { domain.to_owned() } else { String::new() },
        ..Route::default()
    };
    options::apply(arguments, &mut route)?;
    let drains = json!(!arguments.has("--no-drain-backends"));
    let log_requests = controller.app_route_policies(app).await?.values().any(|policy| policy.log_requests);
    let policy = options::policy(arguments, RoutePolicy { log_requests, ..RoutePolicy::default() })?;
    let created = controller
        .create_route_with_policy(app, &request_body(&route, &[("drain_backends", drains)])?, Some(&policy))
        .await?;
    certificate::warn_if_unusable(&route.tls_cert, &created.domain);
    open_paths::warn(&controller, app, &created).await;
    output::print_line(&format!("http/{}", created.id))
}

async fn require_acme(controller: &Client) -> Result<(), Failure> {
    let config = match controller.acme_config().await {
        // Only a cluster administrator may read the settings. The controller checks them again for the route.
        Err(err) if err.status() == Some(403) => return Ok(()),
        config => config?,
    };
    if config.is_some_and(|config| config.enabled) {
        return Ok(());
    }

    let failure = Failure::new("ACME/Let's Encrypt is not enabled for this cluster.");
    Err(failure.hint("an operator enables it; until then, bring a certificate with --tls-cert and --tls-key"))
}

async fn add_port(context: &Context, arguments: &Arguments, proxy_protocol: &str) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let mut route = Route {
        kind: RouteKind::Tcp,
        proxy_protocol: proxy_protocol.to_owned(),
        service: service(&controller, app, arguments).await?,
        port: port(arguments)?,
        leader: arguments.has("--leader"),
        ..Route::default()
    };
    options::apply(arguments, &mut route)?;
    let drains = json!(!arguments.has("--no-drain-backends"));
    let created = controller.create_route(app, &request_body(&route, &[("drain_backends", drains)])?).await?;
    print_tcp(&created)
}

fn print_tcp(route: &Route) -> Result<(), Failure> {
    let protocol = if route.is_udp() { "UDP " } else { "" };
    output::print_line(&format!("tcp/{} listening on {protocol}port {}", route.id, route.port))
}

/// Kind and id of `http/<id>` or `tcp/<id>`, or of the one route with this domain.
async fn reference(controller: &Client, app: &str, text: &str) -> Result<(&'static str, String), Failure> {
    let (kind, id) = text.split_once('/').unwrap_or((text, ""));
    if let Some(name) = [RouteKind::Http, RouteKind::Tcp].into_iter().map(kind_name).find(|name| *name == kind) {
        return Ok((name, id.to_owned()));
    }
    if !kind.contains('.') {
        return Err(Failure::new(format!("Route type {kind} not supported."))
            .hint("ids look like http/… and tcp/…; see `flynn route`"));
    }
    let routes = controller.app_routes(app).await?;
    match domain::find(&routes, text)[..] {
        [route] => Ok((kind_name(route.kind), route.id.clone())),
        [] => Err(Failure::new(format!("the app has no route {text}")).hint("`flynn route` lists its routes")),
        _ => Err(Failure::new(format!("the app has several routes {text}"))
            .hint("name one by its id, which `flynn route` shows, or by its path: example.com/ or example.com/docs/")),
    }
}

async fn update(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let (kind, id) = reference(&controller, app, arguments.value("<id>").unwrap_or_default()).await?;
    if kind == "tcp" && !["--service", "--proxy-protocol", "--port"].iter().any(|option| arguments.has(option)) {
        return Err(Failure::new("No service name given"));
    }
    let pair = certificate::read(arguments)?;
    let found = controller.route(app, kind, &id).await?;
    let mut route = found.ok_or_else(|| Failure::new("controller: resource not found"))?;
    // The controller leaves the certificate unchanged if none is sent.
    route.certificate = None;
    route.tls_cert = String::new();
    route.tls_key = String::new();
    if let Some(service) = arguments.value("--service") {
        service.clone_into(&mut route.service);
    }
    for (field, on, off) in [
        (&mut route.sticky, "--sticky", "--no-sticky"),
        (&mut route.leader, "--leader", "--no-leader"),
        (&mut route.disable_keep_alives, "--disable-keep-alives", "--enable-keep-alives"),
    ] {
        *field = (*field || arguments.has(on)) && !arguments.has(off);
    }
    if let Some((certificate, key)) = pair {
        route.tls_cert = certificate;
        route.tls_key = key;
    }
    options::apply(arguments, &mut route)?;
    if arguments.has("--port") {
        route.port = port(arguments)?;
    }
    if let Some(path) = arguments.value("--path") {
        route.path = domain::decode_path(path)?;
    }

    let before = controller.app_route_policies(app).await?.remove(&id).unwrap_or_default();
    let policy = options::policy(arguments, before.clone())?;
    if policy != before {
        controller.set_route_policy(app, &id, &policy).await?;
    }

    let mut more = Vec::new();
    if arguments.has("--auto-tls") {
        require_acme(&controller).await?;
        more.push(("managed_certificate_domain", json!(route.domain)));
    } else if arguments.has("--no-auto-tls") {
        more.push(("managed_certificate_domain", json!("")));
    }
    let changed = controller.update_route(app, kind, &id, &request_body(&route, &more)?).await?;
    certificate::warn_if_unusable(&route.tls_cert, &changed.domain);
    if !route.tls_cert.is_empty() && !changed.managed_certificate_domain.is_empty() {
        output::message("The route still serves its automatic certificate. To serve yours, add --no-auto-tls.");
    }
    if policy != before || arguments.has("--path") {
        open_paths::warn(&controller, app, &changed).await;
    }
    if kind == "tcp" { print_tcp(&changed) } else { output::print_line(&format!("updated http/{}", changed.id)) }
}

async fn show(context: &Context, text: &str) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let (kind, id) = reference(&controller, app, text).await?;
    let route =
        controller.route(app, kind, &id).await?.ok_or_else(|| Failure::new(format!("the app has no route {text}")))?;
    options::print(&route, &controller.app_route_policies(app).await?.remove(&id).unwrap_or_default())
}

async fn log_requests(context: &Context, log_requests: bool) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let mut policies = controller.app_route_policies(app).await?;
    for route in controller.app_routes(app).await?.iter().filter(|route| route.kind == RouteKind::Http) {
        let policy = RoutePolicy { log_requests, ..policies.remove(&route.id).unwrap_or_default() };
        controller.set_route_policy(app, &route.id, &policy).await?;
    }
    Ok(())
}

async fn remove(context: &Context, text: &str) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let (kind, id) = reference(&controller, app, text).await?;
    if !controller.delete_route(app, kind, &id).await? {
        return Err(Failure::new("controller: resource not found").hint("`flynn route` lists the routes of the app"));
    }
    output::print_line(&format!("Route {text} removed."))
}
