//! Asks other hosts for the secret, and learns at which addresses they answer.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

use flynn_types::error::with_causes;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tracing::warn;

use crate::client::{self, Answer, Refusal};
use crate::join::Welcome;
use crate::join_problems::{JoinProblem, Step};
use crate::membership::now;
use crate::secret::ClusterSecret;
use crate::{JoinToken, Membership};

impl Membership {
    /// Asks these hosts for the secret, or introduces this host to them if it has it. Returns those that have a
    /// secret. Hold `joining`.
    pub(crate) async fn ask(&self, hosts: BTreeSet<Ipv4Addr>, cluster: Option<String>) -> BTreeSet<Ipv4Addr> {
        let own_secret = self.secret();
        let token = own_secret.as_ref().map(ClusterSecret::member_token).or_else(|| self.config.token.clone());
        let mut requests = FuturesUnordered::new();
        for host in hosts {
            let answer = self.ask_host(host, token.clone(), cluster.clone());
            requests.push(async move { (host, answer.await) });
        }

        let mut answers = BTreeSet::new();
        let mut refusals = Vec::new();
        while let Some((host, answer)) = requests.next().await {
            // A member that is down is the business of the status, once this host has joined.
            if matches!(answer, Answer::Silence) && own_secret.is_none() {
                let problem = JoinProblem::no_connection(host, self.config.network.discovery_port);
                self.record_join_problem(host, Step::Connect, &problem);
            } else {
                self.join_problems.lock().clear(host, Step::Connect);
            }

            match answer {
                Answer::Silence | Answer::Nothing => {}
                Answer::Refused(refusal) => {
                    refusals.push((host, refusal));
                    answers.insert(host);
                }
                Answer::Welcome(welcome) => {
                    answers.insert(host);
                    self.accept_welcome(host, *welcome).await;
                    if own_secret.is_none() {
                        break;
                    }
                }
            }
        }
        drop(requests);

        for (host, refusal) in refusals {
            self.accept_refusal(host, refusal, cluster.clone()).await;
        }
        answers
    }

    /// Asks one host at the address that the tunnel uses, or else at its own.
    async fn ask_host(&self, host: Ipv4Addr, token: Option<JoinToken>, cluster: Option<String>) -> Answer {
        let mut address = self.endpoint(host);
        let mut answer = client::ask(self.own_address(), self.join_port(address), token.clone(), cluster.clone()).await;
        if address != host && matches!(answer, Answer::Silence | Answer::Nothing) {
            address = host;
            answer = client::ask(self.own_address(), self.join_port(address), token.clone(), cluster).await;
        }

        if let Answer::Welcome(welcome) = &answer {
            self.learn_aliases(address, welcome, token).await;
        }
        answer
    }

    fn join_port(&self, address: Ipv4Addr) -> SocketAddrV4 {
        SocketAddrV4::new(address, self.config.network.discovery_port)
    }

    fn is_local(&self, address: Ipv4Addr) -> bool {
        self.config.local_network.is_some_and(|network| network.contains(address))
    }

    /// Records the address at which a member has answered, and looks for one on this host's private network.
    async fn learn_aliases(&self, answered_at: Ipv4Addr, welcome: &Welcome, token: Option<JoinToken>) {
        // An earlier release does not name itself.
        let Some(member) = welcome.address else { return };
        {
            let mut state = self.state.lock();
            let is_given_up = |alias: Ipv4Addr| alias.is_private() && !welcome.private_addresses.contains(&alias);
            state.cache.aliases.retain(|alias, owner| owner != member || !is_given_up(alias));
            state.add_alias(answered_at, member);
        }
        if self.is_local(self.endpoint(member)) {
            return;
        }

        // Another site may use the same private addresses, so the member must answer there itself.
        for candidate in welcome.private_addresses.iter().copied().filter(|address| self.is_local(*address)) {
            let answer = client::inquire(self.own_address(), self.join_port(candidate), token.clone()).await;
            if answer.is_some_and(|second| second.address == Some(member) && second.secret == welcome.secret) {
                return self.state.lock().add_alias(candidate, member);
            }
        }
    }

    async fn accept_refusal(&self, from: Ipv4Addr, refusal: Refusal, cluster: Option<String>) {
        let notices = refusal.recovery_notices.unwrap_or_default();
        if self.secret().is_some_and(|secret| notices.contains(&secret.recovery_notice())) {
            warn!(%from, "the cluster was recovered without this host");
            return self.left_behind.notify_one();
        }

        self.record_join_problem(from, Step::Admission, &JoinProblem::refused_by(from, refusal.message));
        let followed = self.catch_up_with(from, cluster).await;
        self.report("cannot change to the cluster's new secret", followed.err().map(|err| with_causes(&err)));
    }

    async fn accept_welcome(&self, from: Ipv4Addr, welcome: Welcome) {
        let Welcome { secret, history, rules, hosts, aliases, address, .. } = welcome;
        let member = address.unwrap_or(from);
        self.join_problems.lock().clear(from, Step::Admission);

        let is_new = {
            let mut state = self.state.lock();
            if state.secret.is_none() {
                state.cache.rules = rules;
                state.rotation.history = history;
                for (alias, owner) in aliases.iter().filter(|(alias, _)| self.is_local(*alias)) {
                    state.add_alias(alias, owner);
                }
            }
            for host in hosts.into_iter().chain([member]) {
                state.add_guest(host, now());
            }
            state.expect_in_tunnel(member, now());
            state.cache.rules.invited.retain(|host| ![from, member, self.own_address()].contains(host));
            state.secret.is_none()
        };
        if is_new {
            // The driver saves it. A full disk must not keep a host out of the tunnel.
            self.take_secret(secret);
            self.repair_tunnel().await;
        }
    }
}
