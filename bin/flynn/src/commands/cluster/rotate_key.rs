//! `flynn cluster rotate-key`

use std::collections::BTreeMap;

use flynn_catalogue::Component;
use flynn_controller_client::Client;

use crate::context::{self, Context};
use crate::failure::Failure;
use crate::{deploy, output};

const CONTROLLER: &str = "controller";
/// The accepted keys, comma-separated. The first is the one that the platform uses.
const KEYS: &str = "AUTH_KEY";
/// Their names, if there are as many as keys.
const KEY_NAMES: &str = "AUTH_KEY_IDS";
/// Set while the second key is the one that is being replaced, so that another run can continue.
const IS_ROTATING: &str = "AUTH_KEY_ROTATING";

type Env = BTreeMap<String, String>;

pub(super) async fn run(context: &Context) -> Result<(), Failure> {
    let mut cluster = context.cluster()?.clone();
    let controller = context.controller().await?;
    output::print_line("making the controller accept a new key")?;
    let env = deploy::change_env(&controller, CONTROLLER, |env| begin(env, &new_key())).await?;
    let [new, old, ..] = list(&env, KEYS)[..] else {
        return Err(Failure::new(format!("the controller has {IS_ROTATING}, but only one key"))
            .hint(format!("type `flynn -a controller env unset {IS_ROTATING}`")));
    };
    if cluster.key.expose() == old {
        cluster.key = new.into();
        context.save_cluster(&cluster)?;
        context.git.erase_credentials(&cluster.git_url);
    }
    let controller = context::controller(&cluster).await?;
    // Components hold the key in clusters of earlier releases. No other apps get the new one: anyone with the old key may have
    // created them.
    for app in &holders(&controller, old).await? {
        if app != CONTROLLER && controller.app(app).await?.is_some_and(|app| Component::is_component(&app)) {
            output::print_line(&format!("giving it to {app}"))?;
            let replace = |env: &mut Env| env.values_mut().filter(|it| *it == old).for_each(|it| new.clone_into(it));
            deploy::change_env(&controller, app, replace).await?;
        }
    }
    output::print_line("withdrawing the old key")?;
    deploy::change_env(&controller, CONTROLLER, finish).await?;
    for app in holders(&controller, old).await? {
        output::message(&format!("The environment of {app} still has the old key."));
    }
    output::print_line(&format!("The key is now {new}. Everyone who had the old one adds the cluster again."))
}

pub(super) fn new_key() -> String {
    format!("{:032x}", rand::random::<u128>())
}

fn list<'a>(env: &'a Env, name: &str) -> Vec<&'a str> {
    env.get(name).into_iter().flat_map(|text| text.split(',')).filter(|item| !item.is_empty()).collect()
}

/// Puts the new key before the old one, under the same name.
fn begin(env: &mut Env, new: &str) {
    if env.insert(IS_ROTATING.to_owned(), "true".to_owned()).is_some() {
        return;
    }
    let name = list(env, KEY_NAMES).first().map(|name| (KEY_NAMES, (*name).to_owned()));
    for (variable, first) in name.into_iter().chain([(KEYS, new.to_owned())]) {
        env.entry(variable.to_owned()).or_default().insert_str(0, &format!("{first},"));
    }
}

fn finish(env: &mut Env) {
    if env.remove(IS_ROTATING).is_none() {
        return;
    }
    for variable in [KEYS, KEY_NAMES] {
        if let [first, _, rest @ ..] = &list(env, variable)[..] {
            let text = [&[*first], rest].concat().join(",");
            env.insert(variable.to_owned(), text);
        }
    }
}

/// Returns the apps that have the key in the environment of their current release.
async fn holders(controller: &Client, key: &str) -> Result<Vec<String>, Failure> {
    let controller = controller.with_all_secrets();
    let mut names = Vec::new();
    for app in controller.apps().await? {
        // The two differ while the app has changes that wait for its next deployment.
        let Some(shown) = controller.app_release(&app.id).await? else { continue };
        let running = controller.release(&shown.id).await?.unwrap_or_default();
        if [shown, running].iter().any(|release| release.env.values().any(|it| it == key)) {
            names.push(app.name);
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_key_changes_however_often_a_step_is_repeated() {
        let env = |keys: &str, names: &str| Env::from([(KEYS.into(), keys.into()), (KEY_NAMES.into(), names.into())]);
        for (before, during, after) in [
            (env("old", ""), env("new,old", ""), env("new", "")),
            (env("old,c", "main,ci"), env("new,old,c", "main,main,ci"), env("new,c", "main,ci")),
        ] {
            let mut now = before;
            begin(&mut now, "new");
            begin(&mut now, "newer");
            assert_eq!([&now[KEYS], &now[KEY_NAMES]], [&during[KEYS], &during[KEY_NAMES]]);
            finish(&mut now);
            finish(&mut now);
            assert_eq!(now, after);
        }
    }
}
