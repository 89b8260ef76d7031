//! Keeps a peer's [`World`] up to date, and carries out the steps that follow from it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bson::Document;
use flynn_sirenia::{Discovery as _, GenerationStore as _, RETRY_DELAY, Service, Views as _, VolumeFiles};
use flynn_types::error::with_causes;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::error::Result;
use crate::plan::{Step, World};
use crate::replica_set::{self, ReplicaSet};
use crate::server::Server;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After this long without a reply, the peer no longer vouches for its server.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Driver {
    pub(crate) server: Arc<Server>,
    pub(crate) files: VolumeFiles,
    pub(crate) service: Service,
    pub(crate) service_name: String,
    pub(crate) world: watch::Sender<World>,
}

impl Driver {
    /// Follows the service. Returns only if a recovery has given up this peer's volume; no step sees such a state.
    pub(crate) async fn follow_service(&self) {
        let mut views = self.service.views();
        loop {
            let view = views.next().await;
            let world = World { view, ..self.world.borrow().clone() };
            if world.is_given_up() {
                return;
            }
            self.world.send_replace(world);
        }
    }

    /// Waits until the member's name leads to this job. A server that starts sooner does not find itself in its configuration.
    pub(crate) async fn wait_until_named(&self, own_address: &str) {
        let name = replica_set::address(self.files.id(), &self.service_name);
        let own_address = own_address.parse::<SocketAddr>().ok();
        info!(name, "waiting until the member's name resolves");

        loop {
            let is_registered = self.world.borrow().registration(self.files.id()).is_some();
            if is_registered && tokio::net::lookup_host(&name).await.is_ok_and(|mut found| found.next() == own_address)
            {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) async fn follow_server(&self) -> ! {
        loop {
            if let Ok(mut connection) = self.server.connect().await {
                while let Ok(Ok(set)) = tokio::time::timeout(STATUS_TIMEOUT, ReplicaSet::read(&mut connection)).await {
                    self.world.send_modify(|world| world.set = set);
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }

            warn!("the server does not report its status");
            self.world.send_modify(|world| world.set = None);
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Fails only if the volume is unusable, or the server does not start again. Other steps are planned again if they fail.
    pub(crate) async fn reconcile(&self) -> Result<!> {
        let mut changes = self.world.subscribe();
        loop {
            let world = changes.borrow_and_update().clone();
            if let Some(step) = world.next_step() {
                self.execute(step, &world).await?;
            }
            let _ = changes.changed().await; // `self` holds the sender
        }
    }

    async fn execute(&self, step: Step, world: &World) -> Result<()> {
        match step {
            Step::Publish(state) => {
                let leader = state.primary.as_ref().map_or("", |primary| &primary.id);
                if self.service.write(world.view.index, &state, leader).await.is_ok() {
                    info!(generation = state.generation, term = state.init_wal, "published this peer as the primary");
                }
            }
            Step::SaveGeneration(generation) => self.save_generation(generation).await?,
            Step::Initiate => {
                info!("initiating the replica set");
                self.configure(replica_set::initiate_command(&world.id, &self.service_name)).await;
            }
            Step::Reconfigure(change) => {
                info!(?change, "changing the members");
                let set = world.set.as_ref().expect("only a member plans changes");
                self.configure(set.reconfigure_command(&change, &self.service_name)).await;
            }
            Step::Resync => {
                warn!("this member was away for longer than the others' logs reach: copying all data again");
                self.save_generation(0).await?;
                self.server.restart_empty().await?;
                self.world.send_modify(|world| world.set = None);
            }
        }
        Ok(())
    }

    async fn configure(&self, command: Document) {
        let result = async {
            let mut connection = self.server.connect().await?;
            connection.run("admin", command).await?;
            ReplicaSet::read(&mut connection).await
        };
        match result.await {
            Ok(set) => self.world.send_modify(|world| world.set = set),
            Err(err) => {
                warn!(err = with_causes(&err), "cannot configure the replica set yet");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn save_generation(&self, generation: u64) -> Result<()> {
        self.files.save_generation(generation).await?;
        self.world.send_modify(|world| world.volume_generation = generation);
        Ok(())
    }
}
