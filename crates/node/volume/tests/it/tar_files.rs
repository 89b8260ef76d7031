//! The copy of a volume is a standard tar file, which a cluster restores and people open without Flynn.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Cursor;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use flynn_archive::Key;
use flynn_destination::copies::ItemData;
use flynn_destination::{Bucket, names, streams};
use flynn_test_buckets::{Bucket as TestBucket, CloudProvider, path_with_backup_tools};
use flynn_types::backup::{Contents, Destination, SavedVolume};
use flynn_types::host::VolumeInfo;
use flynn_volume::{Exactness, ExportFormat, VolumeManager, to_stream};
use rustix::fs::XattrFlags;

use crate::backups::Job;
use crate::support::{Dir, MIB, MemoryStore};
use crate::transfer::{describe, populate};

const MANUAL: &str = include_str!("../../../../../docs/operations/backups.md");
/// Version 2 of the attribute with an ACL: the owner, the user 10, the group, the mask and all others.
const ACL: &[u8] = b"\x02\0\0\0\x01\0\x07\0\xff\xff\xff\xff\x02\0\x05\0\n\0\0\0\x04\0\x05\0\xff\xff\xff\xff\
    \x10\0\x05\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";

pub(crate) struct Volume {
    manager: VolumeManager,
    pub(crate) path: PathBuf,
    pub(crate) dir: Dir,
}

impl Volume {
    pub(crate) async fn empty() -> Self {
        let dir = Dir::new();
        let manager = dir.manager(&MemoryStore::new()).await;
        Self::empty_in(manager, dir).await
    }

    pub(crate) async fn empty_in(manager: VolumeManager, dir: Dir) -> Self {
        manager.create(VolumeInfo { id: "v".into(), ..VolumeInfo::default() }, "default").await.unwrap();
        Self { path: manager.mount_path("v").unwrap(), manager, dir }
    }

    /// Has every kind of file, and everything that does not fit into the plain header of a tar file.
    pub(crate) async fn with_odd_files() -> Self {
        let volume = Self::empty().await;
        let root = &volume.path;

        let deep = root.join("é".repeat(100)).join(OsStr::from_bytes(&b"\xff\n= \\".repeat(40)));
        fs::create_dir_all(&deep).unwrap();
        fs::write(deep.join("file"), "deep").unwrap();
        fs::hard_link(deep.join("file"), root.join("ü-link")).unwrap();
        symlink(&deep, root.join("long-target")).unwrap();
        lchown(root.join("long-target"), Some(3_000_000_000), Some(3_000_000)).unwrap();

        let with_holes = File::create(deep.join("hole at the end")).unwrap();
        with_holes.write_all_at(b"start", 0).unwrap();
        with_holes.set_len(3 * MIB + 1).unwrap();
        with_holes.set_modified(SystemTime::UNIX_EPOCH - Duration::from_millis(1250)).unwrap();
        File::create(root.join("only a hole")).unwrap().set_len(MIB).unwrap();

        // By their bytes, this name sorts between the directory `dir` and its files.
        fs::write(root.join("dir.txt"), "between").unwrap();
        rustix::fs::setxattr(root.join("dir.txt"), "user.a=b%3D", b"two\nlines\0", XattrFlags::empty()).unwrap();
        for name in ["system.posix_acl_access", "system.posix_acl_default"] {
            rustix::fs::setxattr(&deep, name, ACL, XattrFlags::empty()).unwrap();
        }

        populate(root);
        fs::hard_link(root.join("socket"), root.join("socket-again")).unwrap();
        volume
    }

    pub(crate) async fn export(&self, format: ExportFormat) -> Vec<u8> {
        let file = self.dir.join("export");
        let output = File::create(&file).unwrap();
        self.manager.export("v", Job::Stopped, Exactness::Required, format, output).await.unwrap();
        fs::read(file).unwrap()
    }

    /// Returns the path of a new volume.
    pub(crate) async fn import(&self, mut copy: &[u8]) -> PathBuf {
        let mut stream = Vec::new();
        to_stream(&mut copy, &mut stream).unwrap();

        let id = self.manager.create(VolumeInfo::default(), "default").await.unwrap().id;
        self.manager.import(&id, Cursor::new(stream)).await.unwrap();
        self.manager.mount_path(&id).unwrap()
    }

    /// Compares a tree with the volume of [`Self::with_odd_files`], apart from its sockets.
    #[track_caller]
    pub(crate) fn assert_same_files(&self, copy: &Path) {
        let mut expected = describe(&self.path);
        expected.retain(|path, _| !path.to_string_lossy().starts_with("socket"));

        let actual = describe(copy);
        let different: BTreeMap<_, _> =
            expected.iter().filter(|(path, text)| actual.get(*path) != Some(text)).collect();
        let instead: Vec<_> = different.keys().map(|path| actual.get(*path)).collect();
        assert!(different.is_empty() && actual.len() == expected.len(), "{different:#?} became {instead:#?}");
        assert!(copy.join("sparse").metadata().unwrap().blocks() * 512 < 8 * MIB, "the holes were filled");
    }
}

