//! The warnings of the report. Each remedy must work in the state that the report describes. Pure.

use std::collections::BTreeSet;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_http::DOUBTFUL_ADDRESSES_META;
use flynn_membership::Policy;
use flynn_types::database::DatabaseUsage;
use flynn_types::discoverd::Instance;
use flynn_types::engine::InstanceName;
use flynn_types::notification::Topic;
use flynn_types::sirenia::Role;

use super::records::{CertificateSource, Records};
use super::{HostRow, Report};
use crate::database::{Database, POSTGRES};
use crate::{Outcome, Roster};

/// Automatic certificates are renewed earlier, so they appear only if that fails.
const CERTIFICATE_WARNING_DAYS: i64 = 14;
const RELEASE_WARNING_DAYS: i64 = 30;
const BACKUP_WARNING_DAYS: i64 = 2;
const DISK_WARNING_PERCENT: u8 = 80;
const DISK_ALARM_PERCENT: u8 = 90;

impl Report {
    pub(super) fn absent_hosts(&self) -> impl Iterator<Item = &str> {
        self.hosts_in("down").chain(self.hosts_in("lost"))
    }

    fn hosts_in(&self, state: &'static str) -> impl Iterator<Item = &str> {
        self.hosts.iter().filter(move |host| host.state == state).map(|host| host.id.as_str())
    }

    pub(super) fn warn_of_lost_majority(&mut self) {
        let absent = self.absent_hosts().collect::<Vec<_>>().join(", ");
        self.alert(
            Topic::HostDown,
            "",
            format!("the cluster has no majority of its hosts, because these are down: {absent}"),
            "start them; if they are gone for good, type flynn-host recover",
        );
    }

    pub(super) fn warn_of_hosts(&mut self, has_controller: bool) {
        // A removal needs the controller, and hosts that take over the data.
        let can_remove = has_controller && self.hosts_in("active").count() >= self.desired_peers.min(2);
        for HostRow { id, state, disk_used_percent, .. } in self.hosts.clone() {
            if ["down", "lost"].contains(&state) {
                let remedy = if can_remove {
                    format!("start it, or type flynn-host remove --force {id}")
                } else {
                    "start it".to_owned()
                };
                self.alert(Topic::HostDown, &id, format!("{id} is {state}"), remedy);
            }
            if let Some(percent) = disk_used_percent.filter(|percent| *percent >= DISK_WARNING_PERCENT) {
                let when = if percent >= DISK_ALARM_PERCENT { "now" } else { "soon" };
                self.alert(
                    Topic::DiskFilling,
                    &id,
                    format!("the disk of {id} is {percent} % full"),
                    format!("enlarge it {when}, or delete data; flynn-host volume gc deletes unused image layers"),
                );
            }
        }
    }

    pub(super) fn add_drains(&mut self, roster: &Roster) {
        for (id, progress) in &roster.drains {
            match progress.outcome {
                Outcome::Running => self.activities.push(format!("drain of {id}: {}", progress.text)),
                Outcome::Done => {}
                Outcome::Blocked => {
                    self.warn(&progress.text, format!("add a host, or type flynn-host drain --undo {id}"))
                }
                Outcome::Failed => {
                    self.warn(&progress.text, format!("drain it again, or type flynn-host drain --undo {id}"))
                }
            }
        }
        self.activities.extend(roster.running_patch().map(|patch| format!("patch: {}", patch.progress.text)));
    }

    pub(super) fn warn_of_membership(&mut self, policy: &Policy) {
        if !policy.has_secret {
            let remedy = "update all hosts; each needs WireGuard or /dev/net/tun, and no --no-encryption";
            self.warn("traffic between hosts is not encrypted", remedy);
        }
        for network in policy.doubtful_networks() {
            self.warn(
                format!("every machine in {network} may join the cluster, and so wide a network may have other customers of your provider"),
                format!("if it is yours alone, confirm it with flynn-host allow-join {network}; else type flynn-host allow-join --remove {network} && flynn-host rotate-secret"),
            );
        }
    }

