//! Layers made into squashfs files, and mounted as hosts mount them.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use flynn_layer::{ConvertedLayer, Tar};
use flynn_types::error::with_causes;
use tar::{Builder, EntryType, Header};
use tempfile::TempDir;

fn entry(tar: &mut Builder<Vec<u8>>, kind: EntryType, path: &str, mode: u32, text: &str) {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_uid(1000);
    header.set_gid(50);
    header.set_mtime(1_600_000_000);
    header.set_size(0);
    match kind {
        EntryType::Link | EntryType::Symlink => tar.append_link(&mut header, path, text).unwrap(),
        _ => {
            header.set_size(text.len() as u64);
            tar.append_data(&mut header, path, text.as_bytes()).unwrap();
        }
    }
}

fn convert(dir: &TempDir, name: &str, bytes: &[u8]) -> Result<ConvertedLayer, String> {
    let mut tar = Tar::receive(bytes, dir.path()).map_err(|err| with_causes(&err))?;
    tar.convert(&dir.path().join(name)).map_err(|err| with_causes(&err))
}

/// Mounts the layers, top first, at `/mnt` in a private mount namespace. Returns the script's output.
fn run_on_mounted(dir: &Path, layers: &str, script: &str) -> String {
    let mount = r#"
        lower=
        for layer in $LAYERS; do
          mkdir -p "$layer.d"; mount -o loop,ro "$layer" "$layer.d"; lower=$lower${lower:+:}$layer.d
        done
        mkdir -p nothing; mount -t overlay overlay -o "lowerdir=$lower:nothing" /mnt; cd /mnt"#;
    let mut shell = Command::new("unshare");
    shell.args(["--mount", "sh", "-euc", &format!("{mount}\n{script}")]).env("LAYERS", layers).current_dir(dir);
    let output = shell.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn an_image_has_the_files_that_its_layers_leave() {
    let dir = tempfile::tempdir().unwrap();
    let long = format!("{}/{}", "d".repeat(90), "f".repeat(150));
    let mut tar = Builder::new(Vec::new());
    entry(&mut tar, EntryType::Directory, "./", 0o711, "");
    entry(&mut tar, EntryType::Directory, "dir/", 0o750, "");
    entry(&mut tar, EntryType::Regular, "dir/old", 0o644, "old");
    entry(&mut tar, EntryType::Regular, "gone", 0o644, "gone");
    entry(&mut tar, EntryType::Regular, "twice", 0o644, "first");
    entry(&mut tar, EntryType::Regular, "twice", 0o600, "second");
    let note = [("SCHILY.xattr.user.note", &b"kept"[..]), ("SCHILY.xattr.trusted.overlay.redirect", b"/etc")];
    tar.append_pax_extensions(note).unwrap();
    entry(&mut tar, EntryType::Regular, "setuid", 0o4755, "x");
    entry(&mut tar, EntryType::Link, "linked", 0o4755, "./setuid");
    entry(&mut tar, EntryType::Symlink, "out", 0o777, "../../etc/../up");
    entry(&mut tar, EntryType::Fifo, "fifo", 0o600, "");
    entry(&mut tar, EntryType::Regular, "tmp/new\nline", 0o644, "");
    entry(&mut tar, EntryType::Regular, &long, 0o644, "long");
    entry(&mut tar, EntryType::Regular, "etc/passwd", 0o644, "me:x:7:8::/:\n");
    let below = tar.into_inner().unwrap();
    let mut tar = Builder::new(Vec::new());
    entry(&mut tar, EntryType::Regular, ".wh.gone", 0, "");
    entry(&mut tar, EntryType::Regular, "dir/new", 0o644, "new");
    entry(&mut tar, EntryType::Regular, "dir/.wh..wh..opq", 0, "");
    entry(&mut tar, EntryType::Regular, ".wh..wh.plnk", 0, "");
    let above = tar.into_inner().unwrap();

    let converted = convert(&dir, "below", &below).unwrap();
    assert_eq!(converted.accounts.find("me").unwrap().gid, 8);
    assert_eq!(convert(&dir, "again", &below).unwrap(), converted, "equal tars give equal files");
    convert(&dir, "above", &above).unwrap();
    let output = run_on_mounted(
        dir.path(),
        "above below",
        "find . -printf '%P %y %m %U:%G %n %l\\n' | LC_ALL=C sort | cut -c 1-40
         cat dir/new twice d*/f*; stat -c %Y twice $OLDPWD/below.d
         python3 -c 'import os; print(os.listxattr(\"'$OLDPWD'/below.d/setuid\"), os.getxattr(\"linked\", \"user.note\"))'",
    );
    let long = "d".repeat(40);
    let expected = [
        " d 755 0:0 1 ",
        &long,
        &long,
        "dir d 755 0:0 2 ",
        "dir/new f 644 1000:50 1 ",
        "etc d 755 0:0 2 ",
        "etc/passwd f 644 1000:50 1 ",
        "fifo p 600 1000:50 1 ",
        "line f 644 1000:50 1 ",
        "linked f 4755 1000:50 2 ",
        "out l 777 1000:50 1 ../../etc/../up",
        "setuid f 4755 1000:50 2 ",
        "tmp d 1777 0:0 2 ",
        "tmp/new",
        "twice f 600 1000:50 1 ",
        "newsecondlong1600000000",
        "1600000000", // the root directory's, which no entry gives: not the time of the conversion
        "['user.note'] b'kept'",
    ];
    assert_eq!(output.lines().collect::<Vec<_>>(), expected);
}

#[test]
fn compression_does_not_change_a_layers_id() {
    let dir = tempfile::tempdir().unwrap();
    let mut tar = Builder::new(Vec::new());
    entry(&mut tar, EntryType::Regular, "a", 0o644, &"text ".repeat(100_000));
    let plain = tar.into_inner().unwrap();
    let id = Tar::receive(plain.as_slice(), dir.path()).unwrap().id;
    let (one, other) = plain.split_at(300_000);
    for tool in ["gzip", "zstd"] {
        let packed = [packed(tool, one), packed(tool, other)].concat();
        assert_eq!(Tar::receive(packed.as_slice(), dir.path()).unwrap().id, id, "{tool}, in two parts");
        let broken = &packed[..packed.len() - 20];
        assert!(Tar::receive(broken, dir.path()).is_err(), "{tool}, broken off");
    }
}

fn packed(tool: &str, bytes: &[u8]) -> Vec<u8> {
    let mut child = Command::new(tool).arg("-c").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(move || stdin.write_all(bytes).unwrap());
        child.wait_with_output().unwrap().stdout
    })
}

