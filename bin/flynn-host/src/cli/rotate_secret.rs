//! `flynn-host rotate-secret`.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use flynn_cluster_client::Host;
use flynn_lifecycle::Lifecycle;
use flynn_membership::api::{NEXT_SECRET_PATH, SECRET_PATH};
use flynn_membership::{NextSecret, Policy, SecretIds};
use futures_util::future::{join_all, try_join_all};
use http::Method;
use tokio::time::Instant;

use super::cluster::{all_hosts, confirm, connect};
use super::{Outcome, print};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SWITCH_TIMEOUT: Duration = Duration::from_secs(60);
const ENCRYPTION_TIMEOUT: Duration = Duration::from_secs(1800);

const HOW_TO_REJOIN: &str =
    "A host that missed the change rejoins with a token. Type flynn-host join-token here, and on that host:
  flynn-host init --join-token TOKEN && systemctl restart flynn-host
";

const OTHER_CREDENTIALS: &str = "Earlier join tokens no longer work. Earlier backups still restore.
A stolen server also had these credentials, which have not changed:
  the cluster key                 flynn cluster rotate-key
  the database's superuser        flynn cluster rotate-database-password
  the cluster's certificate       flynn cluster certificate
  the keys of your own certificates, and all secrets in the variables of apps and of the blob store
";

#[derive(Args)]
pub(super) struct RotateSecret {
    /// Do not ask before hosts that are down are locked out
    #[arg(short, long)]
    yes: bool,
}

impl RotateSecret {
    pub(super) async fn run(self) -> Outcome {
        let cluster = connect()?;
        if let Some(update) = cluster.running_update().await? {
            bail!("nothing was changed: the update to {} must end first", update.version);
        }

        let hosts = all_hosts(&cluster).await?;
        let before = secret_ids(&hosts).await.context("nothing was changed")?;
        let absences = Lifecycle::new(cluster.clone()).roster().await?.absences;
        let absent: Vec<_> = absences.absent.keys().filter(|id| !absences.is_removed(id)).cloned().collect();
        ensure!(
            !hosts.iter().any(|host| absences.is_removed(host.id.as_str())),
            "nothing was changed: a removal must end first"
        );
        if !absent.is_empty() && !self.yes {
            print(HOW_TO_REJOIN);
            confirm(&format!("These hosts are down: {}. Go on without them?", absent.join(", ")))?;
        }

        // A host may have left since an interrupted run gave it the next secret. So that secret is only a step.
        if before.iter().any(|ids| ids.next.is_some()) {
            print("finishing an interrupted rotation\n");
            replace_secret(&hosts).await?;
        }
        let id = replace_secret(&hosts).await?;

        print("encrypting the stored secrets with the new key\n");
        wait_until(ENCRYPTION_TIMEOUT, async || {
            let key_id = cluster.controller().await?.encryption_key_id().await?;
            ensure!(key_id.as_ref() == Some(&id), "the controller is still encrypting; see flynn -a controller log");
            Ok(())
        })
        .await?;

        let join_rules = Policy::read(&cluster.discoverd).await?.describe();
        print(&format!(
            "The cluster has a new secret, and refuses the old one.\n\n{join_rules}\n{HOW_TO_REJOIN}\n{OTHER_CREDENTIALS}"
        ));
        Ok(ExitCode::SUCCESS)
    }
}

async fn secret_ids(hosts: &[Host]) -> anyhow::Result<Vec<SecretIds>> {
    let requests = hosts.iter().map(async |host| match host.api.get_json(SECRET_PATH).await {
        Err(err) if err.status() == Some(404) => bail!("{} runs an earlier release: update the cluster", host.id),
        ids => ids.with_context(|| format!("ask {}", host.id)),
    });
    try_join_all(requests).await
}

/// Returns the id of the new secret once all hosts use it.
async fn replace_secret(hosts: &[Host]) -> anyhow::Result<String> {
    // The first host creates the secret, so two commands that run at once hand out the same one.
    let mut next: Option<NextSecret> = None;
    for host in hosts {
        print(&format!("giving {} the new secret\n", host.id));
        let stored = host.api.send_json(Method::PUT, NEXT_SECRET_PATH, &next).await;
        next = Some(stored.with_context(|| format!("{} did not take it; type this command again", host.id))?);
    }
    let id = next.context("no hosts found")?.id();

    print("switching all hosts\n");
    wait_until(SWITCH_TIMEOUT, async || {
        // A host refuses the request once it has switched, so only the state afterwards counts.
        join_all(
            hosts.iter().map(async |host| host.api.send_json::<_, SecretIds>(Method::PUT, SECRET_PATH, &id).await),
        )
        .await;
        tokio::time::sleep(2 * POLL_INTERVAL).await;
        let ids = secret_ids(hosts).await?;
        ensure!(ids.iter().all(|ids| ids.current == id && ids.next.is_none()), "a host has not switched; see its log");
        Ok(())
    })
    .await?;
    Ok(id)
}

async fn wait_until(timeout: Duration, check: impl AsyncFn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let deadline = Instant::now() + timeout;
    loop {
        match check().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result.context("the rotation is not complete; type this command again to continue"),
        }
    }
}
