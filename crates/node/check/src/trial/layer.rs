//! The layer of the test job. Servers have no `mksquashfs`, so the layer is part of the program.

use std::path::Path;

use flynn_types::host::Mountspec;

/// The layer's only file.
pub(super) const FILE: &str = "/layer.txt";

/// The output of `mksquashfs DIR FILE -comp zstd -nopad -no-xattrs`. Real layers have the same compression.
const SQUASHFS: &str = "\
    687371730200000000000000000002000100000006001100c00201000400000020000000000000000a01000000000000020100000000\
    0000ffffffffffffffff7900000000000000a900000000000000da00000000000000f400000000000000546869732066696c65206973\
    20696e2061206c617965722e0a2e0028b52ffd20402d0100c80200a401000100190000000100ed01000220000000030000000400af11\
    203b40621768011d8000000000000000000100000000000000020008006c617965722e74787410806000000000000000190000010000\
    0000c800000000000000108000000000000000002000000000000000e200000000000000048000000000fc00000000000000";
const PADDED_BYTES: u16 = 4096;
const SHA512_256: &str = "bdaa79c20a9b8d4d8e5307df18f2bd4eac93a02b9381025b27063bf78cbf69d0";

pub(super) fn write_to(dir: &Path) -> anyhow::Result<Mountspec> {
    let path = dir.join("layer.squashfs");
    let mut bytes = hex::decode(SQUASHFS)?;
    bytes.resize(PADDED_BYTES.into(), 0);
    std::fs::write(&path, bytes)?;

    Ok(Mountspec {
        kind: Mountspec::SQUASHFS.to_owned(),
        id: SHA512_256.to_owned(),
        url: format!("file://{}", path.display()),
        size: PADDED_BYTES.into(),
        hashes: [("sha512_256".to_owned(), SHA512_256.to_owned())].into(),
        ..Mountspec::default()
    })
}
