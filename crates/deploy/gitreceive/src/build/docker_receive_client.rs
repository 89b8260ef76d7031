//! A client of docker-receive, which stores the layers and images of Dockerfile builds.

use std::io::{self, Seek as _};

use digest_io::IoWrapper;
use flynn_controller_client::ClientError;
use flynn_dockerfile::{Image, builder_layer};
use flynn_http::path_segment;
use flynn_next_release::BUILDER;
use flynn_oci::{AUTH_CONFIG, InvalidReference, Logins, Reference};
use flynn_tasks::blocking;
use flynn_types::id::{AppId, ArtifactId};
use flynn_types::image::{
    Artifact, DEFAULT_ENTRYPOINT, ImageEntrypoint, ImageLayer, ImageManifest, ImagePlatform, ImageRootfs,
};
use http::Method;
use sha2::{Digest as _, Sha256};
use tokio_util::io::ReaderStream;

use crate::build::choose_builder::DockerfileError;
use crate::build::run_job::BuildContext;
use crate::config::Config;

fn request_error(operation: &'static str) -> impl FnOnce(ClientError) -> DockerfileError {
    move |source| DockerfileError::Images { operation, source }
}

fn escaped(text: &str) -> String {
    url::form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// Pulls a base image with the app's registry login.
pub(crate) async fn fetch(context: &BuildContext<'_>, name: &str) -> Result<Image, DockerfileError> {
    context.out.print_line(&format!("-----> Fetching {name}..."));
    let image: Reference = name.parse().map_err(|err: InvalidReference| DockerfileError::Invalid(err.to_string()))?;
    // The login is in the builder process type's environment, which no job receives, not even the build's.
    let builder = context.previous.and_then(|release| release.processes.get(BUILDER));
    let login = match builder.and_then(|builder| builder.env.get(AUTH_CONFIG)) {
        Some(text) => Logins::parse(text)
            .map_err(|err| DockerfileError::Invalid(format!("{AUTH_CONFIG}: {err}")))?
            .of_image(&image),
        None => None,
    };
    let path = format!("/fetch?image={}&app={}", escaped(name), context.app.id);
    let fetched = context.config.images.send_json(Method::POST, &path, &login).await;
    fetched.map_err(request_error("fetch the base image"))
}

pub(crate) async fn layer_exists(config: &Config, layer: &str) -> Result<bool, DockerfileError> {
    match config.images.get_json::<ImageLayer>(&format!("/layer/{}", path_segment(layer))).await {
        Ok(_) => Ok(true),
        Err(err) if err.is_not_found() => Ok(false),
        Err(err) => Err(request_error("look for a layer")(err)),
    }
}

/// Returns the layer with the builder binary, which is uploaded once per version.
pub(crate) async fn ensure_builder_layer(config: &Config) -> Result<ImageLayer, DockerfileError> {
    let packed = blocking(|| {
        let mut file = tempfile::tempfile()?;
        let mut hash = IoWrapper(Sha256::new());
        builder_layer::pack(io::BufWriter::with_capacity(1 << 18, &file))?;
        file.rewind()?;
        io::copy(&mut file, &mut hash)?;
        file.rewind()?;
        Ok((file, hex::encode(hash.0.finalize())))
    });
    let (file, id) = packed.await.flatten().map_err(DockerfileError::Tools)?;
    let path = format!("/layer/{id}");
    let send = request_error("store the builder layer");
    match config.images.get_json(&path).await {
        Err(err) if err.is_not_found() => {}
        existing => return existing.map_err(send),
    }
    let body = ReaderStream::with_capacity(tokio::fs::File::from_std(file), 1 << 18);
    config.images.upload_for_json(Method::POST, &path, body).await.map_err(send)
}

/// Creates the image that the app runs.
pub(crate) async fn create(config: &Config, image: &Image) -> Result<ArtifactId, DockerfileError> {
    store(config, image.layers.clone(), image.to_entrypoint(), &format!("user={}", escaped(&image.user))).await
}

/// Creates an image that only this app's builds use.
pub(crate) async fn create_for_builds(
    config: &Config,
    app_id: &AppId,
    layers: Vec<ImageLayer>,
) -> Result<ArtifactId, DockerfileError> {
    store(config, layers, ImageEntrypoint::default(), &format!("builds_of={}", escaped(app_id.as_str()))).await
}

/// Returns the id of the image's artifact.
async fn store(
    config: &Config,
    layers: Vec<ImageLayer>,
    entrypoint: ImageEntrypoint,
    options: &str,
) -> Result<ArtifactId, DockerfileError> {
    let manifest = ImageManifest {
        entrypoints: [(DEFAULT_ENTRYPOINT.to_owned(), entrypoint)].into(),
        rootfs: vec![ImageRootfs { platform: Some(ImagePlatform::default()), layers }],
        ..ImageManifest::default()
    };
    let path = format!("/artifact?{options}");
    let created = config.images.send_json::<_, Artifact>(Method::POST, &path, &manifest).await;
    Ok(ArtifactId::new(created.map_err(request_error("create the image's artifact"))?.id))
}
