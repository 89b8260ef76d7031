//! Decides under which names an app sees its resources. The caller holds the app's lock.

use flynn_store as store;
use flynn_store::attachment::Link;
use flynn_store::{Error, HasUuid, ReleaseUuid, Result, invalid};
use flynn_types::controller::{App, ResourceAttachment};
use sqlx::PgConnection;
use uuid::Uuid;

use super::variables::copied_into;

const MAX_NAME_LEN: usize = 64;

/// Returns the app's attachments, oldest first.
///
/// Resources that an earlier version has linked get their roles here: the main one is the one that the current release uses.
pub async fn settle(sql: &mut PgConnection, app: &App) -> Result<Vec<ResourceAttachment>> {
    let (mut attached, mut undecided) = (Vec::new(), Vec::new());
    for stored in store::attachment::of_apps(sql, &[app.uuid()?]).await? {
        match stored.link {
            Link::Attached => attached.push(stored.attachment),
            Link::Undecided => undecided.push(stored.attachment),
            Link::Detached => {}
        }
    }
    if undecided.is_empty() {
        return Ok(attached);
    }

    let env = match ReleaseUuid::parse(&app.release_id) {
        Ok(id) => store::release::get_including_deleted(sql, id).await?.env,
        Err(_) => Default::default(),
    };
    for candidate in &undecided {
        let siblings = || undecided.iter().filter(|it| it.provider_name == candidate.provider_name);
        // A rollback may have taken the variables away. The app was using its newest resource until then.
        let in_use = copied_into(&env, "", siblings()).or_else(|| siblings().next_back());
        let mut decided = candidate.clone();
        decided.is_main = in_use == Some(candidate) && main_of(&attached, candidate).is_none();
        save(sql, app, &mut decided, &attached).await?;
        attached.push(decided);
    }
    Ok(attached)
}

/// Attaches a resource, or changes its attachment. Without a name, the first resource of a provider becomes the main one.
pub async fn attach(sql: &mut PgConnection, app: &App, id: Uuid, name: &str, promote: bool) -> Result<()> {
    let mut others = settle(sql, app).await?;
    let resource = store::resource::get(sql, id).await?;
    let mut own = match others.iter().position(|it| it.resource.id == resource.id) {
        Some(position) => others.remove(position),
        None => {
            let provider_name = store::resource::get_provider(sql, &resource.provider_id).await?.name;
            let new = ResourceAttachment { resource, provider_name, ..ResourceAttachment::default() };
            ResourceAttachment { is_main: name.is_empty() && main_of(&others, &new).is_none(), ..new }
        }
    };
    if !name.is_empty() {
        own.name = check_name(name, &others)?;
    }
    own.is_main |= promote;
    save(sql, app, &mut own, &others).await?;

    if let Some(previous) = main_of(&others, &own).filter(|_| own.is_main) {
        let mut demoted = ResourceAttachment { is_main: false, ..previous.clone() };
        others.push(own);
        save(sql, app, &mut demoted, &others).await?;
    }
    Ok(())
}

/// Returns the name in upper case. Fails if it is no valid prefix, or is taken.
pub fn check_name(name: &str, others: &[ResourceAttachment]) -> Result<String> {
    let is_word = name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if !is_word || name.len() > MAX_NAME_LEN {
        let rule = format!("must begin with a letter, and have up to {MAX_NAME_LEN} letters, digits and underscores");
        return Err(invalid("", format!("the name {name:?} {rule}")));
    }
    let name = name.to_ascii_uppercase();
    if others.iter().any(|other| other.name == name) {
        return Err(invalid("", format!("the app already has a resource named {name}")));
    }
    Ok(name)
}

fn main_of<'a>(all: &'a [ResourceAttachment], sibling: &ResourceAttachment) -> Option<&'a ResourceAttachment> {
    all.iter().find(|it| it.is_main && it.provider_name == sibling.provider_name)
}

/// Stores an attachment. One that would give the app no variables gets a name such as `POSTGRES_2`.
async fn save(
    sql: &mut PgConnection,
    app: &App,
    attachment: &mut ResourceAttachment,
    others: &[ResourceAttachment],
) -> Result<()> {
    if attachment.name.is_empty() && !attachment.is_main {
        let stem = attachment.provider_name.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let mut names = (2..=others.len() + 2).map(|number| format!("{stem}_{number}"));
        attachment.name = names.find(|name| others.iter().all(|other| other.name != *name)).ok_or(Error::NotFound)?;
    }
    store::attachment::save(sql, app.uuid()?, attachment).await
}
