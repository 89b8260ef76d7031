//! The actions that a manifest's steps can name.

mod acme;
mod administrator;
mod app;
mod certificate;
mod check;
mod data_progress;
mod deploy;
mod jobs;
mod outcome;
mod replay_logs;
mod resource;
mod restore;
mod restore_data;
mod secret;
mod wait;

use serde::Deserialize;
use serde_json::Value;

use crate::context::Context;
use crate::error::{Result, ResultExt as _, failure};

pub(crate) use outcome::Outcome;

macro_rules! actions {
    ($($name:literal => $variant:ident($kind:ty),)*) => {
        /// The names of all actions.
        pub(crate) const NAMES: &[&str] = &[$($name),*];

        pub(crate) enum Action {
            $($variant(Box<$kind>),)*
        }

        impl Action {
            /// # Errors
            /// Fails if the action is unknown or its fields are invalid.
            pub(crate) fn parse(name: &str, fields: Value) -> Result<Self> {
                match name {
                    $($name => decode(name, fields).map(Self::$variant),)*
                    _ => Err(failure(format!("bootstrap: unknown action {name:?}"))),
                }
            }

            pub(crate) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
                match self {
                    $(Self::$variant(action) => Box::pin(action.run(context)).await,)*
                }
            }
        }
    };
}

actions! {
    "add-app" => AddApp(app::AddApp),
    "add-provider" => AddProvider(resource::AddProvider),
    "add-route" => AddRoute(resource::AddRoute),
    "cluster-monitor" => ClusterMonitor(check::ClusterMonitor),
    "create-artifact" => CreateArtifact(app::CreateArtifact),
    "deploy-app" => DeployApp(deploy::DeployApp),
    "enable-acme" => EnableAcme(acme::EnableAcme),
    "gen-random" => GenRandom(secret::GenRandom),
    "gen-tls-cert" => GenTlsCert(certificate::GenTlsCert),
    "invite-administrator" => InviteAdministrator(administrator::InviteAdministrator),
    "isolate-apps" => IsolateApps(check::IsolateApps),
    "log" => Log(check::Log),
    "require-env" => RequireEnv(check::RequireEnv),
    "resource-check" => ResourceCheck(check::ResourceCheck),
    "restore" => Restore(restore::Restore),
    "restore-data" => RestoreData(restore_data::RestoreData),
    "run-app" => RunApp(jobs::RunApp),
    "scale-app" => ScaleApp(deploy::ScaleApp),
    "sirenia-wait" => SireniaWait(wait::SireniaWait),
    "status-check" => StatusCheck(check::StatusCheck),
    "wait" => Wait(wait::Wait),
    "wait-hosts" => WaitHosts(wait::WaitHosts),
}

fn decode<T: for<'a> Deserialize<'a>>(name: &str, fields: Value) -> Result<Box<T>> {
    serde_json::from_value(fields).map(Box::new).with_context(|| format!("read the fields of action {name}"))
}
