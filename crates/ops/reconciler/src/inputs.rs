//! The values that declarations refer to.

use std::collections::BTreeMap;

use base64::Engine as _;
use flynn_catalogue::{Source, Variable};
use flynn_controller_client::{Client, ClientError};
use flynn_types::image::Artifact;
use flynn_types::router::{Certificate, Route, RouteKind};
use sha2::{Digest as _, Sha256};

/// Artifact ids by image name.
pub type ArtifactIds = BTreeMap<String, String>;

/// Creates the artifacts of a release. The controller returns the existing ones for known images.
pub async fn register_images(
    controller: &Client,
    images: BTreeMap<String, Artifact>,
) -> Result<ArtifactIds, ClientError> {
    let mut ids = ArtifactIds::new();
    for (name, image) in images {
        ids.insert(name, controller.create_artifact(&image).await?.id);
    }
    Ok(ids)
}

/// The images, keys and shape of one cluster. It has no `Debug`, which would print the keys.
#[derive(Clone, Default)]
pub struct Inputs {
    pub images: ArtifactIds,
    pub(crate) settings: BTreeMap<Source, String>,
    pub(crate) is_singleton: bool,
    has_managed_certificates: bool,
    /// New secrets are derived from these random bytes, which keeps the plans pure.
    seed: [u8; 32],
}

impl Inputs {
    /// Reads from the controller and the database, the two components that are never missing while the API answers.
    pub async fn read(controller: &Client, images: ArtifactIds) -> Result<Self, ClientError> {
        let mut inputs = Self { images, seed: rand::random(), ..Self::default() };

        let env = controller.current_release("controller").await?.env;
        let variables = [
            (Source::ControllerKey, "AUTH_KEY"),
            (Source::BlobstoreKey, "BLOBSTORE_KEY"),
            (Source::Domain, "DEFAULT_ROUTE_DOMAIN"),
        ];
        for (source, name) in variables {
            // Of several keys, the first is the one that the platform uses.
            if let Some(value) = env.get(name).and_then(|list| list.split(',').next()) {
                inputs.settings.insert(source, value.to_owned());
            }
        }

        let database = controller.app_release("postgres").await?.unwrap_or_default();
        inputs.is_singleton = database.env.get("SINGLETON").is_some_and(|value| value == "true");

        // Only the routers' list of all routes has the private keys.
        let domain = inputs.domain("controller");
        if let Some(route) = controller.routes().await?.into_iter().flatten().find(|route| route.domain == domain) {
            inputs.has_managed_certificates = !route.managed_certificate_domain.is_empty();
            if let Some((certificate, key)) = route.key_pair() {
                inputs.settings.insert(Source::Certificate, certificate.to_owned());
                inputs.settings.insert(Source::CertificateKey, key.to_owned());
            }
        }
        Ok(inputs)
    }

    /// Returns `None` if the cluster has no such setting or image.
    pub(crate) fn value(&self, app: &str, name: &str, variable: &Variable) -> Option<String> {
        match variable {
            Variable::Text(text) => Some(text.clone()),
            Variable::Image { image } => self.images.get(image).cloned(),
            Variable::Setting { from: Source::RandomToken } => Some(hex::encode(&self.secret(app, name)[..16])),
            Variable::Setting { from: Source::RandomKey } => {
                Some(base64::prelude::BASE64_STANDARD.encode(self.secret(app, name)))
            }
            Variable::Setting { from } => self.settings.get(from).cloned(),
        }
    }

    fn secret(&self, app: &str, name: &str) -> [u8; 32] {
        Sha256::new().chain_update(self.seed).chain_update(format!("{app}/{name}")).finalize().into()
    }

    pub(crate) fn job_count(&self, replicas: i64) -> i64 {
        if self.is_singleton { replicas.min(1) } else { replicas }
    }

    pub(crate) fn domain(&self, subdomain: &str) -> String {
        format!("{subdomain}.{}", self.settings.get(&Source::Domain).map_or("", String::as_str))
    }

    /// Returns a route that gets its certificate in the same way as the controller's route.
    pub(crate) fn route(&self, declared: &flynn_catalogue::Route) -> Route {
        let domain = self.domain(&declared.subdomain);
        let mut route = Route { kind: RouteKind::Http, domain, service: declared.service.clone(), ..Route::default() };

        if self.has_managed_certificates {
            route.managed_certificate_domain.clone_from(&route.domain);
        } else if declared.takes_cluster_key
            && let Some(cert) = self.settings.get(&Source::Certificate)
            && let Some(key) = self.settings.get(&Source::CertificateKey)
        {
            route.certificate = Some(Certificate { cert: cert.clone(), key: key.clone(), ..Certificate::default() });
        }
        route
    }
}