#[test]
fn invalid_layers_are_refused_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let one = |kind, path: &str, text: &str| {
        let mut tar = Builder::new(Vec::new());
        let mut header = Header::new_ustar();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..text.len()].copy_from_slice(text.as_bytes());
        header.set_entry_type(kind);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(0);
        header.set_cksum();
        tar.append(&header, std::io::empty()).unwrap();
        tar.into_inner().unwrap()
    };
    for (name, bytes, reason) in [
        (
            "outside",
            one(EntryType::Regular, "a/../../b", ""),
            r#"the layer is not a valid tar: "a/../../b" lies outside of the image"#,
        ),
        (
            "link",
            one(EntryType::Link, "a", "b"),
            r#"the layer is not a valid tar: "a" is a link to "b", which is not a file"#,
        ),
        ("text", vec![b'x'; 2000], "the layer is not a valid tar: "),
    ] {
        let refused = convert(&dir, name, &bytes).unwrap_err();
        assert!(refused.starts_with(reason), "{refused}");
        assert!(!dir.path().join(name).exists());
    }
    // An empty layer is valid.
    convert(&dir, "empty", &[0; 1024]).unwrap();
}

#[test]
fn an_image_with_map_tiles_is_packed_without_comparing_each_tile_with_all_others() {
    let dir = TempDir::new().unwrap();
    let mut tar = Builder::new(Vec::new());
    for number in 0..2100 {
        entry(&mut tar, EntryType::Regular, &format!("tiles/{number}"), 0o644, &format!("{number:08}"));
    }
    convert(&dir, "map", &tar.into_inner().unwrap()).unwrap();

    let unsquashfs = |arguments: &[&str]| {
        let output = Command::new("unsquashfs").args(arguments).current_dir(&dir).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(unsquashfs(&["-stat", "map"]).contains("Duplicates are not removed"));
    assert_eq!(unsquashfs(&["-cat", "map", "tiles/1000"]), "00001000");
}
