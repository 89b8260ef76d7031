//! Translates one service, key by key.

use std::collections::{BTreeMap, BTreeSet};

use flynn_project_types::EntryKind;
use flynn_types::host::DEFAULT_CAPABILITIES;

use super::keys;
use crate::description::{AppSpec, Command, Process};
use crate::reader::{Reader, Result};
use crate::templates::Addresses;
use crate::yaml::{Node, Value};
use crate::{dotenv, units};

/// As for an image of `flynn docker push`.
const PROCESS_TYPE: &str = "app";
/// Programs ask for these to tune themselves, and run without them.
const OPTIONAL_CAPABILITIES: [&str; 4] = ["CAP_SYS_NICE", "CAP_IPC_LOCK", "CAP_SYS_RESOURCE", "CAP_SYS_PTRACE"];

pub(super) struct Context {
    pub(super) document: Node,
    /// `None` unless the file is a template, which says by itself what is public.
    pub(super) addresses: Option<Addresses>,
    /// The services whose end another service waits for.
    pub(super) completing: BTreeSet<String>,
}

pub(super) struct Service<'a, 'b> {
    pub(super) reader: &'a mut Reader<'b>,
    pub(super) context: &'a Context,
    pub(super) name: &'a str,
    pub(super) node: &'a Node,
    pub(super) app: AppSpec,
    pub(super) process: Process,
}

pub(super) fn seconds(node: &Node) -> Result<u16> {
    units::seconds(node.text()?).ok_or_else(|| node.at.says("expected a duration such as 30s or 1m30s"))
}

impl<'a, 'b> Service<'a, 'b> {
    pub(super) fn translate(
        reader: &'a mut Reader<'b>,
        context: &'a Context,
        name: &'a str,
        node: &'a Node,
    ) -> Result<AppSpec> {
        let app = AppSpec { like_docker: true, ..AppSpec::default() };
        let mut service = Self { reader, context, name, node, app, process: Process::default() };
        service.app.run_once = service.runs_once();
        let found = service.source();
        service.reader.refuse_if_failed(found);
        service.template_addresses();

        // The keys come in alphabetical order, so `environment` overrides `env_file`, and `x-flynn` overrides all others.
        for (key, node) in node.settings()? {
            let applied = service.apply(key, node);
            service.reader.refuse_if_failed(applied);
        }

        let Self { mut app, process, .. } = service;
        app.aliases.retain(|alias| alias != name && !alias.is_empty());
        app.processes.insert(PROCESS_TYPE.to_owned(), process);
        Ok(app)
    }

    fn runs_once(&mut self) -> bool {
        if let Some(chosen) = self.node.get("x-flynn").and_then(|own| own.get("run_once")) {
            return chosen.flag() == Ok(true);
        }
        if self.context.completing.contains(self.name) {
            return true;
        }

        let has_address = self.context.addresses.iter().flatten().any(|(service, _)| service == self.name);
        let is_server =
            has_address || ["ports", "expose", "healthcheck"].iter().any(|key| self.node.get(key).is_some());
        let runs_once = self.node.text_of("restart") == "no" && !is_server;
        if runs_once {
            let advice = "if it is a server, add `x-flynn: {run_once: false}`";
            self.reader
                .note(&self.node.at, format!("{} runs once, because it is never restarted: {advice}", self.name));
        }
        runs_once
    }

    fn apply(&mut self, key: &str, node: &Node) -> Result<()> {
        match key {
            // Other steps apply these.
            "image" | "build" | "profiles" | "depends_on" | "links" => {}
            // All jobs have an init, and all their ports are open to the project.
            "init" | "expose" => {}

            "command" => self.process.command = Some(Command::Words(words(node)?)),
            "entrypoint" => self.process.entrypoint = Some(words(node)?),
            "env_file" => self.each(node, Self::env_file),
            "environment" => {
                let variables = self.variables(node)?;
                self.app.env.extend(variables);
            }
            "user" => self.app.user = node.text()?.to_owned(),
            "working_dir" => self.app.working_dir = node.text()?.to_owned(),
            "stop_signal" => self.app.stop_signal = node.text()?.to_owned(),
            "stop_grace_period" => self.app.stop_timeout = Some(seconds(node)?),
            "healthcheck" => self.healthcheck(node)?,
            "restart" if self.app.run_once || ["always", "unless-stopped"].contains(&node.text()?) => {}
            "restart" => {
                let advice = "for a task that ends, add `x-flynn: {run_once: true}`";
                self.reader.note(
                    &node.at,
                    format!("restart has no effect, because Flynn always restarts a service: {advice}"),
                );
            }

            "container_name" => _ = self.app.aliases.insert(node.text()?.to_owned()),
            "hostname" => {
                self.app.hostname = node.text()?.to_owned();
                self.app.aliases.insert(self.app.hostname.clone());
            }
            "networks" => self.networks(node)?,
            "extra_hosts" => self.extra_hosts(node)?,
            "ports" => self.ports(node)?,

            "volumes" => self.volumes(node)?,
            "tmpfs" => self.each(node, Self::tmpfs),
            "configs" => self.each(node, |service, item| service.named_file("configs", "", item)),
            "secrets" => self.each(node, |service, item| service.named_file("secrets", "/run/secrets", item)),

            "deploy" => self.deploy(node)?,
            "scale" => self.process.count = Some(node.number()?),
            "mem_limit" | "cpus" | "pids_limit" | "shm_size" => self.limit(key, node)?,
            "ulimits" => self.ulimits(node)?,
            "cap_add" => self.each(node, Self::capability),
            "platform" if ["linux", "linux/amd64", "linux/x86_64", ""].contains(&node.text()?) => {}
            "platform" => return Err(node.at.says("this platform is refused: Flynn runs images for linux/amd64")),

            "x-flynn" => self.extension(node)?,
            _ => keys::report(self.reader, key, node)?,
        }
        Ok(())
    }