pub(crate) fn destination(store: &TestBucket) -> Destination {
    let var = |name: &str| match name {
        "AWS_ACCESS_KEY_ID" | "AZURE_STORAGE_ACCOUNT" => Some(store.keys().0.to_owned()),
        "AWS_SECRET_ACCESS_KEY" | "AZURE_STORAGE_KEY" | "GCS_CREDENTIALS" => Some(store.keys().1.to_owned()),
        _ => name.ends_with("_ENDPOINT").then(|| store.endpoint(store.port())),
    };
    let scheme = match store.provider {
        CloudProvider::S3 => "s3",
        CloudProvider::Gcs => "gs",
        CloudProvider::Azure => "az",
    };
    let key = format!("# saved on Windows\r\n{}\r\n", Key::generate());
    Destination::from_vars(&format!("{scheme}://{}/production", store.name), key.into(), var)
}

/// Returns the commands of the manual that contain these words.
pub(crate) fn manual(words: &str) -> String {
    flynn_documents::blocks(MANUAL).into_iter().find(|block| block.text.contains(words)).expect(words).text
}

/// Runs commands in a new directory that has the key file, and returns that directory.
pub(crate) fn run_with_key(volume: &Volume, destination: &Destination, commands: &str) -> PathBuf {
    let dir = volume.dir.join("laptop");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("backup-key.txt"), destination.key.expose()).unwrap();

    let mut shell = Command::new("sh");
    shell.args(["-ec", commands]).current_dir(&dir).env("PATH", path_with_backup_tools());
    let output = shell.envs(destination.env.expose()).env("XDG_CACHE_HOME", volume.dir.join("cache")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    dir
}

#[tokio::test]
async fn a_person_gets_the_files_of_a_small_volume_with_the_commands_of_the_manual() {
    let (volume, store) = (Volume::with_odd_files().await, TestBucket::create(CloudProvider::S3, "small"));
    let destination = destination(&store);
    let contents = Contents { volumes: vec![SavedVolume::default()], ..Contents::default() };
    let data = streams::compress(streams::from_bytes(volume.export(ExportFormat::Tar).await));
    let name = names::copy("ID", "ITEM");
    Bucket::open(&destination).unwrap().write(&name, ItemData { contents, data }.into_archive(), 0).await.unwrap();

    let download = format!(
        "curl -fsSO --aws-sigv4 aws:amz:us-east-1:s3 -u id:secret $S3_ENDPOINT/{}/production/{name}",
        store.name
    );
    let dir = run_with_key(&volume, &destination, &format!("{download}\n{}", manual("tar -xz")));

    volume.assert_same_files(&dir.join("files"));
}

#[tokio::test]
async fn a_volume_is_restored_from_its_tar_file() {
    let volume = Volume::with_odd_files().await;

    let restored = volume.import(&volume.export(ExportFormat::Tar).await).await;

    volume.assert_same_files(&restored);
}

#[tokio::test]
async fn a_volume_is_restored_from_the_stream_of_an_older_host() {
    let volume = Volume::with_odd_files().await;

    let restored = volume.import(&volume.export(ExportFormat::Stream).await).await;

    assert_eq!(describe(&restored), describe(&volume.path));
}

#[tokio::test]
async fn a_tar_file_that_was_cut_or_changed_is_refused() {
    let volume = Volume::empty().await;
    fs::write(volume.path.join("notes"), "text").unwrap();
    let mut tar = volume.export(ExportFormat::Tar).await;

    for length in (0..tar.len() - 512).step_by(256) {
        let err = to_stream(&mut &tar[..length], &mut Vec::new()).unwrap_err();
        assert!(err.to_string().ends_with("it ends too early"), "{length}: {err}");
    }

    tar[3] ^= 1;
    assert!(to_stream(&mut &tar[..], &mut Vec::new()).unwrap_err().to_string().ends_with("a wrong checksum"));
}

#[tokio::test]
async fn holes_and_further_names_do_not_make_a_volume_large() {
    let volume = Volume::empty().await;
    fs::write(volume.path.join("one"), vec![1; 1 << 20]).unwrap();
    fs::hard_link(volume.path.join("one"), volume.path.join("two")).unwrap();
    File::create(volume.path.join("hole")).unwrap().set_len(100 * MIB).unwrap();

    assert_eq!(volume.manager.used_bytes("v").await.unwrap() / MIB, 1);
}