    /// Only the routers of a cluster without `PRIVATE_CLIENTS` list such addresses.
    pub(super) fn warn_of_doubtful_addresses(&mut self, routers: &[Instance]) {
        let lists = routers.iter().filter_map(|router| router.meta.get(DOUBTFUL_ADDRESSES_META));
        let addresses: BTreeSet<_> = lists.flat_map(|list| list.split_terminator(',')).collect();
        if addresses.is_empty() {
            return;
        }

        let addresses = Vec::from_iter(addresses).join(", ");
        self.warn(
            format!(
                "these addresses have asked for what is meant for private clients, but may be load balancers: {addresses}; \
                 the routers refuse those that check their health, and trust the others"
            ),
            "list the real clients, or none: flynn -a router env set PRIVATE_CLIENTS=ADDRESS,NETWORK",
        );
    }

    pub(super) fn warn_of_database(&mut self, database: &Database) {
        let service = &database.service;
        let mut is_upstream_silent = false;
        for peer in &database.peers {
            let name = format!("the {} of {service} on {}", peer.role, peer.host);
            if peer.is_silent {
                self.warn(
                    format!("{name} does not report in time"),
                    format!("its host may be overloaded; see flynn-host log {}", peer.job),
                );
            } else if !peer.is_ready && !is_upstream_silent {
                let activity = if peer.role == Role::Primary { "takes no writes yet" } else { "is catching up" };
                self.activities.push(format!("{name} {activity}"));
            }
            is_upstream_silent = peer.is_silent;
        }

        let free_host = self.hosts_in("active").find(|host| database.peer_on(host).is_none()).map(str::to_owned);
        if let (Some(host), Some(free_host)) = (database.shared_host(), &free_host) {
            self.warn(
                format!("{service} has more than one peer on {host}, so it cannot lose that host"),
                format!(
                    "if {free_host} can take a peer, type flynn-host drain {host}, and then flynn-host drain --undo {host}"
                ),
            );
        }
        if database.peers.len() < database.desired_peers {
            let remedy = match (self.absent_hosts().next(), free_host.is_some()) {
                (Some(_), _) => {
                    "start the missing host, or add a new one: it gets a peer once the old one is lost or removed"
                }
                (None, false) => "add a host, or undo a drain",
                (None, true) => {
                    "wait for the peer to start; if it does not, flynn-host ps -a and flynn-host log show the reason"
                }
            };
            self.warn(format!("{service} has {} of {} peers", database.peers.len(), database.desired_peers), remedy);
        }
        if service == POSTGRES && database.stranded_host().is_some() {
            self.warn(format!("{POSTGRES} has too few peers to take writes"), remedy_for_outage(database));
        }
        // A cache has a single peer on purpose.
        let is_running_alone = database.is_singleton && !database.is_cache && !database.peers.is_empty();
        if is_running_alone && self.hosts_in("active").count() >= 3 {
            self.warn(format!("{service} has a single peer"), "type flynn cluster scale-out");
        }
    }

    pub(super) fn warn_of_instance(&mut self, instance: &Database) {
        let name = &instance.service;
        if !instance.is_writable() {
            self.alert(
                Topic::DatabaseDown,
                name,
                format!("the database server {name} takes no writes"),
                remedy_for_outage(instance),
            );
        }
        self.warn_of_database(instance);
    }

    pub(super) fn warn_of_limits(&mut self, usages: &[DatabaseUsage]) {
        for usage in usages {
            let app = usage.apps.first().unwrap_or(&usage.role);
            for limit in &usage.reached_limits {
                self.warn(format!("the database of {app} {}", limit.problem()), limit.remedy(app));
            }
        }
    }

    pub(super) fn warn_of_controller(&mut self) {
        let hosts = self.hosts_in("active").chain(self.hosts_in("draining")).count();
        self.warn(
            "the controller does not list jobs, certificates and backups",
            format!("if this lasts for a minute, type flynn-host fix --min-hosts {hosts}"),
        );
    }

    pub(super) fn warn_of_release(&mut self, now: DateTime<Utc>) {
        if let Some(until) =
            self.release_signed_until.filter(|until| *until < now + TimeDelta::days(RELEASE_WARNING_DAYS))
        {
            self.warn(
                format!("the signature of the release {}, and new servers need a valid one", ending(until, now)),
                "renew the bundle with flynn-publish bundle, and type flynn-host download --tarball FILE",
            );
        }
    }

