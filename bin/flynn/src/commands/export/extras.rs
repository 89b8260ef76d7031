//! The member of an archive that earlier clients neither write nor read.

use std::collections::BTreeMap;

use flynn_controller_client::Client;
use flynn_types::controller::{ResourceAttachment, Schedule, VolumeMount};
use flynn_types::router::RoutePolicy;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::commands) struct Extras {
    /// Each one that is not a main resource has a dump of its own: `ANALYTICS.postgres.dump`.
    pub(in crate::commands) named_resources: Vec<ResourceAttachment>,
    pub(in crate::commands) volume_mounts: Vec<VolumeMount>,
    pub(in crate::commands) schedules: Vec<Schedule>,
    /// By the ids in `routes.json`.
    pub(in crate::commands) route_policies: BTreeMap<String, RoutePolicy>,
}

impl Extras {
    pub(in crate::commands) const MEMBER: &str = "extras.json";

    pub(super) async fn of(controller: &Client, app: &str) -> Result<Self, Failure> {
        let mut named_resources = controller.attachments(app).await?.unwrap_or_default();
        named_resources.retain(|attachment| !attachment.name.is_empty());
        Ok(Self {
            named_resources,
            volume_mounts: controller.volume_mounts(app).await?,
            schedules: controller.schedules(app).await?,
            route_policies: controller.app_route_policies(app).await?,
        })
    }
}
