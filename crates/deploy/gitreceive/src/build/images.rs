//! What takes images in (`flynn_docker_receive`), as far as builds by Dockerfiles ask it.

use std::io::{self, Seek as _};

use flynn_controller_client::ClientError;
use flynn_dockerfile::{Image, tools};
use flynn_http::path_segment;
use flynn_oci::{AUTH_CONFIG, InvalidReference, Logins, Reference};
use flynn_types::image::{
    Artifact, DEFAULT_ENTRYPOINT, ImageEntrypoint, ImageLayer, ImageManifest, ImagePlatform, ImageRootfs,
};
use http::Method;
use sha2::{Digest as _, Sha256};
use tokio_util::io::ReaderStream;

use crate::blocking::blocking;
use crate::build::choose_builder::ContainerError;
use crate::build::job::BuildContext;
use crate::config::Config;
use crate::deploy::release::BUILDER;

fn controller_error(what: &'static str) -> impl FnOnce(ClientError) -> ContainerError {
    move |source| ContainerError::Images { what, source }
}

fn escaped(text: &str) -> String {
    url::form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// Has an image of a registry taken in, with the login that the app has for it.
pub(crate) async fn fetch(context: &BuildContext<'_>, name: &str) -> Result<Image, ContainerError> {
    context.out.say(&format!("-----> Fetching {name}..."));
    let image: Reference = name.parse().map_err(|err: InvalidReference| ContainerError::Wrong(err.to_string()))?;
    // In the environment of builds, which no job of the app gets, and neither does that of the build.
    let builder = context.previous.and_then(|release| release.processes.get(BUILDER));
    let login = match builder.and_then(|builder| builder.env.get(AUTH_CONFIG)) {
        Some(text) => {
            Logins::parse(text).map_err(|err| ContainerError::Wrong(format!("{AUTH_CONFIG}: {err}")))?.of_image(&image)
        }
        None => None,
    };
    let path = format!("/fetch?image={}", escaped(name));
    let fetched = context.config.images.send_json(Method::POST, &path, &login).await;
    fetched.map_err(controller_error("fetch the base image"))
}

/// Whether a layer is there.
pub(crate) async fn has(config: &Config, layer: &str) -> Result<bool, ContainerError> {
    match config.images.get_json::<ImageLayer>(&format!("/layer/{}", path_segment(layer))).await {
        Ok(_) => Ok(true),
        Err(err) if err.is_not_found() => Ok(false),
        Err(err) => Err(controller_error("look for a layer")(err)),
    }
}

/// The layer with the program that builds; sent once for each version of it.
pub(crate) async fn program(config: &Config) -> Result<ImageLayer, ContainerError> {
    let packed = blocking(|| {
        let (mut file, mut hash) = (tempfile::tempfile()?, Sha256::new());
        tools::pack(io::BufWriter::with_capacity(1 << 18, &file))?;
        file.rewind()?;
        io::copy(&mut file, &mut hash)?;
        file.rewind()?;
        Ok((file, hex::encode(hash.finalize())))
    });
    let (file, id) = packed.await.flatten().map_err(ContainerError::Tools)?;
    let (path, send) = (format!("/layer/{id}"), controller_error("store the program that builds"));
    match config.images.get_json(&path).await {
        Err(err) if err.is_not_found() => {}
        known => return known.map_err(send),
    }
    let body = ReaderStream::with_capacity(tokio::fs::File::from_std(file), 1 << 18);
    config.images.upload_for_json(Method::POST, &path, body).await.map_err(send)
}

/// Makes the image that an app runs. `user` is whom it runs as, by name or number.
pub(crate) async fn create(config: &Config, image: &Image) -> Result<String, ContainerError> {
    store(config, image.layers.clone(), image.start(), &format!("user={}", escaped(&image.user))).await
}

/// Makes an image that only builds of an app need.
pub(crate) async fn create_for_builds(
    config: &Config,
    app_id: &str,
    layers: Vec<ImageLayer>,
) -> Result<String, ContainerError> {
    store(config, layers, ImageEntrypoint::default(), &format!("builds_of={}", escaped(app_id))).await
}

/// Returns the id of the image's artifact.
async fn store(
    config: &Config,
    layers: Vec<ImageLayer>,
    entrypoint: ImageEntrypoint,
    options: &str,
) -> Result<String, ContainerError> {
    let manifest = ImageManifest {
        entrypoints: [(DEFAULT_ENTRYPOINT.to_owned(), entrypoint)].into(),
        rootfs: vec![ImageRootfs { platform: Some(ImagePlatform::default()), layers }],
        ..ImageManifest::default()
    };
    let path = format!("/artifact?{options}");
    let created = config.images.send_json::<_, Artifact>(Method::POST, &path, &manifest).await;
    Ok(created.map_err(controller_error("create the image's artifact"))?.id)
}
