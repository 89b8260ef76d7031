//! Settings of the receiver.

use std::net::IpAddr;

use flynn_blobstore_client::Blobstore;
use flynn_controller_client::Client;

use crate::build::stack::Stacks;
use crate::git::archive::Ssh;

/// What builds and deployments need.
#[derive(Clone, Debug)]
pub struct Config {
    pub controller: Client,
    pub blobstore: Blobstore,
    /// Takes layers and images in (`flynn_docker_receive`).
    pub images: flynn_http::Client,
    pub stacks: Stacks,
    /// Where jobs reach this process.
    pub ip: IpAddr,
    /// Of the job that this process is: builds of apps that have no release yet are its jobs, too.
    pub release_id: String,
    /// Bytes that builds get where the app says nothing else.
    pub build_memory: Option<i64>,
    /// For code that is fetched by SSH.
    pub ssh_client_key: String,
    pub ssh_client_hosts: String,
}

impl Config {
    pub(crate) fn ssh(&self) -> Ssh<'_> {
        Ssh { key: &self.ssh_client_key, hosts: &self.ssh_client_hosts }
    }
}
