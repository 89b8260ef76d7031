//! Fetches files of a git repository for the controller: those that a project's plan needs, or the templates of a catalogue.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::Path;

use flynn_project_types::receiver::{Fetch, Fetched};
use flynn_project_types::{Checkout, Needs, SourceTree};
use flynn_tasks::blocking;

use super::fetch;
use crate::config::Config;
use crate::git::export_commit::SourceError;
use crate::progress_output::Output;

/// Catalogues have a logo and instructions beside each template.
const SKIPPED_ENDINGS: [&str; 10] = ["png", "svg", "jpg", "jpeg", "webp", "gif", "ico", "avif", "md", "jfif"];
/// Several times the size of Coolify's or Dokploy's collection.
const MAX_RESPONSE_BYTES: usize = 32 << 20;

pub(crate) async fn fetch(config: &Config, request: Fetch) -> Result<Fetched, SourceError> {
    let dir = tempfile::tempdir()?;
    let tar = dir.path().join("source.tar");
    let out = Output::plain(io::sink());
    let commit = fetch::export_remote(config, request.app.as_deref(), &request.remote, dir.path(), &tar, &out).await?;

    let tree = blocking(move || read(&tar, &dir.path().join("files"), request)).await??;
    Ok(Fetched { commit, tree })
}

/// A template may mount the pictures of its subfolders. A template in Flynn's format may mount any of its files.
fn is_decoration(name: &str, own_templates: &BTreeSet<String>) -> bool {
    let (template, file) = name.split_once('/').unwrap_or(("", name));
    let ending = file.rsplit('.').next().unwrap_or_default().to_lowercase();
    SKIPPED_ENDINGS.contains(&ending.as_str()) && !file.contains('/') && !own_templates.contains(template)
}

fn read(tar: &Path, folder: &Path, mut request: Fetch) -> io::Result<SourceTree> {
    tar::Archive::new(File::open(tar)?).unpack(folder)?;
    let checkout = Checkout::new(folder, BTreeSet::new())?;
    for folder in &request.template_folders {
        let mut names = checkout.files_in(folder)?;
        let own_templates: BTreeSet<_> =
            names.iter().filter_map(|name| name.strip_suffix("/flynn.toml")).map(str::to_owned).collect();
        names.retain(|name| !is_decoration(name, &own_templates));
        request.needs.entries.extend(names.iter().map(|name| format!("{folder}/{name}")));
    }

    let mut tree = SourceTree::default();
    let mut bytes = 0;
    for path in std::mem::take(&mut request.needs.entries) {
        let mut part = SourceTree::default();
        checkout.supply(&Needs { entries: [path].into(), ..Needs::default() }, &mut part)?;
        bytes += part.entries.iter().map(|(path, entry)| path.len() + entry.base64.len()).sum::<usize>();
        if bytes > MAX_RESPONSE_BYTES {
            return Err(io::Error::other(format!("the files have more than {} MB", MAX_RESPONSE_BYTES >> 20)));
        }
        tree.entries.extend(part.entries);
    }
    checkout.supply(&request.needs, &mut tree)?;
    Ok(tree)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_keeps_the_pictures_that_it_may_mount() {
        let names = ["wiki/logo.PNG", "wiki/html/logo.png", "wiki/template.toml", "own/logo.svg"];
        assert_eq!(names.map(|name| is_decoration(name, &["own".into()].into())), [true, false, false, false]);
    }
}
