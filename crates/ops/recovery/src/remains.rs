//! The peers that a database server has left, and the checks before any of them is given up.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use flynn_cluster_client::{Cluster, Host};
use flynn_inventory::{PeerData, Server, host_of, hosts_with_remains, members, registration_of};
use flynn_sirenia_client::Client as PeerClient;
use flynn_types::discoverd::Instance;
use flynn_types::engine::PLATFORM_SERVER;
use flynn_types::sirenia::{ClusterState, DatabaseInfo, Role};
use futures_util::future::join_all;

/// A peer gives its database five seconds to answer. Even a busy host needs less.
const STATUS_TIMEOUT: Duration = Duration::from_secs(6);

/// A server as discovery, its peers and the hosts show it.
pub(crate) struct Remains {
    pub(crate) server: Server,
    /// The index at which `state` was read.
    pub(crate) index: u64,
    /// Has no members if the server has no state.
    pub(crate) state: ClusterState,
    registered: Vec<Instance>,
    /// The members that are registered, in the order of replication.
    survivors: Vec<Member>,
    /// The ids of the hosts that respond.
    hosts: Vec<String>,
}

pub(crate) struct Member {
    role: Role,
    /// Its present registration.
    pub(crate) instance: Instance,
    pub(crate) data: PeerData,
}

impl Member {
    fn host(&self) -> &str {
        host_of(&self.instance)
    }

    fn has_data(&self) -> bool {
        self.data != PeerData::Unconfirmed
    }
}

impl Remains {
    pub(crate) async fn observe(cluster: &Cluster, name: &str) -> anyhow::Result<Self> {
        let unknown = || anyhow!("there is no database server {name:?}: see flynn-host status");
        let server = Server::named(name).ok_or_else(unknown)?;

        let revision = cluster.discoverd.document::<Option<ClusterState>>(name).read().await?;
        let (index, state) = revision.map(|revision| (revision.index, revision.value)).unwrap_or_default();
        let state = state.unwrap_or_default();
        let registered = cluster.discoverd.instances(name).await?;

        let mut survivors = Vec::new();
        for (role, member) in members(&state) {
            let Some(instance) = registration_of(&server.engine.id_key(), member, &registered) else { continue };
            let data = PeerData::of(role, &state, database_of(instance).await.as_ref());
            survivors.push(Member { role, instance: instance.clone(), data });
        }

        let hosts = responding_hosts(cluster).await?.into_iter().map(|host| host.id.to_string()).collect();
        Ok(Self { server, index, state, registered, survivors, hosts })
    }

    fn hosts_with_remains(&self) -> Vec<&str> {
        let responding = self.hosts.iter().map(String::as_str).collect();
        hosts_with_remains(&self.server.engine.id_key(), &self.state, &self.registered, &responding)
    }

    /// Returns the peer on this host, or the reason why promoting it would lose data for nothing.
    pub(crate) fn candidate(&self, host: &str, force: bool) -> anyhow::Result<&Member> {
        let name = &self.server.name;
        ensure!(!self.state.singleton, "{name} has a single peer, so no other one can take over");
        if let Some(best) = self.survivors.iter().find(|peer| peer.has_data()) {
            ensure!(
                best.data != PeerData::Current || self.survivors.len() == 1,
                "{name} still has its {} and another peer, which continue by themselves: see flynn -a {name} log",
                best.role
            );
        }

        let chosen = self.survivors.iter().find(|peer| peer.host() == host);
        let chosen = chosen.with_context(|| format!("no peer of {name} runs on {host}: see flynn-host status"))?;
        if force {
            return Ok(chosen);
        }

        ensure!(
            chosen.has_data(),
            "the peer on {host} has no running database, and may never have finished its first copy: \
             see flynn -a {name} log; --force promotes it even if it is empty"
        );
        if let Some(ahead) = self.hosts_with_remains().into_iter().next().filter(|first| *first != host) {
            bail!(
                "{ahead} is up, and its peer may have newer data: see flynn -a {name} log; --force gives that data up"
            );
        }
        Ok(chosen)
    }

    /// Fails unless the server can be given up without losing data that is still within reach.
    pub(crate) fn check_lost(&self, force: bool) -> anyhow::Result<()> {
        let name = &self.server.name;
        ensure!(
            name != PLATFORM_SERVER,
            "the cluster cannot work without {name}: use flynn-host bootstrap --from-backup"
        );
        ensure!(
            !self.server.is_dedicated,
            "{name} belongs to one resource: type flynn resource restore --replace for its app, and remove the old resource"
        );
        if let Some(peer) = self.survivors.iter().find(|peer| peer.has_data()) {
            bail!("the {} of {name} still runs with its data on {}: see flynn-host status", peer.role, peer.host());
        }

        if let Some(host) = self.hosts_with_remains().first().filter(|_| !force) {
            bail!(
                "{host} is up, and its peer may still have the data: see flynn -a {name} log; --force gives that data up"
            );
        }
        Ok(())
    }
}

