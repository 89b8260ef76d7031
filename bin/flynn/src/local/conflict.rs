//! Detects clusters with the same name or URL.

use super::Cluster;

/// Why a cluster is not added.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.text())]
pub(crate) enum Conflict {
    Name(String),
    Url(String),
    /// Its name and URLs match more than one existing cluster.
    Ambiguous,
}

impl Conflict {
    pub(super) fn between(existing: &Cluster, new: &Cluster) -> Option<Self> {
        if existing.name == new.name {
            return Some(Self::Name(new.name.clone()));
        }
        let urls = [
            (&existing.git_url, &new.git_url),
            (&existing.controller_url, &new.controller_url),
            (&existing.docker_push_url, &new.docker_push_url),
        ];
        let same = urls.into_iter().find(|(existing, new)| !existing.is_empty() && existing == new);
        same.map(|(url, _)| Self::Url(url.clone()))
    }

    /// Scripts compare these messages.
    fn text(&self) -> String {
        match self {
            Self::Name(name) => format!("Cluster {name:?} already exists in ~/.flynnrc"),
            Self::Url(url) => format!("A cluster with the URL {url:?} already exists in ~/.flynnrc"),
            // "conflict with" is what scripts look for.
            Self::Ambiguous => "The cluster name and/or URLs conflict with multiple existing clusters.".to_owned(),
        }
    }
}
