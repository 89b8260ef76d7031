//! The content of `~/.flynnrc`.

use flynn_types::secret::Secret;
use toml::{Table, Value};

use super::Conflict;

/// The URLs and credentials of a cluster.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Cluster {
    pub(crate) name: String,
    /// The OAuth issuer. If set, tokens are used instead of the key.
    pub(crate) oauth_url: String,
    /// `pin` if the cluster is its own issuer, so that its pin also holds for logins and tokens.
    pub(crate) oauth_trust: String,
    pub(crate) dashboard_url: String,
    pub(crate) key: Secret,
    /// Base64 of the SHA-256 of the server's certificate.
    pub(crate) tls_pin: String,
    pub(crate) controller_url: String,
    pub(crate) git_url: String,
    pub(crate) image_url: String,
    pub(crate) docker_push_url: String,
    /// Takes the place of DNS for the names of those URLs.
    pub(crate) address: String,
    /// Keys written by other versions of the client.
    pub(crate) unknown: Table,
}

/// Omits the key and the unknown fields, which may hold secrets too.
impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut cluster = f.debug_struct("Cluster");
        cluster.field("name", &self.name).field("controller_url", &self.controller_url).finish_non_exhaustive()
    }
}

/// The TOML key, whether an empty value is written, the getter and the setter.
type Field = (&'static str, bool, fn(&Cluster) -> &str, fn(&mut Cluster, String));

/// In the order of existing files.
const FIELDS: [Field; 11] = [
    ("Name", true, |cluster| &cluster.name, |cluster, text| cluster.name = text),
    ("OAuthURL", false, |cluster| &cluster.oauth_url, |cluster, text| cluster.oauth_url = text),
    ("OAuthTrust", false, |cluster| &cluster.oauth_trust, |cluster, text| cluster.oauth_trust = text),
    ("DashboardURL", false, |cluster| &cluster.dashboard_url, |cluster, text| cluster.dashboard_url = text),
    ("Key", false, |cluster| cluster.key.expose(), |cluster, text| cluster.key = text.into()),
    ("TLSPin", false, |cluster| &cluster.tls_pin, |cluster, text| cluster.tls_pin = text),
    ("ControllerURL", true, |cluster| &cluster.controller_url, |cluster, text| cluster.controller_url = text),
    ("GitURL", true, |cluster| &cluster.git_url, |cluster, text| cluster.git_url = text),
    ("ImageURL", true, |cluster| &cluster.image_url, |cluster, text| cluster.image_url = text),
    ("DockerPushURL", false, |cluster| &cluster.docker_push_url, |cluster, text| cluster.docker_push_url = text),
    ("Address", false, |cluster| &cluster.address, |cluster, text| cluster.address = text),
];

/// All clusters and the name of the default one.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Config {
    pub(crate) default: String,
    pub(crate) clusters: Vec<Cluster>,
    /// Keys written by other versions of the client.
    pub(crate) unknown: Table,
}

impl Config {
    /// Parses the file's text. Keys are case-insensitive.
    pub(super) fn parse(text: &str) -> Result<Self, toml::de::Error> {
        let mut config = Self::default();
        for (key, value) in text.parse::<Table>()? {
            match (key.to_ascii_lowercase().as_str(), value) {
                ("default", Value::String(name)) => config.default = name,
                ("cluster", Value::Array(clusters)) => config.clusters = clusters.into_iter().map(cluster).collect(),
                (_, value) => drop(config.unknown.insert(key, value)),
            }
        }
        Ok(config)
    }

    /// Returns the file's text in the layout of existing clients; empty if there are no clusters.
    pub(super) fn text(&self) -> String {
        if self.clusters.is_empty() {
            return String::new();
        }
        let mut text = format!("default = {}\n", Value::from(self.default.as_str()));
        // Unknown tables come last, because keys after a table header belong to that table.
        let (tables, plain): (Vec<_>, Vec<_>) = self.unknown.iter().partition(|(_, value)| has_tables(value));
        plain.iter().for_each(|(key, value)| text += &line("", key, value));
        for cluster in &self.clusters {
            text += "\n[[cluster]]\n";
            for (key, always, get, _) in FIELDS {
                let value = get(cluster);
                if always || !value.is_empty() {
                    text += &line("  ", key, &Value::from(value));
                }
            }
            cluster.unknown.iter().for_each(|(key, value)| text += &line("  ", key, value));
        }
        for (key, value) in tables {
            let table = Table::from_iter([(key.clone(), value.clone())]);
            text += &format!("\n{table}");
        }
        text + "\n"
    }

    /// Returns the cluster with this name.
    pub(crate) fn find(&self, name: &str) -> Option<&Cluster> {
        self.clusters.iter().find(|cluster| cluster.name == name)
    }

