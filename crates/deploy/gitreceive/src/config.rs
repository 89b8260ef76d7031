//! Settings of the receiver.

use std::net::IpAddr;

use flynn_blobstore_client::Blobstore;
use flynn_build_env::BuildEnv;
use flynn_controller_client::Client;
use flynn_next_release::{UNTRUSTED_CODE, setting};
use flynn_types::controller::App;
use flynn_types::id::ReleaseId;
use flynn_types::secret::Secret;

use crate::build::stack_images::Stacks;
use crate::git::export_commit::RemoteAccess;

/// The clients and settings of builds and deployments.
#[derive(Clone, Debug)]
pub struct Config {
    pub controller: Client,
    pub blobstore: Blobstore,
    /// A client of docker-receive, which stores layers and images.
    pub images: flynn_http::Client,
    pub stacks: Stacks,
    /// The address at which build jobs reach this process.
    pub ip: IpAddr,
    /// This process's own release, which build jobs use while their app has none.
    pub release_id: ReleaseId,
    /// The default memory limit of builds, in bytes.
    pub build_memory: Option<i64>,
    pub build_env: BuildEnv,
    /// For code that is fetched by SSH.
    pub ssh_client_key: Secret,
    pub ssh_client_hosts: String,
}

impl Config {
    /// Returns the settings for running an app's build, whose scripts can read the SSH key.
    pub(crate) fn for_build_of(&self, app: &App) -> Self {
        let mut config = self.clone();
        if setting(app, UNTRUSTED_CODE).is_some() {
            config.ssh_client_key = String::new().into();
        }
        config
    }

    /// The network rules of `app` hold for the fetches. Only an administrator can start one without them.
    pub(crate) fn remote_access<'a>(&'a self, app: Option<&'a str>) -> RemoteAccess<'a> {
        let rules = app.map(|app| (&self.controller, app));
        RemoteAccess {
            key: self.ssh_client_key.expose(),
            hosts: &self.ssh_client_hosts,
            first_keys: None,
            build_env: &self.build_env,
            rules,
        }
    }
}
