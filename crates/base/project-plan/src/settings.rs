//! Lists an app's state as settings with the names that a plan shows, so that two states can be compared.

use std::collections::BTreeMap;

use flynn_job_options::JobOptions;
use flynn_types::controller::{ProcessType, release_meta};
use flynn_types::preview::PreviewSettings;
use flynn_types::project::{BORROWED_VOLUMES, NAMED_VOLUMES};
use flynn_types::resource::{Resources, format_value};

use crate::process::{NO_PORT, fill_limits};
use crate::state::{Address, AppState};

pub(crate) const CODE: &str = "code";
pub(crate) const PREVIEWS: &str = "previews";
pub(crate) const ROUTE: &str = "route ";
pub(crate) const VOLUME: &str = "volume ";
pub(crate) const VARIABLE: &str = "variable ";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Setting {
    pub(crate) shown: String,
    /// The part of the value that may hold a secret, or that is too long to show.
    hidden: String,
    /// A change needs new jobs.
    pub(crate) restarts: bool,
}

#[derive(Default)]
pub(crate) struct Settings(pub(crate) BTreeMap<String, Setting>);

impl Settings {
    pub(crate) fn of(state: &AppState) -> Self {
        let mut settings = Self::default();
        settings.add_those_of_jobs(state);
        settings.0.values_mut().for_each(|setting| setting.restarts = true);

        for (kind, count) in state.counts.iter().filter(|(_, count)| **count > 0) {
            // The autoscaler's changes are no drift.
            let is_automatic = state.scaling.autoscale.contains_key(kind);
            settings
                .show(format!("{kind} jobs"), if is_automatic { "automatic".to_owned() } else { count.to_string() });
        }
        for (address, service) in &state.routes {
            match (address, state.port_of(service).unwrap_or_default()) {
                // A restored app gets its default route again, which leads nowhere.
                (_, NO_PORT) => {}
                (Address::Http { domain, path }, 0) => settings.show(format!("{ROUTE}{domain}{path}"), ""),
                (Address::Http { domain, path }, port) => {
                    settings.show(format!("{ROUTE}{domain}{path}"), format!("port {port}"))
                }
                (Address::Tcp { .. }, port) => settings.show(format!("{ROUTE}by TCP to port {port}"), ""),
                (Address::Udp { .. }, port) => settings.show(format!("{ROUTE}by UDP to port {port}"), ""),
            }
        }
        for schedule in &state.schedules {
            settings.hide(format!("schedule {}", schedule.cron), schedule);
        }
        for name in &state.short_names {
            settings.show(format!("name {name}"), "");
        }
        if let Some(sleep) = &state.scaling.sleep {
            let ignored: String = sleep.ignore.iter().map(|entry| format!(", ignoring {entry}")).collect();
            settings.show("sleep", format!("after {}{ignored}", sleep.after));
        }
        for (kind, rule) in &state.scaling.autoscale {
            settings.show(format!("autoscaling of {kind}"), rule);
        }
        if let Some(previews) = &state.previews {
            settings.show(PREVIEWS, describe_previews(previews));
            settings.hide(PREVIEWS, previews);
        }
        settings.show("start timeout", format!("{} s", state.deploy_timeout));
        settings.show("strategy", &state.strategy);
        settings
    }

    fn show(&mut self, name: impl Into<String>, value: impl ToString) {
        self.0.entry(name.into()).or_default().shown = value.to_string();
    }

    fn hide(&mut self, name: impl Into<String>, value: &impl serde::Serialize) {
        self.0.entry(name.into()).or_default().hidden += &serde_json::json!(value).to_string();
    }

