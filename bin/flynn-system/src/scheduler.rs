//! `flynn-system scheduler`. `AUTH_KEY` is a key of the controller in discoverd; `FLYNN_HOST_AUTH_KEY` is the hosts'
//! key, if they require one.

use anyhow::Context as _;
use flynn_http::ServerOptions;
use flynn_scheduler::driver::{Config, Scheduler, router};

use crate::component::{self, Component, var};
use crate::controller_key;

const CONTROLLER: &str = "http://controller.discoverd";
/// Port of the API without `PORT`.
const DEFAULT_PORT: u16 = 3001;

/// Runs the scheduler until shutdown.
pub(crate) fn run() -> anyhow::Result<()> {
    component::run("scheduler", start)
}

async fn start(component: Component) -> anyhow::Result<()> {
    var("AUTH_KEY").context("AUTH_KEY is not set: it must be a controller key")?;
    let discoverd = component.discovery()?.context("DISCOVERD is not set: it must list the discoverd servers")?;
    let http = controller_key::authenticate(discoverd.http(CONTROLLER), "scheduler", "AUTH_KEY")?;
    let listener = component.listen_without_routers(DEFAULT_PORT).await?;
    let identities = flynn_identity::Identities::new(Some(&discoverd));
    let config = Config {
        controller: flynn_controller_client::Client::authorized(http),
        discoverd,
        host_auth_key: var("FLYNN_HOST_AUTH_KEY").map(Into::into),
        instance: component.instance("http", listener.local_addr()?.port())?,
        job_id: var("FLYNN_JOB_ID").unwrap_or_default(),
        seed: uuid::Uuid::new_v4().as_u128(),
    };
    // The API and the scheduler stop together.
    let stop = component.shutdown.child_token();
    let scheduler = Scheduler::new(config, &stop);
    let api = router(scheduler.handle(), crate::version(), identities);
    let serving = async {
        let served = flynn_http::serve(listener, api, stop.clone(), ServerOptions::default()).await;
        stop.cancel();
        served
    };
    let scheduling = async {
        scheduler.run().await;
        stop.cancel();
    };
    let (served, ()) = tokio::join!(serving, scheduling);
    served.context("serve the API")
}