    /// Applies each item of a list, also after the refusal of another one.
    fn each(&mut self, list: &Node, apply: impl Fn(&mut Self, &Node) -> Result<()>) {
        for item in list.items() {
            let applied = apply(self, item);
            self.reader.refuse_if_failed(applied);
        }
    }

    /// A name without a value takes the project's variable, if there is one.
    pub(super) fn variables(&mut self, node: &Node) -> Result<BTreeMap<String, String>> {
        let mut variables = BTreeMap::new();
        for (name, value) in node.entries()? {
            let text =
                if value.is_null() { self.reader.variable(name).cloned() } else { Some(value.text()?.to_owned()) };
            self.reader.spend(text.as_ref().map_or(0, String::len), &value.at)?;
            variables.extend(text.map(|text| (name.to_owned(), text)));
        }
        Ok(variables)
    }

    fn env_file(&mut self, item: &Node) -> Result<()> {
        let name = item.get("path").unwrap_or(item).text()?;
        let path = self.reader.path(name, &item.at)?;
        if item.text_of("required") == "false" {
            if self.reader.kind_of(&path) == EntryKind::Missing {
                return Ok(());
            }
            self.reader.out.files.insert(path.clone());
        }

        let text = self.reader.text(&path, &item.at)?;
        if item.text_of("format") == "raw" {
            let pairs = text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('='));
            self.app.env.extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
            return Ok(());
        }

        // `--set` replaces a value of `.env` for all services, or two of them would disagree about a password. Nobody can edit
        // the files of a template, so there it replaces the values of all files.
        // A preview stores random secrets after its first commit, which must not replace those that its volumes know.
        let is_dotenv = !self.reader.is_preview && self.reader.find(".env").as_ref() == Some(&path);
        let follows_project = is_dotenv || self.context.addresses.is_some();
        for (name, value) in dotenv::parse(self.reader, &path, &text)? {
            let chosen = self.reader.input.variables.get(&name).filter(|_| follows_project);
            self.app.env.insert(name, chosen.cloned().unwrap_or(value));
        }
        Ok(())
    }

    fn networks(&mut self, node: &Node) -> Result<()> {
        for (_, network) in node.entries()? {
            self.app.aliases.extend(network.get("aliases").map(Node::texts).transpose()?.unwrap_or_default());
            keys::note_others(self.reader, "networks", network, &["aliases"])?;
        }
        Ok(())
    }

    fn extra_hosts(&mut self, node: &Node) -> Result<()> {
        let lines = match &node.value {
            Value::Map(hosts) => hosts.keys().map(|name| format!("{name}={}", node.text_of(name))).collect(),
            _ => node.texts()?,
        };
        for line in lines {
            match line.split_once(['=', ':']).ok_or_else(|| node.at.says("expected NAME=ADDRESS"))? {
                (_, "host-gateway") => {
                    self.reader.note(&node.at, "host-gateway has no effect: apps cannot reach their server")
                }
                (name, address) => {
                    _ = self.app.extra_hosts.insert(name.to_owned(), address.trim_matches(['[', ']']).to_owned())
                }
            }
        }
        Ok(())
    }

    fn capability(&mut self, item: &Node) -> Result<()> {
        let name = format!("CAP_{}", item.text()?.to_uppercase().trim_start_matches("CAP_"));
        if OPTIONAL_CAPABILITIES.contains(&name.as_str()) {
            self.reader.note(&item.at, format!("cap_add has no effect: the service runs without {name}"));
        } else if !DEFAULT_CAPABILITIES.contains(&name.as_str()) {
            return Err(item.at.says(format!("cap_add is refused: only system apps may have {name}")));
        }
        Ok(())
    }

    fn extension(&mut self, node: &Node) -> Result<()> {
        keys::check_known(node, &["domains", "managed", "port", "public", "run_once", "start_timeout"])?;
        for (key, node) in node.settings()? {
            match key {
                "domains" => self.each(node, Self::own_domain),
                "port" => self.process.port = Some(node.number()?),
                "public" => self.app.public = node.flag()?,
                "start_timeout" => self.app.start_timeout = Some(seconds(node)?),
                _ => _ = node.flag()?,
            }
        }
        Ok(())
    }
}

/// Compose splits a command as a shell would, but runs no shell, and knows no comments.
fn words(node: &Node) -> Result<Vec<String>> {
    let Value::Text(line) = &node.value else { return node.texts() };
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        match (letter, quote) {
            _ if quote == Some(letter) => quote = None,
            ('\\', None | Some('"')) => word.get_or_insert_default().extend(letters.next()),
            ('"' | '\'', None) => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (' ' | '\t' | '\r' | '\n', None) => words.extend(word.take()),
            _ => word.get_or_insert_default().push(letter),
        }
    }

    words.extend(word);
    if quote.is_some() { Err(node.at.says("a quote in this command is not closed")) } else { Ok(words) }
}
