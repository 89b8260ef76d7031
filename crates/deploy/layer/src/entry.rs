//! Reads the attributes of tar entries and writes entries for `mksquashfs`.

use std::io::{self, Read, Write};

use tar::{Builder, Entry, EntryType, Header};

/// Records of extended attributes, as Docker and GNU tar write them.
const XATTR: &str = "SCHILY.xattr.";
/// The namespaces that apps use. overlayfs would interpret `trusted`, and squashfs does not support `system`.
const XATTR_NAMESPACES: [&str; 2] = ["user.", "security."];
/// Longer names go into a PAX record.
const NAME_LENGTH: usize = 100;

/// An entry's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attributes {
    pub(crate) mode: u32,
    pub(crate) uid: u64,
    pub(crate) gid: u64,
    /// Seconds since 1970.
    pub(crate) mtime: u64,
    /// Names with their values.
    pub(crate) xattrs: Vec<(String, Vec<u8>)>,
}

impl Attributes {
    /// Returns the defaults for a directory without its own entry.
    pub(crate) fn implicit_dir(path: &[u8]) -> Self {
        let mode = if matches!(path, b"tmp" | b"var/tmp") { 0o1777 } else { 0o755 };
        Self { mode, uid: 0, gid: 0, mtime: 0, xattrs: Vec::new() }
    }

    pub(crate) fn read<R: Read>(entry: &mut Entry<'_, R>) -> io::Result<Self> {
        let mut xattrs = Vec::new();
        for record in entry.pax_extensions()?.into_iter().flatten() {
            let record = record?;
            let name = record.key().ok().and_then(|key| key.strip_prefix(XATTR));
            if let Some(name) = name.filter(|name| XATTR_NAMESPACES.iter().any(|prefix| name.starts_with(prefix))) {
                xattrs.push((name.to_owned(), record.value_bytes().to_owned()));
            }
        }
        let header = entry.header();
        let mode = header.mode()? & 0o7777;
        let mtime = header.mtime().unwrap_or_default();
        Ok(Self { mode, uid: header.uid()?, gid: header.gid()?, mtime, xattrs })
    }
}

/// An entry to be written.
pub(crate) struct NewEntry<'a> {
    pub(crate) path: &'a [u8],
    pub(crate) kind: EntryType,
    pub(crate) attributes: &'a Attributes,
    /// The target of a link.
    pub(crate) target: &'a [u8],
    /// Major and minor number.
    pub(crate) device: (u32, u32),
    pub(crate) size: u64,
}

impl<'a> NewEntry<'a> {
    pub(crate) fn at(path: &'a [u8], kind: EntryType, attributes: &'a Attributes) -> Self {
        Self { path, kind, attributes, target: b"", device: (0, 0), size: 0 }
    }

    pub(crate) fn write(&self, tar: &mut Builder<impl Write>, contents: impl Read) -> io::Result<()> {
        let xattrs = self.attributes.xattrs.iter();
        let mut records: Vec<_> = xattrs.map(|(name, value)| (format!("{XATTR}{name}"), value.as_slice())).collect();
        for (name, value) in [("path", self.path), ("linkpath", self.target)] {
            if value.len() > NAME_LENGTH {
                records.push((name.to_owned(), value));
            }
        }
        if !records.is_empty() {
            tar.append_pax_extensions(records.iter().map(|(name, value)| (name.as_str(), *value)))?;
        }
        let mut header = Header::new_ustar();
        let old = header.as_old_mut();
        put(&mut old.name, self.path);
        put(&mut old.linkname, self.target);
        header.set_entry_type(self.kind);
        header.set_mode(self.attributes.mode);
        header.set_uid(self.attributes.uid);
        header.set_gid(self.attributes.gid);
        header.set_mtime(self.attributes.mtime);
        header.set_size(self.size);
        header.set_device_major(self.device.0)?;
        header.set_device_minor(self.device.1)?;
        header.set_cksum();
        tar.append(&header, contents)
    }
}

fn put(field: &mut [u8; NAME_LENGTH], text: &[u8]) {
    let length = text.len().min(NAME_LENGTH);
    field[..length].copy_from_slice(&text[..length]);
}
