//! A cluster with everything above the daemon: database, controller, scheduler, router and the rest.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use flynn_harness::{Cluster, ClusterOptions, Host, wait_until};
use flynn_types::controller::{App, Deployment, ExpandedFormation, Job, JobState, Release};
use flynn_types::image::Artifact;
use http::{Method, Request, StatusCode, header};
use serde_json::{Value, json};

use crate::{block_on, image, system_images};

/// The cluster's domain.
const DOMAIN: &str = "demo.localhost";
/// Key of the cluster's API.
pub const KEY: &str = "0123456789abcdef0123456789abcdef";
/// How long a change of a formation may take.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout of a request through a router, whose backend may have lost power.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_LEN: usize = 16 << 20;

/// A bootstrapped cluster.
#[derive(Debug)]
pub struct Platform {
    pub cluster: Cluster,
    /// The directory of the artifacts that it is bootstrapped from.
    pub images: PathBuf,
    /// Slows the continuous requests and writes down, for a long test that must leave the processors to the cluster.
    pub client_delay: Duration,
    /// The index of the host whose router gets the requests.
    router_host: AtomicUsize,
}

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub status: StatusCode,
    pub body: Bytes,
}

impl Response {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

impl Platform {
    /// Starts hosts and makes them a cluster.
    pub fn up(options: ClusterOptions) -> anyhow::Result<Self> {
        let platform = Self::hosts(options)?;
        platform.bootstrap()?;
        Ok(platform)
    }

    /// Starts hosts only.
    pub fn hosts(options: ClusterOptions) -> anyhow::Result<Self> {
        Self::hosts_with_images(options, system_images::small()?.to_owned())
    }

    fn hosts_with_images(mut options: ClusterOptions, images: PathBuf) -> anyhow::Result<Self> {
        options.shared_layers.extend(system_images::shared_layers(&images)?);
        let cluster = if options.start_daemons { crate::cluster(options)? } else { Cluster::up(options)? };
        Ok(Self { images, ..Self::installed_on(cluster) })
    }

    /// Takes hosts whose daemons the caller starts. A bootstrap takes those that are up. They pull all layers themselves.
    pub fn on(cluster: Cluster) -> anyhow::Result<Self> {
        Ok(Self { images: system_images::small()?.to_owned(), ..Self::installed_on(cluster) })
    }

    /// Takes hosts that get their images from an installed release.
    pub(crate) fn installed_on(cluster: Cluster) -> Self {
        Self {
            cluster,
            images: "/etc/flynn/images".into(),
            client_delay: Duration::ZERO,
            router_host: AtomicUsize::new(0),
        }
    }

    /// Starts a cluster of one host whose builds have all languages and reach their package registries.
    pub fn with_languages() -> anyhow::Result<Self> {
        let images = system_images::with_languages()?;
        let platform = Self::hosts_with_images(ClusterOptions { uplink: true, ..ClusterOptions::default() }, images)?;
        platform.bootstrap()?;
        Ok(platform)
    }

    /// Starts hosts whose bootstrap will have these images of database engines.
    pub fn hosts_with_engines(options: ClusterOptions, engines: &[&str]) -> anyhow::Result<Self> {
        Self::hosts_with_images(options, system_images::with_engines(engines)?)
    }

    /// Adds these images of database engines to the coming bootstrap.
    pub fn with_engines(self, engines: &[&str]) -> anyhow::Result<Self> {
        Ok(Self { images: system_images::with_engines(engines)?, ..self })
    }

    /// Builds an image of `images/` that has none of our programs.
    pub fn app_image(name: &str) -> anyhow::Result<Artifact> {
        Ok(flynn_image::Builder::new(image::config()).build(name, &flynn_image::Silent)?)
    }

    /// Builds the images ahead of [`Platform::bootstrap`].
    pub fn build_images() -> anyhow::Result<()> {
        system_images::small().map(drop)
    }

    /// An image of the platform, such as `postgres`.
    pub fn image(name: &str) -> anyhow::Result<Artifact> {
        let path = system_images::small()?.join(format!("{name}.json"));
        let text = std::fs::read(&path).with_context(|| format!("read {}", path.display()))?;
        Ok(serde_json::from_slice(&text)?)
    }

    /// Runs `flynn-host bootstrap` and returns its stderr.
    pub fn bootstrap(&self) -> anyhow::Result<String> {
        let output = self.bootstrap_command()?.output().context("run flynn-host bootstrap")?;
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(output.status.success(), "bootstrap failed:\n{printed}\n{}", self.cluster.logs());
        Ok(printed)
    }

    /// `flynn-host bootstrap` with all that it needs.
    pub fn bootstrap_command(&self) -> anyhow::Result<Command> {
        let host = self.cluster.host(0);
        let peers: Vec<_> = self.cluster.hosts().filter(Host::is_up).map(|host| host.ip().to_string()).collect();
        let mut command = host.command_in("flynn-host")?;
        command.args(["bootstrap", "--min-hosts", &peers.len().to_string(), "--peer-ips", &peers.join(",")]);
        command.arg("--images").arg(&self.images).arg("--state").arg(self.cluster.dir().join("bootstrap.json"));
        command.env("CLUSTER_DOMAIN", DOMAIN).env("CONTROLLER_KEY", KEY);
        Ok(command)
    }

