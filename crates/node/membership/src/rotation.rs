//! Replaces the cluster's secret.
//!
//! `flynn-host rotate-secret` first gives every host the next secret, and then asks all to switch. Hosts with different secrets
//! cannot talk through the tunnel, so a host that has a next secret keeps trying it at the others, and switches as soon as one
//! accepts it. An interruption therefore leaves no host behind.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

use flynn_types::secret::Secret;
use serde::{Deserialize, Serialize};
use tracing::info;

use crate::client::{self, Answer};
use crate::secret::ClusterSecret;
use crate::{JoinToken, Membership, MembershipError, storage};

/// The remains of earlier secrets, from which these cannot be derived. New hosts get them too.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct History {
    /// They are kept for reading, because a controller that was paused during a rotation may still write with one.
    pub(crate) database_keys: Vec<Secret>,
    /// Of the secrets that a recovery has left behind. Every refusal has them.
    pub(crate) recovery_notices: BTreeSet<String>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Rotation {
    pub(crate) next: Option<ClusterSecret>,
    pub(crate) history: History,
}

/// The ids of a host's secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretIds {
    pub current: String,
    pub next: Option<String>,
}

/// A secret on its way from one host to the others.
#[derive(Clone, Serialize, Deserialize)]
pub struct NextSecret {
    secret: ClusterSecret,
    /// The id of the secret that it replaces. A host that has moved on ignores the request.
    replaces: String,
}

impl NextSecret {
    pub fn id(&self) -> String {
        self.secret.id()
    }
}

impl Membership {
    fn rotation(&self) -> Rotation {
        self.state.lock().rotation.clone()
    }

    async fn save_rotation(&self, rotation: Rotation) -> Result<(), MembershipError> {
        storage::save_rotation(&self.config.state_dir, &rotation).await?;
        self.state.lock().rotation = rotation;
        Ok(())
    }

    pub(crate) fn secret_ids(&self) -> Result<SecretIds, MembershipError> {
        let current = self.secret().ok_or(MembershipError::NoSecret)?.id();
        Ok(SecretIds { current, next: self.rotation().next.as_ref().map(ClusterSecret::id) })
    }

    /// Stores the next secret. Without one from another host, this keeps the host's own or creates it.
    pub(crate) async fn prepare_secret(&self, given: Option<NextSecret>) -> Result<NextSecret, MembershipError> {
        let _saving = self.saving.lock().await;
        let replaces = self.secret_ids()?.current;
        if given.as_ref().is_some_and(|given| given.replaces != replaces) {
            return Err(MembershipError::OtherRotation);
        }

        let Rotation { next, history } = self.rotation();
        let secret = given.map(|given| given.secret).or(next).unwrap_or_else(ClusterSecret::generate);
        self.save_rotation(Rotation { next: Some(secret.clone()), history }).await?;
        Ok(NextSecret { secret, replaces })
    }

    pub(crate) async fn switch_to_next(&self, id: &str) -> Result<(), MembershipError> {
        let Rotation { next, history } = self.rotation();
        let Some(next) = next.filter(|next| next.id() == id) else { return Ok(()) };
        self.replace_secret(next, history).await
    }

    /// Takes a secret that no other host has. The hosts with the old secret retire when they next reach a member.
    pub async fn leave_others_behind(&self) -> Result<(), MembershipError> {
        let Some(current) = self.secret() else { return Ok(()) };
        let Rotation { next, mut history } = self.rotation();
        history.recovery_notices.extend(next.iter().chain([&current]).map(ClusterSecret::recovery_notice));
        history.database_keys.extend(next.as_ref().map(ClusterSecret::database_key));
        self.replace_secret(ClusterSecret::generate(), history).await
    }

    async fn replace_secret(&self, new: ClusterSecret, mut history: History) -> Result<(), MembershipError> {
        let _saving = self.saving.lock().await;
        let Some(old) = self.secret().filter(|old| *old != new) else { return Ok(()) };
        if !history.database_keys.contains(&old.database_key()) {
            history.database_keys.push(old.database_key());
        }

        // After a crash between any two of these steps, the disk has both keys of the database.
        self.save_rotation(Rotation { next: Some(new.clone()), history: history.clone() }).await?;
        storage::save_secret(&self.config.state_dir, &new).await?;
        info!(id = new.id(), "this host has a new secret");
        {
            let mut state = self.state.lock();
            state.secret = Some(new);
            state.cache.rules.invited.clear();
        }
        self.repair_tunnel().await;
        self.save_rotation(Rotation { next: None, history }).await
    }

    /// Follows a host that has refused this host's secret, if that host has a later one and this host may have it.
    pub(crate) async fn catch_up_with(&self, host: Ipv4Addr, cluster: Option<String>) -> Result<(), MembershipError> {
        let Some(own) = self.secret() else { return Ok(()) };
        let address = SocketAddrV4::new(self.endpoint(host), self.config.network.discovery_port);
        let tokens: [Option<JoinToken>; 2] =
            [self.rotation().next.as_ref().map(ClusterSecret::member_token), self.config.token.clone()];

        for token in tokens.into_iter().flatten() {
            let answer = client::ask(self.own_address(), address, Some(token), cluster.clone()).await;
            // The token with which this host once joined must not lead it back to an earlier secret.
            if let Answer::Welcome(welcome) = answer
                && welcome.history.database_keys.contains(&own.database_key())
            {
                return self.replace_secret(welcome.secret, welcome.history).await;
            }
        }
        Ok(())
    }
}