pub(crate) async fn database_of(peer: &Instance) -> Option<DatabaseInfo> {
    let client = PeerClient::of(peer).ok()?;
    tokio::time::timeout(STATUS_TIMEOUT, client.status()).await.ok()?.ok()?.database
}

/// A dead host stays registered for some seconds longer than its peers do, so this asks each host.
pub(crate) async fn responding_hosts(cluster: &Cluster) -> anyhow::Result<Vec<Host>> {
    let probes = cluster.hosts().await?.into_iter().map(async |host| {
        tokio::time::timeout(STATUS_TIMEOUT, host.client.status()).await.ok()?.ok()?;
        Some(host)
    });
    Ok(join_all(probes).await.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARED: &str = "flynn-postgres-17";

    fn peer(host: char, id: char) -> Instance {
        let meta = [("FLYNN_JOB_ID".to_owned(), format!("{host}-1")), ("POSTGRES_ID".to_owned(), id.to_string())];
        Instance::new("tcp", "10.0.0.1:5432", meta.into())
    }

    /// The primary was on `a`, the sync on `b`, and the asyncs on `c` and `d`. Each letter of `fates` says what became of one
    /// of them: its data is `C`urrent, `O`utdated or `U`nconfirmed, its job is `r`estarting, or its host is dead (`-`).
    fn remains(name: &str, fates: &str) -> Remains {
        let [primary, sync, first, second] = ['a', 'b', 'c', 'd'].map(|host| peer(host, host));
        let state = ClusterState {
            primary: Some(primary),
            sync: Some(sync),
            asyncs: vec![first, second],
            ..ClusterState::default()
        };

        let (mut survivors, mut hosts) = (Vec::new(), Vec::new());
        for ((role, member), fate) in members(&state).into_iter().zip(fates.chars()).filter(|(_, fate)| *fate != '-') {
            hosts.push(host_of(member).to_owned());
            let data = match fate {
                'C' => PeerData::Current,
                'O' => PeerData::Outdated,
                'U' => PeerData::Unconfirmed,
                _ => continue,
            };
            survivors.push(Member { role, instance: member.clone(), data });
        }

        let registered = survivors.iter().map(|peer| peer.instance.clone()).collect();
        Remains { server: Server::named(name).unwrap(), index: 1, state, registered, survivors, hosts }
    }

    fn assert_refusal<T>(outcome: anyhow::Result<T>, expected: &str, case: &str) {
        let refusal = outcome.err().map(|err| err.to_string()).unwrap_or_default();
        assert!(refusal.contains(expected) && refusal.is_empty() == expected.is_empty(), "{case}: {refusal}");
    }

    #[test]
    fn an_operator_promotes_only_the_best_peer_that_has_data() {
        for (fates, host, refusal, forced_refusal) in [
            ("--O-", "c", "", ""),
            ("C---", "a", "", ""),
            ("-Cr-", "b", "", ""),
            ("-OO-", "b", "", ""),
            ("--OO", "d", "c is up", ""),
            ("r-O-", "c", "a is up", ""),
            ("-UU-", "b", "no running database", ""),
            ("CCOO", "c", "still has its primary", "still has its primary"),
            ("-CO-", "c", "still has its sync", "still has its sync"),
            ("--O-", "a", "runs on a", "runs on a"),
        ] {
            assert_refusal(remains(SHARED, fates).candidate(host, false), refusal, fates);
            assert_refusal(remains(SHARED, fates).candidate(host, true), forced_refusal, fates);
        }
    }

    #[test]
    fn an_operator_gives_up_only_a_shared_instance_whose_data_is_out_of_reach() {
        for (name, fates, refusal, forced_refusal) in [
            (SHARED, "----", "", ""),
            (SHARED, "rrr-", "a is up", ""),
            (SHARED, "-UU-", "b is up", ""),
            (SHARED, "---O", "with its data on d", "with its data on d"),
            ("flynn-postgres-17-0000000a", "----", "restore --replace", "restore --replace"),
            ("postgres", "----", "--from-backup", "--from-backup"),
        ] {
            assert_refusal(remains(name, fates).check_lost(false), refusal, fates);
            assert_refusal(remains(name, fates).check_lost(true), forced_refusal, fates);
        }
    }

    #[test]
    fn a_peer_on_an_empty_volume_is_not_promoted_and_prevents_no_new_start() {
        let mut remains = remains(SHARED, "r---");
        remains.registered.push(peer('a', 'x'));

        assert!(remains.candidate("a", true).is_err());
        remains.check_lost(false).unwrap();
    }

    #[test]
    fn peers_that_have_only_lost_their_state_are_not_given_up() {
        let mut remains = remains(SHARED, "----");
        remains.state = ClusterState::default();
        remains.registered.push(peer('a', 'a'));

        assert_refusal(remains.check_lost(false), "a is up", "no state");
    }
}
