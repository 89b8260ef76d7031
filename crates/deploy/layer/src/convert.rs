//! From a tar to a squashfs.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use flynn_image::{Packer, Times};
use sha2::{Digest as _, Sha512_256};
use tar::{Archive, Builder, EntryType};

use crate::entry::{Attributes, New};
use crate::listing::{Listing, Node};
use crate::tar_file::{Tar, buffered};
use crate::{Accounts, LayerError};

/// Set by overlayfs on folders that hide what is below them (kernel documentation, "whiteouts and opaque directories").
const OPAQUE: &str = "trusted.overlay.opaque";

/// A squashfs that was made of a layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Converted {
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
    /// The tar is none, or `mksquashfs` does not do its work.
    pub fn convert(&mut self, out: &Path) -> Result<Converted, LayerError> {
        let listing = Listing::read(&mut self.read()?)?;
        let mut source = self.read()?;
        let mut accounts = Accounts::default();
        let mut options = vec![
            // Layers are fetched over the cluster's own network: the time to compress them counts more than their size.
            // The usual level takes thirty times as long for a tenth less.
            ("-Xcompression-level", "3".to_owned()),
            // Told nothing, it takes a quarter of the machine's memory, of which its job may have less.
            ("-mem", "256M".to_owned()),
        ];
        options.extend(listing.root_mode.map(|mode| ("-root-mode", format!("{mode:o}"))));
        let packer = Packer::start_with(out, Times::KeptUntil(listing.last_time), &options)?;
        let packed = packer.pack(|stdin| write(&listing, &mut source, buffered(stdin), &mut accounts))?;
        packed.map_err(LayerError::Read)?;
        let (mut file, mut hash) = (File::open(out).map_err(LayerError::Disk)?, Sha512_256::new());
        let length = io::copy(&mut file, &mut hash).map_err(LayerError::Disk)?;
        Ok(Converted { sha512_256: hex::encode(hash.finalize()), length, accounts })
    }
}

/// Folders first, so that all is in one; then everything else in the order in which it is read.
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
            Node::Folder { attributes, opaque } => {
                let mut attributes = attributes.clone();
                if *opaque {
                    attributes.xattrs.push((OPAQUE.to_owned(), b"y".to_vec()));
                }
                New::at(path, EntryType::Directory, &attributes).write(&mut tar, io::empty())?;
            }
            Node::Whiteout => {
                accounts.hide(path);
                let attributes = Attributes { mode: 0, ..Attributes::of_folder(b"") };
                New::at(path, EntryType::Char, &attributes).write(&mut tar, io::empty())?;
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
            let (target, header) = (entry.link_name_bytes().unwrap_or_default(), entry.header());
            let device = if kind.is_character_special() || kind.is_block_special() {
                (header.device_major()?.unwrap_or_default(), header.device_minor()?.unwrap_or_default())
            } else {
                (0, 0)
            };
            let target = if kind.is_symlink() { &target[..] } else { b"" };
            for path in std::iter::once(first).chain(others) {
                New { target, device, ..New::at(path, kind, &attributes) }.write(&mut tar, io::empty())?;
            }
            continue;
        }
        let file = New { size: entry.size(), ..New::at(first, EntryType::Regular, &attributes) };
        match accounts.wanted(std::iter::once(first).chain(others), file.size) {
            Some(of) => {
                let mut text = Vec::new();
                entry.read_to_end(&mut text)?;
                accounts.take(of, &text);
                file.write(&mut tar, text.as_slice())?;
            }
            None => file.write(&mut tar, entry)?,
        }
        for path in others {
            New { target: first, ..New::at(path, EntryType::Link, &attributes) }.write(&mut tar, io::empty())?;
        }
    }
    tar.into_inner()?.flush()
}
