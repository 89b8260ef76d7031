//! What a layer has, whatever the order and the repetitions of its tar.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use tar::{Archive, Entry, EntryType};

use crate::LayerError;
use crate::entry::Attributes;

/// Of names that hide what lower layers have (OCI image specification, "Whiteouts").
const WHITEOUT: &[u8] = b".wh.";
/// In a folder: hides all that lower layers have in it.
const OPAQUE: &[u8] = b".wh..wh..opq";
/// Notes of AUFS for itself.
const INTERNAL: &[u8] = b".wh..wh.";
/// Most names of one layer.
const MOST_NAMES: usize = 5_000_000;

/// What a name stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Node {
    Folder {
        attributes: Attributes,
        /// Hides what lower layers have in it.
        opaque: bool,
    },
    /// What the entry with this number in the tar is. Names with the same number are links to one file.
    Entry(usize),
    /// Hides a file of lower layers.
    Whiteout,
}

/// Paths without a leading slash, parents before what is in them.
///
/// **Invariant:** every parent of a path is a folder of the listing.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) nodes: BTreeMap<Vec<u8>, Node>,
    /// Of the root folder itself, which belongs to root.
    pub(crate) root_mode: Option<u32>,
    /// When the youngest entry was changed, in seconds since 1970.
    pub(crate) last_time: u32,
    hidden: BTreeSet<Vec<u8>>,
}

impl Listing {
    pub(crate) fn read(tar: &mut Archive<impl Read>) -> Result<Self, LayerError> {
        let mut listing = Self::default();
        for (number, entry) in tar.entries().map_err(unsound)?.enumerate() {
            listing.take(number, &mut entry.map_err(unsound)?)?;
            if listing.nodes.len() > MOST_NAMES {
                return Err(LayerError::Tar(format!("it has more than {MOST_NAMES} names")));
            }
        }
        for path in std::mem::take(&mut listing.hidden) {
            match listing.nodes.get_mut(&path) {
                Some(Node::Folder { opaque, .. }) => *opaque = true,
                Some(_) => {}
                None => listing.insert(path, Node::Whiteout)?,
            }
        }
        Ok(listing)
    }

    fn take<R: Read>(&mut self, number: usize, entry: &mut Entry<'_, R>) -> Result<(), LayerError> {
        let kind = entry.header().entry_type();
        if kind == EntryType::XGlobalHeader {
            return Ok(());
        }
        let time = entry.header().mtime().unwrap_or_default();
        self.last_time = self.last_time.max(u32::try_from(time).unwrap_or(u32::MAX));
        let path = clean(&entry.path_bytes())?;
        let (folder, name) = match path.iter().rposition(|byte| *byte == b'/') {
            Some(slash) => (&path[..slash], &path[slash + 1..]),
            None => (&b""[..], &path[..]),
        };
        if name == OPAQUE {
            return self.hide_all(folder);
        }
        if name.starts_with(INTERNAL) {
            return Ok(());
        }
        if let Some(name) = name.strip_prefix(WHITEOUT) {
            self.hidden.insert(if folder.is_empty() { name.to_owned() } else { [folder, b"/", name].concat() });
            return Ok(());
        }
        match kind {
            EntryType::Directory => {
                let attributes = Attributes::read(entry).map_err(unsound)?;
                if path.is_empty() {
                    self.root_mode = Some(attributes.mode);
                    return Ok(());
                }
                // Once more with other attributes: what is in it stays.
                let opaque = matches!(self.nodes.get(&path), Some(Node::Folder { opaque: true, .. }));
                self.insert(path, Node::Folder { attributes, opaque })
            }
            EntryType::Link => {
                let target = clean(&entry.link_name_bytes().unwrap_or_default())?;
                match self.nodes.get(&target) {
                    Some(Node::Entry(linked)) => {
                        let linked = *linked;
                        self.insert(path, Node::Entry(linked))
                    }
                    _ => Err(LayerError::Tar(format!(
                        "{} is a link to {}, which is no file",
                        text(&path),
                        text(&target)
                    ))),
                }
            }
            kind if is_kept(kind) && !path.is_empty() => self.insert(path, Node::Entry(number)),
            kind => Err(LayerError::Tar(format!("{} is of unknown type {:?}", text(&path), kind.as_byte() as char))),
        }
    }

    fn hide_all(&mut self, folder: &[u8]) -> Result<(), LayerError> {
        if folder.is_empty() {
            // Nothing below the root folder shows through either.
            return Err(LayerError::Tar("it hides the whole image below it".into()));
        }
        if !self.nodes.contains_key(folder) {
            let attributes = Attributes::of_folder(folder);
            self.insert(folder.to_owned(), Node::Folder { attributes, opaque: true })?;
        }
        match self.nodes.get_mut(folder) {
            Some(Node::Folder { opaque, .. }) => {
                *opaque = true;
                Ok(())
            }
            _ => Err(LayerError::Tar(format!("{} hides what is in it, but is no folder", text(folder)))),
        }
    }

    /// The later one counts, but folders keep what is in them.
    fn insert(&mut self, path: Vec<u8>, node: Node) -> Result<(), LayerError> {
        for (end, _) in path.iter().enumerate().filter(|(_, byte)| **byte == b'/') {
            let parent = &path[..end];
            match self.nodes.get(parent) {
                Some(Node::Folder { .. }) => {}
                None => {
                    let attributes = Attributes::of_folder(parent);
                    self.nodes.insert(parent.to_owned(), Node::Folder { attributes, opaque: false });
                }
                Some(_) => {
                    let reason = format!("{} lies in {}, which is no folder", text(&path), text(parent));
                    return Err(LayerError::Tar(reason));
                }
            }
        }
        let is_folder = matches!(node, Node::Folder { .. });
        if matches!(self.nodes.insert(path.clone(), node), Some(Node::Folder { .. })) && !is_folder {
            let inside = [&path[..], b"/"].concat();
            let below = self.nodes.range(inside.clone()..).take_while(|(name, _)| name.starts_with(&inside));
            for name in below.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
                self.nodes.remove(&name);
            }
        }
        Ok(())
    }
}

fn is_kept(kind: EntryType) -> bool {
    kind.is_file()
        || kind.is_contiguous()
        || kind.is_gnu_sparse()
        || kind.is_symlink()
        || kind.is_character_special()
        || kind.is_block_special()
        || kind.is_fifo()
}

fn unsound(err: std::io::Error) -> LayerError {
    LayerError::Tar(err.to_string())
}

fn text(path: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(path))
}

/// A path in its one form, as seen from the image's root.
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
