//! Packs this binary with its libraries and loader as a layer, so that it runs on any image, even one without libc.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use tar::{Builder, EntryType, Header};

/// The layer's directory, which is excluded from the built image.
pub const BUILDER_DIR: &str = "/.flynn";
/// The command of a stage's job.
pub const COMMAND: [&str; 5] =
    ["/.flynn/ld-linux-x86-64.so.2", "--library-path", "/.flynn", "/.flynn/flynn-system", "dockerfile"];
/// The binary's shared libraries.
const LIBRARIES: [&str; 4] = ["ld-linux-x86-64.so.2", "libc.so.6", "libgcc_s.so.1", "libm.so.6"];

/// Writes the layer as a tar. The same program gives the same bytes.
///
/// # Errors
/// Fails if a file is unreadable or this process has not loaded one of the libraries.
pub fn pack(out: impl Write) -> io::Result<()> {
    let maps = std::fs::read_to_string("/proc/self/maps")?;
    let mut tar = Builder::new(out);
    let dir = Path::new(BUILDER_DIR.trim_start_matches('/'));
    tar.append_data(&mut header(EntryType::Directory, 0), dir, io::empty())?;
    let mut add = |name: &str, path: &Path| {
        let file = File::open(path)?;
        let size = file.metadata()?.len();
        tar.append_data(&mut header(EntryType::Regular, size), dir.join(name), file)
    };
    add("flynn-system", Path::new("/proc/self/exe"))?;
    for name in LIBRARIES {
        // The last of six columns, see proc(5).
        let mut paths = maps.lines().filter_map(|line| line.split_whitespace().nth(5)).map(Path::new);
        let path = paths.find(|path| path.ends_with(name));
        add(name, path.ok_or_else(|| io::Error::other(format!("this program has not loaded {name}")))?)?;
    }
    tar.into_inner()?.flush()
}

fn header(kind: EntryType, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(size);
    header
}