    /// Requests go through the router of this host from now on. At first it is the first one.
    pub fn use_router_of(&self, host: usize) {
        self.router_host.store(host, Ordering::Relaxed);
    }

    /// Sends a GET to a subdomain of the cluster.
    pub fn get(&self, name: &str, path: &str) -> anyhow::Result<Response> {
        self.get_via(self.router_host.load(Ordering::Relaxed), name, path)
    }

    /// Sends a GET to a subdomain of the cluster through the router of `host`.
    pub fn get_via(&self, host: usize, name: &str, path: &str) -> anyhow::Result<Response> {
        self.request(host, &Self::domain(name), Method::GET, path, None)
    }

    /// The domain of a name.
    pub fn domain(name: &str) -> String {
        format!("{name}.{DOMAIN}")
    }

    /// Sends a request to the controller through the router.
    pub fn api(&self, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<Response> {
        self.api_via(self.router_host.load(Ordering::Relaxed), method, path, body)
    }

    /// Sends a request to the controller through the router of `host`.
    pub fn api_via(&self, host: usize, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<Response> {
        self.request(host, &Self::domain("controller"), method, path, body)
    }

    /// Calls the controller and returns the JSON body. Fails unless the status is 200.
    pub fn call(&self, method: Method, path: &str, body: Value) -> anyhow::Result<Value> {
        let body = Some(body).filter(|body| !body.is_null());
        let response = self.api(method.clone(), path, body.as_ref())?;
        ensure!(response.status == StatusCode::OK, "{method} {path}: {} {}", response.status, response.text());
        if response.body.is_empty() { Ok(Value::Null) } else { Ok(serde_json::from_slice(&response.body)?) }
    }

    /// Calls the controller with curl, as the documentation does.
    pub fn curl(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
        let host = self.cluster.host(0);
        let key = format!(":{KEY}");
        let body = body.to_string();
        let name = format!("Host: {}", Self::domain("controller"));
        let url = format!("http://{}{path}", host.ip());
        let response = host.output([
            "curl",
            "--silent",
            "--show-error",
            "--fail-with-body",
            "--request",
            method,
            "--user",
            &key,
            "--header",
            &name,
            "--header",
            "Content-Type: application/json",
            "--data",
            &body,
            &url,
        ])?;
        serde_json::from_str(&response).with_context(|| format!("{method} {path} answers {response:?}"))
    }

    /// A client of the controller, through the router.
    pub fn client(&self) -> anyhow::Result<flynn_http::Client> {
        let host = (header::HOST.to_string(), Self::domain("controller"));
        let client = flynn_http::Client::new(&self.cluster.host(0).url(80)?);
        Ok(client.with_headers([(&host.0, &host.1)]).with_basic_auth(KEY))
    }

    fn request(
        &self,
        router_host: usize,
        domain: &str,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<Response> {
        use base64::prelude::{BASE64_STANDARD, Engine as _};
        let url = self.cluster.host(router_host).url(80)?;
        let authorization = format!("Basic {}", BASE64_STANDARD.encode(format!(":{KEY}")));
        let body = body.map_or_else(Bytes::new, |body| body.to_string().into());
        let request = Request::builder()
            .method(method)
            .uri(format!("{url}{path}"))
            .header(header::HOST, domain)
            .header(header::AUTHORIZATION, authorization)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json")
            .body(body)?;
        let client = flynn_http::Client::new(&url).with_timeout(REQUEST_TIMEOUT);
        let response = block_on(client.send_as_is(request, MAX_RESPONSE_LEN))?;
        Ok(Response { status: response.status(), body: response.into_body() })
    }

    /// Creates an app.
    pub fn create_app(&self, name: &str) -> anyhow::Result<App> {
        Ok(serde_json::from_value(self.call(Method::POST, "/apps", json!({"name": name}))?)?)
    }

    /// Creates a release of an app whose type `web` runs a shell script in busybox, with port 8080 as service
    /// `<app>-web`.
    pub fn release(&self, app: &App, script: &str) -> anyhow::Result<Release> {
        self.release_of(app, image::busybox(), Self::web(app, script))
    }

    /// The process type `web` of [`Platform::release`].
    pub fn web(app: &App, script: &str) -> Value {
        let service = format!("{}-web", app.name);
        // Busybox starts a process for each check. A job that is starting is checked more often anyway.
        let check = json!({"type": "http", "interval": 1_000_000_000, "threshold": 1, "kill_down": false});
        json!({
            "args": ["/bin/sh", "-c", script],
            "ports": [{"port": 8080, "proto": "tcp", "service": {"name": service, "create": true, "check": check}}],
            "service": service,
        })
    }

    /// Creates a release of this image and type `web`.
    pub fn release_of(&self, app: &App, image: &Artifact, process: Value) -> anyhow::Result<Release> {
        let artifact = self.call(Method::POST, "/artifacts", serde_json::to_value(image)?)?;
        let artifact: Artifact = serde_json::from_value(artifact)?;
        let other = json!({"args": ["/bin/sh", "-c", "sleep 1000"]});
        let release = json!({
            "app_id": app.id,
            "artifacts": [artifact.id],
            "processes": {"web": process, "other": other},
        });
        Ok(serde_json::from_value(self.call(Method::POST, "/releases", release)?)?)
    }

    /// Starts the app `shop` as a static site in the image `slugrunner`, which serves many requests at little cost.
    pub fn start_shop(&self, slugrunner: &Artifact, jobs: usize) -> anyhow::Result<App> {
        let shop = self.create_app("shop")?;
        let script = "mkdir /tmp/www; echo shop >/tmp/www/index.html; exec /runner/static /tmp/www";
        let release = self.release_of(&shop, slugrunner, Self::web(&shop, script))?;
        self.set_release(&shop, &release)?;
        self.scale(&shop, &release, "web", jobs)?;
        self.wait_for_response("shop", "shop", CHANGE_TIMEOUT)?;
        Ok(shop)
    }

    /// Makes a release the current one without a deployment.
    pub fn set_release(&self, app: &App, release: &Release) -> anyhow::Result<()> {
        self.call(Method::PUT, &format!("/apps/{}/release", app.id), json!({"id": release.id})).map(drop)
    }

    /// Scales a type of a release and waits until the scheduler says that it is done.
    pub fn scale(&self, app: &App, release: &Release, kind: &str, count: usize) -> anyhow::Result<()> {
        let path = format!("/apps/{}/formations/{}", app.id, release.id);
        self.call(Method::PUT, &path, json!({"processes": {kind: count}}))?;
        wait_until(CHANGE_TIMEOUT, &format!("{kind} of {} is scaled to {count}", app.name), || {
            let formation = self.call(Method::GET, &format!("{path}?expand=true"), Value::Null);
            let formation = formation.map_err(|err| format!("{err:#}"))?;
            let formation: ExpandedFormation = serde_json::from_value(formation).map_err(|err| err.to_string())?;
            if formation.pending_scale_request.is_none() {
                return Ok(());
            }
            let jobs = self.jobs(app).map_err(|err| format!("{err:#}"))?;
            Err(jobs
                .iter()
                .map(|job| format!("{} {:?} {:?}; ", job.kind, job.state, job.host_error))
                .collect::<String>())
        })
    }

    /// Starts the deployment of a release.
    pub fn start_deploy(&self, app: &App, release: &Release) -> anyhow::Result<Deployment> {
        let deployment = self.call(Method::POST, &format!("/apps/{}/deploy", app.id), json!({"id": release.id}))?;
        Ok(serde_json::from_value(deployment)?)
    }

    /// Waits until a deployment finishes, and returns its status.
    pub fn wait_until_deployed(&self, deployment: &Deployment, limit: Duration) -> anyhow::Result<String> {
        wait_until(limit, "the deployment ends", || {
            let now = self.call(Method::GET, &format!("/deployments/{}", deployment.id), Value::Null);
            let now = now.map_err(|err| format!("{err:#}"))?;
            match now["status"].as_str() {
                Some(status @ ("complete" | "failed")) => Ok(status.to_owned()),
                _ => Err(now.to_string()),
            }
        })
    }

    /// Waits until an app responds with this text.
    pub fn wait_for_response(&self, name: &str, text: &str, limit: Duration) -> anyhow::Result<()> {
        wait_until(limit, &format!("{name} answers {text}"), || {
            let response = self.get(name, "/").map_err(|err| format!("{err:#}"))?;
            let seen = (response.status, response.text().trim().to_owned());
            if seen == (StatusCode::OK, text.to_owned()) { Ok(()) } else { Err(format!("{seen:?}")) }
        })
    }

    /// Waits until the status service finds all components healthy.
    pub fn wait_until_healthy(&self, limit: Duration) -> anyhow::Result<()> {
        wait_until(limit, "the cluster is healthy", || {
            let response = self.get("status", "/").map_err(|err| format!("{err:#}"))?;
            if response.status == StatusCode::OK {
                Ok(())
            } else {
                Err(format!("{} {}", response.status, response.text()))
            }
        })
    }

    /// How many jobs of a release are up.
    pub fn up_jobs(&self, app: &App, release: &Release) -> anyhow::Result<usize> {
        let jobs = self.jobs(app)?;
        Ok(jobs.iter().filter(|job| job.release_id == release.id && job.state == Some(JobState::Up)).count())
    }

    /// Jobs of an app as the controller has them.
    pub fn jobs(&self, app: &App) -> anyhow::Result<Vec<Job>> {
        let jobs = self.call(Method::GET, &format!("/apps/{}/jobs", app.id), Value::Null)?;
        Ok(serde_json::from_value(jobs)?)
    }
}

/// Returns a script for [`Platform::release`] that serves `text` over HTTP.
pub fn server(text: &str) -> String {
    format!("mkdir /www && echo {text} > /www/index.html && echo serving {text} && exec httpd -f -p 8080 -h /www")
}