    fn add_those_of_jobs(&mut self, state: &AppState) {
        let release = &state.release;
        match release.meta.get(release_meta::SOURCE).filter(|_| !release.meta.contains_key(release_meta::DOCKER)) {
            Some(source) => self.show(CODE, source),
            None if release.artifact_ids.is_empty() => {}
            None => self.show(CODE, "pushed"),
        }
        for (name, value) in &release.env {
            self.hide(format!("{VARIABLE}{name}"), value);
        }
        for name in &state.databases {
            self.show(format!("database {}", name.to_lowercase()), "");
        }

        for mount in &state.mounts {
            let name = mount
                .path
                .strip_prefix(NAMED_VOLUMES)
                .map_or_else(|| format!("{} of {}", mount.path, mount.job_type), str::to_owned);
            self.show(format!("{VOLUME}{name}"), "");
        }
        if let Some(loan) = release.meta.get(BORROWED_VOLUMES) {
            self.hide(format!("share of the volumes of {}", loan.split(' ').next().unwrap_or_default()), loan);
        }
        for (kind, process) in &release.processes {
            // A service of a Compose file has only this type.
            self.add_process(&if kind == "app" { String::new() } else { format!(" of {kind}") }, process);
        }
    }

    fn add_process(&mut self, suffix: &str, process: &ProcessType) {
        let JobOptions {
            like_docker,
            args,
            user,
            working_dir,
            hostname,
            extra_hosts,
            stop_signal,
            stop_seconds,
            health,
            volumes,
            tmpfs,
            files,
        } = JobOptions::of(&process.env).unwrap_or_default();
        self.hide(format!("command{suffix}"), &(&process.args, args, like_docker));
        if process.ports.iter().any(|port| port.port != NO_PORT) {
            self.hide(format!("ports{suffix}"), &process.ports);
        }
        if let Some(health) = health {
            self.hide(format!("health command{suffix}"), &health);
        }

        let plain = [
            ("user", user),
            ("working folder", working_dir),
            ("host name", hostname),
            ("stop signal", stop_signal.map(|signal| signal.to_string()).unwrap_or_default()),
            ("stop timeout", stop_seconds.map(|seconds| format!("{seconds} s")).unwrap_or_default()),
        ];
        for (name, value) in plain.into_iter().filter(|(_, value)| !value.is_empty()) {
            self.show(format!("{name}{suffix}"), value);
        }
        for (name, address) in extra_hosts {
            self.show(format!("host {name}{suffix}"), address);
        }

        for path in tmpfs {
            self.show(format!("mount {path}{suffix}"), "in memory");
        }
        for (path, volume) in volumes {
            self.show(
                format!("mount {path}{suffix}"),
                volume.name + if volume.is_read_only { ", read-only" } else { "" },
            );
        }
        for (path, file) in files {
            self.hide(format!("file {path}{suffix}"), &file);
        }
        for (name, value) in changed_limits(process) {
            self.show(format!("limit {name}{suffix}"), value);
        }
    }
}

/// Returns the limits that differ from the defaults, as `flynn limit` prints them.
pub(crate) fn changed_limits(process: &ProcessType) -> BTreeMap<String, String> {
    let mut defaults = Resources::default();
    fill_limits(&mut defaults);

    let mut limits = BTreeMap::new();
    for (kind, resource) in &process.resources.0 {
        if let Some(limit) = resource.limit.filter(|limit| Some(*limit) != defaults.limit(*kind)) {
            limits.insert(kind.as_str().to_owned(), format_value(*kind, limit));
        }
    }
    limits
}

/// The person who approves a plan has to see everything that previews would take out of the app.
fn describe_previews(previews: &PreviewSettings) -> String {
    let PreviewSettings { max, days, sleep, data, mask, data_for_forks, inherit, schedules, domain } = previews;
    let mut parts = vec![format!("at most {max} for {days} days, asleep after {sleep}, with {data} data")];
    parts.extend(data_for_forks.then(|| "also for forks".to_owned()));
    parts.extend((!mask.is_empty()).then(|| format!("masked by {mask:?}")));
    parts.extend(inherit.iter().map(|name| format!("with {name}")));
    parts.extend(schedules.then(|| "with the schedules".to_owned()));
    parts.extend((!domain.is_empty()).then(|| format!("below {domain}")));
    parts.join(", ")
}