    pub(super) fn add_records(&mut self, records: Records, now: DateTime<Utc>) {
        self.is_complete = true;
        for ((app, kind), reason) in &records.waiting_jobs {
            self.warn(format!("a job of {app}.{kind} does not run: {reason}"), self.remedy_for_job(app, reason));
        }
        for app in &records.half_restored_apps {
            self.warn(
                format!("the restore of {app} is unfinished, so the app may be stopped, and backups skip its data"),
                "unless that restore is still running, repeat its command",
            );
        }

        self.warnings.extend(records.inherited_access);

        let mut certificates = records.certificates;
        certificates.retain(|(row, _)| row.expires_at < now + TimeDelta::days(CERTIFICATE_WARNING_DAYS));
        certificates.sort_by_key(|(row, _)| (row.domain.clone(), row.expires_at));
        certificates.dedup_by_key(|(row, _)| row.domain.clone());
        for (row, source) in certificates {
            let remedy = match source {
                CertificateSource::Cluster => {
                    "to issue a new one, or with --tls-cert and --tls-key for your own, type flynn cluster certificate"
                        .to_owned()
                }
                CertificateSource::Route { app, id } => {
                    format!("type flynn -a {app} route update http/{id} --tls-cert CERTIFICATE --tls-key KEY")
                }
                CertificateSource::Automatic => "flynn -a router log says why it is not renewed".to_owned(),
            };
            self.alert(
                Topic::CertificateEnding,
                &row.domain,
                format!("the certificate of {} {}", row.domain, ending(row.expires_at, now)),
                remedy,
            );
            self.certificates.push(row);
        }

        let stored = records.stored_backups.unwrap_or_default();
        self.last_good_backup = stored.last_good().and_then(|backup| backup.created_at.0);
        self.last_backup = records.last_backup.max(self.last_good_backup);
        // The warnings about single items have no topic, because notifications report those as problems of apps.
        self.failed_backup_copies = stored.warnings.iter().map(|warning| u32::from(warning.topic.is_none())).sum();
        self.warnings.extend(stored.warnings);

        // The controller knows when a scheduled backup is overdue.
        let is_scheduled = stored.next_at.is_some();
        self.backups_stay_on_hosts = is_scheduled && stored.settings.destination.is_none();
        let expected_since = self.last_backup.max(records.created_at);
        if !is_scheduled && expected_since.is_none_or(|at| at < now - TimeDelta::days(BACKUP_WARNING_DAYS)) {
            self.alert(
                Topic::NoBackup,
                "",
                format!("there is no backup from the last {BACKUP_WARNING_DAYS} days"),
                "set a schedule with flynn backup configure, or type flynn cluster backup --file FILE",
            );
        }
    }

    /// The scheduler's reasons are sentences, in which hosts and volumes appear by their ids.
    fn remedy_for_job(&self, app: &str, reason: &str) -> String {
        let words: Vec<_> = reason.split([' ', ',', ':', ';']).collect();
        if let Some(volume) = words.windows(3).find(|words| words[..2] == ["required", "volume"]) {
            return format!("to start it with an empty volume, type flynn -a {app} volume decommission {}", volume[2]);
        }
        if let Some(host) = self.absent_hosts().find(|host| words.contains(host)) {
            return format!("start or remove {host}");
        }
        if let Some(host) = self.hosts_in("draining").find(|host| words.contains(host)) {
            return format!("add a host, or type flynn-host drain --undo {host}");
        }
        format!("give a host what the job needs, or change the app; see flynn -a {app} ps and flynn -a {app} log")
    }
}

fn remedy_for_outage(database: &Database) -> String {
    let name = &database.service;
    if let Some(host) = database.stranded_host() {
        return format!(
            "start the hosts of its other peers; if they are gone for good, type flynn-host database promote {name} {host}"
        );
    }

    let look = format!("see flynn -a {name} ps and flynn -a {name} log");
    if database.best_peer().is_some() || database.is_cache {
        return look;
    }
    if InstanceName::parse(name).is_some_and(|instance| instance.dedicated.is_some()) {
        format!("{look}; if its data is gone for good, restore its app with flynn resource restore --replace")
    } else {
        format!("{look}; if its data is gone for good, type flynn-host database give-up {name}")
    }
}

