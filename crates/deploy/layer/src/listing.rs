//! Computes a layer's final file tree from a tar with unordered or repeated entries.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use flynn_image::DuplicateSearch;
use tar::{Archive, Entry, EntryType};

use crate::LayerError;
use crate::entry::Attributes;

/// The name prefix that hides a file of lower layers (OCI image specification, "Whiteouts").
const WHITEOUT: &[u8] = b".wh.";
/// This file hides the lower layers' contents of its directory.
const OPAQUE: &[u8] = b".wh..wh..opq";
/// The prefix of AUFS metadata.
const INTERNAL: &[u8] = b".wh..wh.";
/// Per layer.
const MAX_PATHS: usize = 5_000_000;

/// The kind of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Node {
    Directory {
        attributes: Attributes,
        /// Hides what lower layers have in it.
        opaque: bool,
    },
    /// The index of a tar entry. Paths with the same index are hard links.
    Entry(usize),
    /// Hides a file of lower layers.
    Whiteout,
}

/// Paths without a leading slash, parents first.
///
/// **Invariant:** every parent of a path is a directory of the listing.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) nodes: BTreeMap<Vec<u8>, Node>,
    /// The mode of the root directory, which always belongs to root.
    pub(crate) root_mode: Option<u32>,
    /// The newest modification time, in seconds since 1970.
    pub(crate) max_mtime: u32,
    pub(crate) duplicates: DuplicateSearch,
    hidden: BTreeSet<Vec<u8>>,
}

impl Listing {
    pub(crate) fn read(tar: &mut Archive<impl Read>) -> Result<Self, LayerError> {
        let mut listing = Self::default();
        for (number, entry) in tar.entries().map_err(invalid_tar)?.enumerate() {
            listing.add_entry(number, &mut entry.map_err(invalid_tar)?)?;
            if listing.nodes.len() > MAX_PATHS {
                return Err(LayerError::Tar(format!("it has more than {MAX_PATHS} names")));
            }
        }
        for path in std::mem::take(&mut listing.hidden) {
            match listing.nodes.get_mut(&path) {
                Some(Node::Directory { opaque, .. }) => *opaque = true,
                Some(_) => {}
                None => listing.insert(path, Node::Whiteout)?,
            }
        }
        Ok(listing)
    }

    fn add_entry<R: Read>(&mut self, number: usize, entry: &mut Entry<'_, R>) -> Result<(), LayerError> {
        let kind = entry.header().entry_type();
        if kind == EntryType::XGlobalHeader {
            return Ok(());
        }
        let time = entry.header().mtime().unwrap_or_default();
        self.max_mtime = self.max_mtime.max(u32::try_from(time).unwrap_or(u32::MAX));
        let path = clean(&entry.path_bytes())?;
        let (dir, name) = match path.iter().rposition(|byte| *byte == b'/') {
            Some(slash) => (&path[..slash], &path[slash + 1..]),
            None => (&b""[..], &path[..]),
        };
        if name == OPAQUE {
            return self.mark_opaque(dir);
        }
        if name.starts_with(INTERNAL) {
            return Ok(());
        }
        if let Some(name) = name.strip_prefix(WHITEOUT) {
            self.hidden.insert(if dir.is_empty() { name.to_owned() } else { [dir, b"/", name].concat() });
            return Ok(());
        }
        match kind {
            EntryType::Directory => {
                let attributes = Attributes::read(entry).map_err(invalid_tar)?;
                if path.is_empty() {
                    self.root_mode = Some(attributes.mode);
                    return Ok(());
                }
                // A repeated directory gets new attributes and keeps its contents.
                let opaque = matches!(self.nodes.get(&path), Some(Node::Directory { opaque: true, .. }));
                self.insert(path, Node::Directory { attributes, opaque })
            }
            EntryType::Link => {
                let target = clean(&entry.link_name_bytes().unwrap_or_default())?;
                match self.nodes.get(&target) {
                    Some(Node::Entry(linked)) => {
                        let linked = *linked;
                        self.insert(path, Node::Entry(linked))
                    }
                    _ => Err(LayerError::Tar(format!(
                        "{} is a link to {}, which is not a file",
                        text(&path),
                        text(&target)
                    ))),
                }
            }
            kind if is_supported(kind) && !path.is_empty() => {
                self.duplicates.add(entry.size(), || Ok(entry)).map_err(invalid_tar)?;
                self.insert(path, Node::Entry(number))
            }
            kind => Err(LayerError::Tar(format!("{} is of unknown type {:?}", text(&path), kind.as_byte() as char))),
        }
    }

    fn mark_opaque(&mut self, dir: &[u8]) -> Result<(), LayerError> {
        if dir.is_empty() {
            // An opaque root would hide all lower layers.
            return Err(LayerError::Tar("it hides the whole image below it".into()));
        }
        if !self.nodes.contains_key(dir) {
            let attributes = Attributes::implicit_dir(dir);
            self.insert(dir.to_owned(), Node::Directory { attributes, opaque: true })?;
        }
        match self.nodes.get_mut(dir) {
            Some(Node::Directory { opaque, .. }) => {
                *opaque = true;
                Ok(())
            }
            _ => Err(LayerError::Tar(format!("{} is marked opaque, but is not a directory", text(dir)))),
        }
    }

    /// A later entry replaces an earlier one, but a repeated directory keeps its contents.
    fn insert(&mut self, path: Vec<u8>, node: Node) -> Result<(), LayerError> {
        for (end, _) in path.iter().enumerate().filter(|(_, byte)| **byte == b'/') {
            let parent = &path[..end];
            match self.nodes.get(parent) {
                Some(Node::Directory { .. }) => {}
                None => {
                    let attributes = Attributes::implicit_dir(parent);
                    self.nodes.insert(parent.to_owned(), Node::Directory { attributes, opaque: false });
                }
                Some(_) => {
                    let reason = format!("{} is inside {}, which is not a directory", text(&path), text(parent));
                    return Err(LayerError::Tar(reason));
                }
            }
        }
        let is_dir = matches!(node, Node::Directory { .. });
        if matches!(self.nodes.insert(path.clone(), node), Some(Node::Directory { .. })) && !is_dir {
            let inside = [&path[..], b"/"].concat();
            let below = self.nodes.range(inside.clone()..).take_while(|(name, _)| name.starts_with(&inside));
            for name in below.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
                self.nodes.remove(&name);
            }
        }
        Ok(())
    }
}

fn is_supported(kind: EntryType) -> bool {
    kind.is_file()
        || kind.is_contiguous()
        || kind.is_gnu_sparse()
        || kind.is_symlink()
        || kind.is_character_special()
        || kind.is_block_special()
        || kind.is_fifo()
}

fn invalid_tar(err: std::io::Error) -> LayerError {
    LayerError::Tar(err.to_string())
}

fn text(path: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(path))
}

/// Normalizes a path relative to the image's root.
fn clean(path: &[u8]) -> Result<Vec<u8>, LayerError> {
    let mut parts: Vec<&[u8]> = Vec::new();
    for part in path.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." => {
                parts.pop().ok_or_else(|| LayerError::Tar(format!("{} lies outside of the image", text(path))))?;
            }
            part => parts.push(part),
        }
    }
    Ok(parts.join(&b'/'))
}
