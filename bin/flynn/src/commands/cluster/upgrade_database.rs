//! `flynn cluster upgrade-database`
//!
//! Only the newer image has the programs of both versions, so it is deployed before an upgrade, and replaced after a rollback.
//! Each step does nothing if it was done, so an interrupted command can be typed again.

use std::io::{self, Read as _, Seek as _};
use std::time::Instant;

use flynn_controller_client::Client;
use flynn_types::controller::NewJob;
use flynn_types::engine::{DATABASES, Engine, IMAGE_OVERRIDE, PLATFORM_SERVER, PLATFORM_VERSION};

use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{attach, deploy, download, output, prompt};

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = &context.controller().await?;
    let engine = Engine::of_provider(PLATFORM_SERVER).expect("PostgreSQL is an engine");
    let is_rollback = arguments.has("--rollback");
    let target = &if is_rollback { PLATFORM_VERSION } else { engine.version }.to_string();
    let (old_image, new_image) = (image(controller, PLATFORM_VERSION).await?, image(controller, engine.version).await?);
    let step = async |words: &[&str]| run_step(controller, &new_image, words).await;

    if is_rollback {
        download::images(controller, PLATFORM_SERVER, std::slice::from_ref(&old_image), "PostgreSQL 15").await?;
    }
    if step(&["version"]).await?.trim() != target {
        output::print_line(&format!("Rehearsing with PostgreSQL {target} on a copy..."))?;
        let started = Instant::now();
        step(&["rehearse", target])
            .await
            .map_err(|_| Failure::new("the rehearsal has failed, and nothing was changed"))?;

        // The second half covers the restarts and the standby's copy.
        let seconds = started.elapsed().as_secs().max(2) * 2;
        output::print_line(&format!(
            "The platform's API and all databases in its server will pause for about {seconds} s."
        ))?;
        if arguments.has("--check") || !(arguments.has("--yes") || prompt::confirm("Change the version now?")?) {
            return Ok(());
        }
        deploy_image(controller, &new_image, Some(engine.image)).await?;
    }

    if !arguments.has("--check") {
        let unfinished = |_| {
            Failure::new("the change is unfinished, but no data is lost")
                .hint("type the command again once the API answers")
        };
        step(&["switch", target]).await.map_err(unfinished)?;
        if is_rollback {
            deploy_image(controller, &old_image, None).await?;
            step(&["reindex"]).await?;
        }
    }
    output::print_line(&format!("The platform's server runs PostgreSQL {target}."))
}

async fn image(controller: &Client, version: u32) -> Result<String, Failure> {
    let variable = format!("POSTGRES_{version}_IMAGE_ID");
    let mut images = controller.with_secrets(&[&variable]).app_release(DATABASES).await?.unwrap_or_default().env;
    let missing = || Failure::new(format!("the cluster has no image of PostgreSQL {version}: update the cluster"));
    images.remove(&variable).ok_or_else(missing)
}

async fn deploy_image(controller: &Client, id: &str, name: Option<&str>) -> Result<(), Failure> {
    let mut release = deploy::base(&controller.with_secrets(&[IMAGE_OVERRIDE]), PLATFORM_SERVER).await?;
    if release.env.remove(IMAGE_OVERRIDE).as_deref() == name {
        return Ok(());
    }

    output::print_line("Replacing the image of the server's peers...")?;
    release.artifact_ids = vec![id.to_owned()];
    release.env.extend(name.map(|name| (IMAGE_OVERRIDE.to_owned(), name.to_owned())));
    deploy::create(controller, PLATFORM_SERVER, release).await.map(drop)
}

/// Returns what the step prints.
async fn run_step(controller: &Client, image: &str, words: &[&str]) -> Result<String, Failure> {
    let job = NewJob {
        release_id: controller.current_release(PLATFORM_SERVER).await?.id,
        release_env: true,
        artifact_ids: vec![image.to_owned()],
        args: ["/bin/flynn-system", "postgres-upgrade"].iter().chain(words).map(|word| (*word).to_owned()).collect(),
        env: [("FLYNN_LOG".to_owned(), "error".to_owned())].into(),
        data: true,
        disable_log: true,
        ..NewJob::default()
    };
    let (mut file, mut text) = (tempfile::tempfile()?, String::new());
    attach::pipe_whole(controller, PLATFORM_SERVER, job, Box::new(io::empty()), Box::new(file.try_clone()?)).await?;

    file.rewind()?;
    file.read_to_string(&mut text)?;
    Ok(text)
}