    /// Appends a cluster. With `replace`, it replaces a cluster with the same name or URL.
    ///
    /// # Errors
    /// Fails if it conflicts with a cluster and `replace` is off, or with more than one.
    pub(crate) fn add(&mut self, cluster: Cluster, replace: bool) -> Result<(), Conflict> {
        let conflicts = self.clusters.iter().enumerate();
        let mut conflicts = conflicts.filter_map(|(at, existing)| Some((at, Conflict::between(existing, &cluster)?)));
        if let Some((at, conflict)) = conflicts.next() {
            if !replace {
                return Err(conflict);
            }
            if conflicts.next().is_some() {
                return Err(Conflict::Ambiguous);
            }
            self.clusters.remove(at);
        }
        self.clusters.push(cluster);
        Ok(())
    }

    /// Removes a cluster. If it was the default, the first remaining one becomes the default.
    pub(crate) fn remove(&mut self, name: &str) -> Option<Cluster> {
        let at = self.clusters.iter().position(|cluster| cluster.name == name)?;
        let removed = self.clusters.remove(at);
        if self.default == name {
            self.default = self.clusters.first().map(|cluster| cluster.name.clone()).unwrap_or_default();
        }
        Some(removed)
    }
}

fn cluster(value: Value) -> Cluster {
    let Value::Table(table) = value else { return Cluster::default() };
    let mut cluster = Cluster::default();
    for (key, value) in table {
        match (FIELDS.iter().find(|(name, ..)| name.eq_ignore_ascii_case(&key)), value) {
            (Some((.., set)), Value::String(text)) => set(&mut cluster, text),
            (_, value) => drop(cluster.unknown.insert(key, value)),
        }
    }
    cluster
}

fn line(indent: &str, key: &str, value: &Value) -> String {
    let plain = key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    let key = if plain { key.to_owned() } else { Value::from(key).to_string() };
    format!("{indent}{key} = {value}\n")
}

fn has_tables(value: &Value) -> bool {
    match value {
        Value::Table(_) => true,
        Value::Array(items) => items.iter().any(Value::is_table),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"default = "prod"

[[cluster]]
  Name = "prod"
  Key = "e09dc5301d72be755a3d666f617c4600"
  TLSPin = "KGCENkp53YF5OvOKkZIry71+czFRkSw2ZdMszZ/0ljs="
  ControllerURL = "https://controller.example.com"
  GitURL = "https://git.example.com"
  ImageURL = "https://images.example.com"

[[cluster]]
  Name = "test"
  ControllerURL = "https://controller.test.example.com"
  GitURL = ""
  ImageURL = "https://images.test.example.com"
  Colour = "red"

"#;

    #[test]
    fn unknown_keys_survive_a_round_trip() {
        let config = Config::parse(TEXT).unwrap();
        assert_eq!((config.default.as_str(), config.clusters.len()), ("prod", 2));
        assert_eq!(config.clusters[0].git_url, "https://git.example.com");
        assert_eq!(config.text(), TEXT);
        let foreign = "default = \"a\"\nsize = 3\n\n[[cluster]]\n  Name = \"a\"\n  ControllerURL = \"\"\n  GitURL = \"\"\n  ImageURL = \"\"\n\n[colours]\nlog = \"off\"\n\n";
        assert_eq!(Config::parse(foreign).unwrap().text(), foreign);
        let any_case = Config::parse("Default = \"a\"\n[[Cluster]]\nname = \"a\"\ncontrollerurl = \"u\"").unwrap();
        assert_eq!((any_case.default.as_str(), any_case.clusters[0].controller_url.as_str()), ("a", "u"));
    }

    fn named(name: &str, domain: &str) -> Cluster {
        let controller_url = format!("https://controller.{domain}");
        Cluster { name: name.to_owned(), controller_url, ..Cluster::default() }
    }

    #[test]
    fn duplicate_names_and_urls_conflict() {
        let mut config = Config::default();
        config.add(named("one", "a"), false).unwrap();
        config.add(named("two", "b"), false).unwrap();
        let add_error = |config: &mut Config, cluster, replace| config.add(cluster, replace).unwrap_err().to_string();
        assert_eq!(add_error(&mut config, named("one", "c"), false), "Cluster \"one\" already exists in ~/.flynnrc");
        assert_eq!(
            add_error(&mut config, named("three", "b"), false),
            "A cluster with the URL \"https://controller.b\" already exists in ~/.flynnrc"
        );
        let several = "The cluster name and/or URLs conflict with multiple existing clusters.";
        assert_eq!(add_error(&mut config, named("one", "b"), true), several);
        config.add(named("one", "c"), true).unwrap();
        let names: Vec<_> = config.clusters.iter().map(|cluster| cluster.name.as_str()).collect();
        assert_eq!(names, ["two", "one"]);
    }

    #[test]
    fn the_first_that_remains_is_the_default() {
        let mut config = Config { default: "one".into(), ..Config::default() };
        config.add(named("one", "a"), false).unwrap();
        config.add(named("two", "b"), false).unwrap();
        assert_eq!(config.remove("three"), None);
        assert_eq!((config.remove("one").unwrap().name.as_str(), config.default.as_str()), ("one", "two"));
        config.remove("two").unwrap();
        assert_eq!((config.default.as_str(), config.text().as_str()), ("", ""));
    }
}
