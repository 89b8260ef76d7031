//! A running router with its sources and registrations. Only the listening sockets outlive it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use flynn_acme::Engine;
use flynn_discoverd_client::Client;
use flynn_handover::Control;
use flynn_router::source::discoverd;
use flynn_router::{Page, PredecessorRequests, PrivateClients, Router, RunningRouter, Settings, Sockets};
use flynn_telemetry::Metrics;
use tokio::task::JoinSet;
use tracing::{error, info, warn};

use super::acme::{self, Certificates};
use super::registration::Registrations;
use super::{Options, Vars, cluster_networks, route_source};

/// How long start-up waits for the backends of all services. Without them, a lone router would respond with 503 anyway.
const BACKENDS_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Instance {
    pub(super) serving: RunningRouter,
    sources: JoinSet<()>,
    /// Orders automatic certificates.
    engine: Option<Engine>,
    discovery: Option<Client>,
    private_clients: Arc<PrivateClients>,
    registrations: Option<Registrations>,
}

/// The configuration of every router instance in this process.
pub(super) struct Setup<'a> {
    pub(super) options: &'a Options,
    pub(super) vars: Vars<'a>,
    pub(super) settings: Settings,
}

impl<'a> Setup<'a> {
    pub(super) async fn new(options: &'a Options, vars: Vars<'a>) -> anyhow::Result<Self> {
        let mut settings = options.settings(&vars)?;
        settings.unavailable_page = unavailable_page(options, vars("ERROR_503_PAGE_URL")).await?;
        Ok(Self { options, vars, settings })
    }
}

impl Instance {
    /// Loads routes and backends, then starts accepting connections.
    pub(super) async fn start(
        setup: &Setup<'_>,
        sockets: Sockets,
        predecessor: Option<Arc<PredecessorRequests>>,
    ) -> anyhow::Result<Self> {
        let metrics = Metrics::new("flynn_router");
        let router = Router::new(setup.settings.clone(), &metrics);
        if let Some(predecessor) = predecessor {
            router.set_predecessor(predecessor);
        }
        let private_clients = router.private_clients();
        let mut sources = JoinSet::new();
        let servers = (setup.vars)("DISCOVERD");
        let discovery = servers.map(|servers| Client::from_list(&servers).context("read DISCOVERD")).transpose()?;
        if let Some(client) = &discovery {
            sources.spawn(discoverd::follow(client.clone(), router.routed_services(), router.changes()));
            sources.spawn(cluster_networks::follow(client.clone(), Arc::clone(&private_clients)));
        }
        let source = setup.options.routes.source(setup.vars)?;
        let endpoints = source.endpoints(discovery.as_ref(), &mut sources);
        // Load certificates before routes, so that the first connection finds them, also after a handover.
        let automatic = setup.options.acme.automatic(&setup.vars, &setup.settings, endpoints.is_some())?;
        let certificates = match automatic {
            Some(automatic) => {
                Some(Certificates::open(automatic, endpoints.as_ref(), source.certificate_cache_dir(), &router).await?)
            }
            None => None,
        };
        route_source::start(source, endpoints, &router, &mut sources).await?;
        if discovery.is_some()
            && tokio::time::timeout(BACKENDS_TIMEOUT, router.wait_until_backends_known()).await.is_err()
        {
            warn!("timed out waiting for backends from discoverd: serving without them");
        }
        let engine = match certificates {
            Some(certificates) => Some(certificates.start(&router, &metrics, &mut sources).await?),
            None => {
                acme::warn_if_needed(&router, &mut sources);
                None
            }
        };
        let serving = router.listen(crate::version().trim_start_matches('v'), sockets)?;
        let kinds = ["http", "https"].into_iter().chain(std::iter::repeat("extra"));
        for (address, kind) in serving.addresses().iter().zip(kinds) {
            info!(%address, kind, "listening");
        }
        Ok(Self { serving, sources, engine, discovery, private_clients, registrations: None })
    }

    /// Registers the router in discoverd, now that it has its routes.
    pub(super) fn register(&mut self, vars: Vars<'_>) {
        if let Some(client) = &self.discovery {
            self.registrations = Registrations::start(client, &self.serving, self.private_clients.doubtful(), vars);
        }
    }

    /// Records the backends that the predecessor releases.
    pub(super) fn follow_predecessor(&mut self, control: Arc<Control>, predecessor: Arc<PredecessorRequests>) {
        self.sources.spawn(async move {
            while let Some(backend) = control.next_released().await {
                predecessor.mark_released(backend);
            }
            predecessor.mark_done();
        });
    }

    /// Deregisters, drains and stops the router.
    pub(super) async fn shut_down(mut self) {
        if let Some(registrations) = self.registrations {
            registrations.deregister().await;
        }
        if let Some(engine) = self.engine {
            // Release the lease first, so that another router can order during the drain.
            engine.stop().await;
        }
        self.serving.drain().await;
        self.sources.shutdown().await;
    }

    /// Drains slowly and stays registered, because the successor serves at the same addresses. Starts immediately.
    pub(super) fn hand_over(self) -> impl Future<Output = ()> + Send + 'static {
        let Self { serving, mut sources, engine, registrations, .. } = self;
        drop(registrations); // stops the heartbeats without deregistering
        let draining = serving.hand_over();
        async move {
            if let Some(engine) = engine {
                engine.stop().await;
            }
            draining.await;
            sources.shutdown().await;
        }
    }
}

/// Loads the custom 503 page. A failed download is only logged; an unreadable file is an error.
async fn unavailable_page(options: &Options, url: Option<String>) -> anyhow::Result<Option<Page>> {
    if let Some(path) = &options.unavailable_page {
        return Ok(Some(Page::read(path).await?));
    }
    let Some(url) = url else { return Ok(None) };
    let fetched = Page::fetch(&url).await.map_err(anyhow::Error::new);
    Ok(fetched.inspect_err(|err| error!("cannot load ERROR_503_PAGE_URL, using the default page: {err:#}")).ok())
}
