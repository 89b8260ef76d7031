//! `flynn export` and `flynn import` move layers by running curl in a job of the blob store, which has that store's key.
//! For a caller without rights to the blob store, the controller takes only the layer's address, and builds the job itself.

use flynn_core::artifacts::{IMAGE_LAYERS, SLUG_LAYERS, is_layer_id};
use flynn_core::audit;
use flynn_core::auth::Caller;
use flynn_store as store;
use flynn_store::{Error, Result, forbidden};
use flynn_types::access::Action;
use flynn_types::controller::{App, NewJob};
use sqlx::PgConnection;

pub(super) const BLOBSTORE: &str = "blobstore";
const CURL: [&str; 4] = ["curl", "--silent", "--show-error", "--fail"];

/// Go Flynn's client runs the blob store's release in the user's app, whose jobs can neither reach the store nor have its
/// key. This turns such a job into one of the blob store, and returns that app. The caller's rights to it are not checked.
pub(super) async fn move_to_blobstore(sql: &mut PgConnection, job: &mut NewJob) -> Result<Option<App>> {
    let [program, .., url] = job.args.as_slice() else { return Ok(None) };
    if program != "curl" || !url.starts_with("http://blobstore.discoverd/") || job.release_env {
        return Ok(None);
    }
    let blobstore = match store::app::get(sql, BLOBSTORE).await {
        Ok(app) if app.is_system() && app.release_id == job.release_id => app,
        Ok(_) | Err(Error::NotFound) => return Ok(None),
        Err(err) => return Err(err),
    };

    job.release_env = true;
    // The client looks only at the exit status of an upload.
    job.args.insert(1, "--fail".to_owned());
    Ok(Some(blobstore))
}

pub(super) async fn confine(
    sql: &mut PgConnection,
    caller: &Caller,
    blobstore: &App,
    requested: &NewJob,
) -> Result<NewJob> {
    let url = requested.args.last().ok_or(Error::Concealed)?.as_str();
    let (template, layer) = parse(url).ok_or(Error::Concealed)?;
    let artifacts = store::artifact::with_layer(sql, template, layer).await?;

    let args = if requested.args.iter().any(|word| word == "--upload-file") {
        caller.require_on_some_app(sql, Action::Deploy).await?;
        audit::describe("Import a layer of an image".to_owned());
        match template {
            // Other apps may run the stored layer, so the upload must not replace it.
            _ if !artifacts.is_empty() => vec!["sh", "-c", "cat >/dev/null"],
            SLUG_LAYERS => [&CURL[..], &["--request", "PUT", "--upload-file", "-", url]].concat(),
            _ => {
                return Err(forbidden(
                    "the archive has a container image that this cluster does not know and cannot verify: \
                     ask a cluster administrator to import it",
                ));
            }
        }
    } else {
        let owners = store::access::of_artifacts(sql, &artifacts).await?;
        let owner = owners.iter().max_by_key(|owner| (caller.may(Action::Run, owner), caller.may(Action::Read, owner)));
        caller.require_on(sql, Action::Run, owner.ok_or(Error::Concealed)?).await?;
        audit::describe("Export a layer of the app's image".to_owned());
        [&CURL[..], &["--location", url]].concat()
    };

    Ok(NewJob {
        release_id: blobstore.release_id.clone(),
        release_env: true,
        args: args.into_iter().map(str::to_owned).collect(),
        disable_log: true,
        ..NewJob::default()
    })
}

/// Returns the template and the id of a layer's address.
fn parse(url: &str) -> Option<(&'static str, &str)> {
    [SLUG_LAYERS, IMAGE_LAYERS].into_iter().find_map(|template| {
        let (start, end) = template.split_once("{id}")?;
        let id = url.strip_prefix(start)?.strip_suffix(end)?;
        is_layer_id(id).then_some((template, id))
    })
}