fn ending(at: DateTime<Utc>, now: DateTime<Utc>) -> String {
    format!("{} on {}", if at < now { "ended" } else { "ends" }, at.date_naive())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::database::Peer;
    use crate::report::HostRow;

    #[test]
    fn a_primary_that_reports_late_is_no_reason_to_add_a_host() {
        let peers = [Role::Primary, Role::Sync, Role::Async].map(|role| Peer {
            host: "a".into(),
            role,
            is_silent: role == Role::Primary,
            is_ready: role == Role::Async,
            ..Peer::default()
        });
        let mut report = Report::default();

        report.warn_of_database(&Database {
            service: POSTGRES.into(),
            desired_peers: 3,
            peers: peers.into(),
            ..Database::default()
        });

        let problems: Vec<_> = report.warnings.iter().map(|warning| warning.problem.as_str()).collect();
        assert_eq!(problems, ["the primary of postgres on a does not report in time"]);
        assert_eq!(report.activities, [""; 0]);
    }

    #[test]
    fn an_operator_learns_of_two_peers_on_one_host_once_another_host_is_free() {
        let peers = ["a", "b", "b"].map(|host| Peer { host: host.into(), is_ready: true, ..Peer::default() });
        let database = Database { service: "pg".into(), desired_peers: 3, peers: peers.into(), ..Database::default() };
        let warnings_with = |third_host| {
            let hosts = [("a", "active"), ("b", "active"), ("c", third_host)].map(|(id, state)| HostRow {
                id: id.into(),
                state,
                version: None,
                disk_used_percent: None,
            });
            let mut report = Report { hosts: hosts.into(), ..Report::default() };
            report.warn_of_database(&database);
            report.warnings
        };

        assert!(warnings_with("draining").is_empty());

        let warnings = warnings_with("active");
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert_eq!(warnings[0].problem, "pg has more than one peer on b, so it cannot lose that host");
        assert_eq!(
            warnings[0].remedy,
            "if c can take a peer, type flynn-host drain b, and then flynn-host drain --undo b"
        );
    }

    #[test]
    fn an_operator_learns_how_to_get_a_database_server_back() {
        for (service, roles, expected) in [
            ("flynn-postgres-17", &[Role::Async][..], "type flynn-host database promote flynn-postgres-17 a"),
            ("flynn-postgres-17", &[Role::Primary], "type flynn-host database promote flynn-postgres-17 a"),
            ("flynn-postgres-17", &[Role::Sync, Role::Async], "flynn -a flynn-postgres-17 log"),
            ("flynn-postgres-17", &[], "type flynn-host database give-up flynn-postgres-17"),
            ("flynn-valkey-8-0000000a", &[], "flynn resource restore --replace"),
        ] {
            let peers = roles.iter().map(|role| Peer { host: "a".into(), role: *role, ..Peer::default() }).collect();
            let mut report = Report::default();

            report.warn_of_instance(&Database { service: service.into(), peers, ..Database::default() });

            assert!(report.warnings[0].remedy.ends_with(expected), "{:?}", report.warnings);
        }
    }

    #[test]
    fn peers_that_were_still_copying_leave_only_a_former_primary_or_the_backups() {
        let copying = |role| Peer { role, data: Some(flynn_inventory::PeerData::Unconfirmed), ..Peer::default() };
        let peers = vec![copying(Role::Sync), copying(Role::Async)];
        let mut database = Database { service: "flynn-postgres-17".into(), peers, ..Database::default() };
        assert!(remedy_for_outage(&database).ends_with("give-up flynn-postgres-17"));

        database.deposed_host = Some("d".into());
        assert!(remedy_for_outage(&database).ends_with("promote flynn-postgres-17 d"));
    }

    #[test]
    fn an_expired_signature_is_reported_as_ended() {
        let mut report = Report { release_signed_until: Some(DateTime::UNIX_EPOCH), ..Report::default() };
        report.warn_of_release(DateTime::UNIX_EPOCH + TimeDelta::days(1));
        assert!(report.warnings[0].problem.contains("ended on 1970-01-01"));
    }
}
