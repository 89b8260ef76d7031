//! Converts a tar to a squashfs.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use digest_io::IoWrapper;
use flynn_image::{Packer, Times};
use sha2::{Digest as _, Sha512_256};
use tar::{Archive, Builder, EntryType};

use crate::entry::{Attributes, NewEntry};
use crate::listing::{Listing, Node};
use crate::tar_file::{Tar, buffered};
use crate::{Accounts, LayerError};

/// Set by overlayfs on directories that hide what is below them (kernel documentation, "whiteouts and opaque
/// directories").
const OPAQUE: &str = "trusted.overlay.opaque";

/// A converted layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConvertedLayer {
    /// SHA-512/256 of the file, in lower-case hex.
    pub sha512_256: String,
    /// Bytes.
    pub length: u64,
    pub accounts: Accounts,
}

impl Tar {
    /// Makes a squashfs at `out`, which must not exist. Blocks.
    ///
    /// # Errors
    /// Fails if the tar is invalid or `mksquashfs` fails.
    pub fn convert(&mut self, out: &Path) -> Result<ConvertedLayer, LayerError> {
        let listing = Listing::read(&mut self.read()?)?;
        let mut source = self.read()?;
        let mut accounts = Accounts::default();

        // Layers travel only inside the cluster, so compression time matters more than size. The default level takes thirty
        // times as long to save a tenth.
        let mut options = vec!["-Xcompression-level", "3"];
        // The default is a quarter of the machine's memory, which may exceed the job's limit.
        options.extend(["-mem", "256M"]);
        let root_mode = listing.root_mode.map(|mode| format!("{mode:o}"));
        options.extend(root_mode.iter().flat_map(|mode| ["-root-mode", mode]));
        options.extend(listing.duplicates.option());

        let packer = Packer::start_with(out, Times::KeptUntil(listing.max_mtime), &options)?;
        let packed = packer.pack(|stdin| write(&listing, &mut source, buffered(stdin), &mut accounts))?;
        packed.map_err(LayerError::Read)?;
        let mut file = File::open(out).map_err(LayerError::Disk)?;
        let mut hash = IoWrapper(Sha512_256::new());
        let length = io::copy(&mut file, &mut hash).map_err(LayerError::Disk)?;
        Ok(ConvertedLayer { sha512_256: hex::encode(hash.0.finalize()), length, accounts })
    }
}

/// Writes directories first, so that every parent exists, and then the other entries in their original order.
fn write(
    listing: &Listing,
    source: &mut Archive<impl Read>,
    out: impl Write,
    accounts: &mut Accounts,
) -> io::Result<()> {
    let mut tar = Builder::new(out);
    let mut names: HashMap<usize, Vec<&[u8]>> = HashMap::new();
    for (path, node) in &listing.nodes {
        match node {
            Node::Directory { attributes, opaque } => {
                let mut attributes = attributes.clone();
                if *opaque {
                    attributes.xattrs.push((OPAQUE.to_owned(), b"y".to_vec()));
                }
                NewEntry::at(path, EntryType::Directory, &attributes).write(&mut tar, io::empty())?;
            }
            Node::Whiteout => {
                accounts.hide(path);
                let attributes = Attributes { mode: 0, ..Attributes::implicit_dir(b"") };
                NewEntry::at(path, EntryType::Char, &attributes).write(&mut tar, io::empty())?;
            }
            Node::Entry(number) => names.entry(*number).or_default().push(path),
        }
    }
    for (number, entry) in source.entries()?.enumerate() {
        let Some((first, others)) = names.get(&number).and_then(|names| names.split_first()) else { continue };
        let mut entry = entry?;
        let attributes = Attributes::read(&mut entry)?;
        let kind = entry.header().entry_type();
        if kind.is_symlink() || kind.is_character_special() || kind.is_block_special() || kind.is_fifo() {
            let target = entry.link_name_bytes().unwrap_or_default();
            let header = entry.header();
            let device = if kind.is_character_special() || kind.is_block_special() {
                (header.device_major()?.unwrap_or_default(), header.device_minor()?.unwrap_or_default())
            } else {
                (0, 0)
            };
            let target = if kind.is_symlink() { &target[..] } else { b"" };
            for path in std::iter::once(first).chain(others) {
                NewEntry { target, device, ..NewEntry::at(path, kind, &attributes) }.write(&mut tar, io::empty())?;
            }
            continue;
        }
        let file = NewEntry { size: entry.size(), ..NewEntry::at(first, EntryType::Regular, &attributes) };
        match accounts.classify(std::iter::once(first).chain(others), file.size) {
            Some(file_kind) => {
                let mut text = Vec::new();
                entry.read_to_end(&mut text)?;
                accounts.load(file_kind, &text);
                file.write(&mut tar, text.as_slice())?;
            }
            None => file.write(&mut tar, entry)?,
        }
        for path in others {
            NewEntry { target: first, ..NewEntry::at(path, EntryType::Link, &attributes) }
                .write(&mut tar, io::empty())?;
        }
    }
    tar.into_inner()?.flush()
}
