//! Pulls base images from registries.

use flynn_dockerfile::Image;
use flynn_http::Egress;
use flynn_oci::{Login, Reference};

use crate::error::Error;
use crate::layers::Layers;

/// The architecture of all hosts.
const ARCHITECTURE: &str = "amd64";

/// Pulls the layers that are not stored yet.
pub(crate) async fn fetch(name: &str, login: Option<Login>, egress: &Egress, layers: &Layers) -> Result<Image, Error> {
    let reference: Reference = name.parse()?;
    let found = flynn_oci::Image::from_registry_through(egress, &reference, login, ARCHITECTURE).await?;
    let mut stored = Vec::with_capacity(found.layers.len());
    for layer in &found.layers {
        let id = layer.id.hex();
        let record = match layers.find(&id).await? {
            Some(record) => record,
            None => layers.receive(&id, found.open(layer).await?).await?,
        };
        stored.push(record.layer);
    }
    let settings = &found.config.config;
    Ok(Image {
        env: settings.variables(),
        user: settings.user.clone(),
        working_dir: settings.working_dir.clone(),
        entrypoint: settings.entrypoint.clone(),
        cmd: settings.cmd.clone(),
        ports: settings.tcp_ports().into_iter().collect(),
        on_build: settings.on_build.clone(),
        volumes: settings.volumes.keys().cloned().collect(),
        shell: settings.shell.clone(),
        stop_signal: settings.stop_signal.clone(),
        health_test: settings.healthcheck.test.clone(),
        layers: stored,
        ..Image::default()
    })
}
