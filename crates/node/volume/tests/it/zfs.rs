//! The `zfs` provider, which needs ZFS in the kernel. Only `script/test-vm` runs these tests; elsewhere they are skipped.

use std::fs::{self, File};
use std::io::{self, Cursor, Read as _, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use flynn_types::controller::volume_meta;
use flynn_types::host::{SnapshotHave, VolumeInfo};
use flynn_volume::{Exactness, ExportFormat, ProviderChoice, ProviderKind, VolumeConfig, VolumeError, VolumeManager};

use crate::backups::Job;
use crate::support::{Dir, MIB, MemoryStore, file_layer, job, no_source};
use crate::tar_files::Volume;

const LIMIT: u64 = 24 * MIB;

/// Returns the output of a command that must succeed.
#[track_caller]
fn run(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output().unwrap();
    assert!(output.status.success(), "{program} {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Destroys a test's pool.
struct Pool(String);

impl Pool {
    fn new() -> Self {
        Self(format!("flynn-test-{}", uuid::Uuid::new_v4().simple()))
    }

    /// Has its two disks and the file `key` in `dir`.
    fn encrypted_mirror(dir: &Dir) -> Self {
        let this = Self::new();
        let script = r#"cd "$0"; head -c 32 /dev/urandom >key; truncate -s 512M one two
            zpool create -m none -O encryption=on -O keyformat=raw -O keylocation="file://$PWD/key" \
                "$1" mirror "$PWD/one" "$PWD/two""#;
        run("sh", &["-ec", script, dir.join("").to_str().unwrap(), &this.0]);
        this
    }

    fn config(&self, dir: &Dir) -> VolumeConfig {
        let mut config = dir.config();
        config.provider = ProviderChoice::Zfs;
        config.zfs_pool.clone_from(&self.0);
        config.max_zpool_bytes = Some(512 * MIB);
        config
    }

    async fn manager(&self, dir: &Dir, store: &Arc<MemoryStore>) -> VolumeManager {
        VolumeManager::open(self.config(dir), store.clone()).await.unwrap()
    }

    /// Returns a property of each volume and snapshot in the pool.
    fn column(&self, property: &str) -> Vec<String> {
        let listing = run("zfs", &["list", "-Hpr", "-t", "all", "-o", property, &format!("{}/data", self.0)]);
        listing.lines().skip(1).map(str::to_owned).collect()
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        // The pool stays busy until the kernel has freed its mounts.
        let try_destroy = || {
            let run = |args: &[&str]| Command::new("zpool").args(args).arg(&self.0).output();
            let _ = run(&["destroy", "-f"]);
            run(&["list", "-H"]).is_ok_and(|listed| !listed.status.success()).then_some(())
        };
        if !std::thread::panicking() {
            flynn_test_support::timeout::wait_until(
                "the pool is destroyed",
                flynn_test_support::timeout::seconds(30),
                Duration::from_millis(100),
                try_destroy,
            );
        }
    }
}

/// A host on an encrypted mirror. The fields are dropped in this order.
struct Host {
    manager: VolumeManager,
    store: Arc<MemoryStore>,
    pool: Pool,
    dir: Dir,
}

impl Host {
    async fn new() -> Self {
        let (dir, store) = (Dir::new(), MemoryStore::new());
        let pool = Pool::encrypted_mirror(&dir);
        Self { manager: pool.manager(&dir, &store).await, store, pool, dir }
    }

    /// Returns the volume's path.
    async fn create(&self, id: &str, size_bytes: u64) -> PathBuf {
        let meta = [(volume_meta::SIZE.to_owned(), size_bytes.to_string())].into();
        self.manager.create(VolumeInfo { id: id.into(), meta, ..VolumeInfo::default() }, "default").await.unwrap();
        self.manager.mount_path(id).unwrap()
    }

    /// Returns the stream of a new snapshot.
    async fn stream_of(&self, id: &str) -> Vec<u8> {
        let snapshot = self.manager.snapshot(id).await.unwrap();
        send(&self.manager, &snapshot.id, &[]).await
    }

    async fn restart(&mut self) -> Result<(), VolumeError> {
        self.manager.close().await;
        self.manager = VolumeManager::open(self.pool.config(&self.dir), self.store.clone()).await?;
        Ok(())
    }
}

async fn send(manager: &VolumeManager, snapshot: &str, haves: &[SnapshotHave]) -> Vec<u8> {
    let mut stream = Vec::new();
    let (mut near, far) = tokio::io::duplex(1 << 20);
    let (sent, read) =
        tokio::join!(manager.send(snapshot, haves, far), tokio::io::AsyncReadExt::read_to_end(&mut near, &mut stream));
    sent.unwrap();
    read.unwrap();
    stream
}

/// Writes a file that does not compress until the volume is full. Returns the file's length.
fn fill(path: &Path) -> u64 {
    // Near its quota, ZFS waits for the disks at each write, so small writes would take minutes.
    let mut chunk = vec![0; 1 << 20];
    File::open("/dev/urandom").unwrap().read_exact(&mut chunk).unwrap();

    let mut file = File::create(path).unwrap();
    let err = (0..4 * LIMIT / MIB).try_for_each(|_| file.write_all(&chunk)).unwrap_err();
    assert_eq!(err.kind(), io::ErrorKind::QuotaExceeded, "{err}");
    path.metadata().unwrap().len()
}

#[tokio::test]
async fn volumes_snapshots_and_streams_between_two_pools() {
    exchange_streams(|_| Pool::new(), |_| Pool::new(), "off").await;
}

#[tokio::test]
async fn volumes_move_between_encrypted_mirrors_with_different_keys() {
    exchange_streams(Pool::encrypted_mirror, Pool::encrypted_mirror, "aes-256-gcm").await;
}

#[tokio::test]
async fn volumes_move_from_a_plain_pool_to_an_encrypted_one_and_back() {
    exchange_streams(|_| Pool::new(), Pool::encrypted_mirror, "aes-256-gcm").await;
    exchange_streams(Pool::encrypted_mirror, |_| Pool::new(), "off").await;
}

/// Sends a full and an incremental stream. All that arrives must have this `encryption`.
async fn exchange_streams(source: fn(&Dir) -> Pool, target: fn(&Dir) -> Pool, encryption: &str) {
    let dirs = [Dir::new(), Dir::new()];
    let pools = [source(&dirs[0]), target(&dirs[1])];
    let stores = [MemoryStore::new(), MemoryStore::new()];
    let a = pools[0].manager(&dirs[0], &stores[0]).await;
    let b = pools[1].manager(&dirs[1], &stores[1]).await;
    assert!(matches!(a.providers()[0].1, ProviderKind::Zfs { .. }));
    for manager in [&a, &b] {
        manager.create(VolumeInfo { id: "v".into(), ..VolumeInfo::default() }, "default").await.unwrap();
    }
    let live = a.mount_path("v").unwrap();
    assert!(live.ends_with("zfs/mnt/data/v"));
    let mut sizes = Vec::new();
    for round in 0..2_u8 {
        fs::write(live.join(format!("f{round}")), vec![round; if round == 0 { 4 << 20 } else { 100 }]).unwrap();
        let snapshot = a.snapshot("v").await.unwrap();
        let frozen = a.mount_path(&snapshot.id).unwrap();
        assert!(fs::write(frozen.join("x"), "").is_err());
        let stream = send(&a, &snapshot.id, &b.haves("v").unwrap()).await;
        sizes.push(stream.len());
        fs::write(b.mount_path("v").unwrap().join("local"), "discarded").unwrap();
        b.receive("v", Cursor::new(stream)).await.unwrap();
        assert!(!b.mount_path("v").unwrap().join("local").exists());
        assert_eq!(fs::read(b.mount_path("v").unwrap().join(format!("f{round}"))).unwrap()[0], round);
    }
    assert!(sizes[1] < sizes[0] / 4, "{sizes:?}");
    assert_eq!(pools[1].column("encryption"), [encryption; 3]);
    let err = a.destroy("v").await.unwrap_err();
    assert_eq!(err.code().status(), 409, "{err}");
}

#[tokio::test]
async fn a_pool_is_found_again_also_in_use_and_a_lost_dataset_stops_nothing() {
    let dir = Dir::new();
    let pool = Pool::new();
    let store = MemoryStore::new();
    let manager = pool.manager(&dir, &store).await;
    for id in ["kept", "lost"] {
        manager.create(VolumeInfo { id: id.into(), ..VolumeInfo::default() }, "default").await.unwrap();
    }
    fs::write(manager.mount_path("kept").unwrap().join("f"), "data").unwrap();
    drop(manager);
    run("zfs", &["destroy", &format!("{}/data/lost", pool.0)]);
    run("zpool", &["export", &pool.0]);
    let manager = pool.manager(&dir, &store).await;
    assert_eq!(manager.list().iter().map(|i| i.id.as_str()).collect::<Vec<_>>(), ["kept"]);
    assert_eq!(fs::read_to_string(manager.mount_path("kept").unwrap().join("f")).unwrap(), "data");

    let layers = [manager.layer(&file_layer(&dir, &[("a", b"1")]), no_source()).await.unwrap()];
    let rootfs = manager.rootfs(&job("j"), &layers, 16 * MIB, dir.join("root")).await.unwrap();
    assert_eq!(fs::read(rootfs.path.join("a")).unwrap(), b"1");
    // Another daemon takes over while the job runs: the pool's file systems are in use.
    drop(layers);
    manager.close().await;
    drop(manager);
    let manager = pool.manager(&dir, &store).await;
    assert_eq!(fs::read(rootfs.path.join("a")).unwrap(), b"1");
    manager.release_rootfs(&job("j")).await.unwrap();
    manager.unmount_idle().await.unwrap();
}

#[tokio::test]
async fn a_pool_file_without_a_pool_is_left_alone() {
    let dir = Dir::new();
    let pool = Pool::new();
    let file = dir.join(&format!("volumes/zfs/vdev/{}-zpool.vdev", pool.0));
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(&file, "somebody's data").unwrap();
    let err = VolumeManager::open(pool.config(&dir), MemoryStore::new()).await.unwrap_err();
    assert!(err.to_string().contains("holds no pool that can be imported"), "{err}");
    assert_eq!(fs::read_to_string(&file).unwrap(), "somebody's data");
}

#[tokio::test]
async fn a_full_volume_is_copied_and_restored_and_keeps_its_limit() {
    let mut host = Host::new().await;
    let length = fill(&host.create("full", LIMIT).await.join("file"));

    let copy = host.create("copy", LIMIT).await;
    host.manager.receive("copy", Cursor::new(host.stream_of("full").await)).await.unwrap();

    let backup = host.dir.join("backup");
    let output = File::create(&backup).unwrap();
    host.manager.export("full", Job::Stopped, Exactness::Required, ExportFormat::Stream, output).await.unwrap();
    let restored = host.create("restored", LIMIT).await;
    host.manager.import("restored", File::open(&backup).unwrap()).await.unwrap();

    for volume in [copy, restored] {
        assert_eq!(volume.join("file").metadata().unwrap().len(), length);
        fs::remove_file(volume.join("file")).unwrap();
        run("zpool", &["sync", &host.pool.0]);
        let room = fill(&volume.join("again"));
        assert!((LIMIT / 2..length + 8 * MIB).contains(&room), "{room} bytes fit, and before that {length}");
    }

    // The received dataset has the record of its volume.
    host.store.forget_all();
    host.restart().await.unwrap();
    assert_eq!(host.manager.get("copy").unwrap().meta[volume_meta::SIZE], LIMIT.to_string());
}

#[tokio::test]
async fn a_stream_that_breaks_off_or_does_not_fit_changes_nothing() {
    let host = Host::new().await;
    fill(&host.create("large", LIMIT).await.join("file"));
    let stream = host.stream_of("large").await;
    let small = host.create("small", 4 * MIB).await;
    fs::write(small.join("own"), "kept").unwrap();
    let datasets = host.pool.column("name");

    let half = stream[..stream.len() / 2].to_vec();
    host.manager.receive("small", Cursor::new(half)).await.unwrap_err();
    let err = host.manager.receive("small", Cursor::new(stream)).await.unwrap_err();

    assert!(err.to_string().ends_with("needs a size above 4 MB"), "{err}");
    assert_eq!(fs::read_to_string(small.join("own")).unwrap(), "kept");
    assert_eq!(host.pool.column("name"), datasets);
}

#[tokio::test]
async fn a_volume_shrinks_only_as_far_as_its_files_allow() {
    let host = Host::new().await;
    let file = host.create("v", LIMIT).await.join("file");
    fill(&file);

    let err = host.manager.resize("v", LIMIT - 2 * MIB).await.unwrap_err();
    assert_eq!(err.code().status(), 400, "{err}");
    assert_eq!(host.pool.column("refquota"), [LIMIT.to_string()]);

    File::create(&file).unwrap();
    host.manager.resize("v", LIMIT / 2).await.unwrap();
    assert_eq!(host.pool.column("refquota"), [(LIMIT / 2).to_string()]);
}

#[tokio::test]
async fn a_host_loads_its_key_after_a_reboot_and_does_not_start_without_it() {
    let mut host = Host::new().await;
    let volume = host.create("v", LIMIT).await;
    fs::write(volume.join("f"), "data").unwrap();
    host.manager.close().await;
    run("zpool", &["export", &host.pool.0]);
    run("zpool", &["import", "-N", "-d", host.dir.join("").to_str().unwrap(), &host.pool.0]);

    fs::rename(host.dir.join("key"), host.dir.join("elsewhere")).unwrap();
    let err = host.restart().await.unwrap_err();
    assert!(err.to_string().contains(&format!("run `zfs load-key {}`", host.pool.0)), "{err}");

    fs::rename(host.dir.join("elsewhere"), host.dir.join("key")).unwrap();
    host.restart().await.unwrap();
    assert_eq!(fs::read_to_string(volume.join("f")).unwrap(), "data");
}

/// Reports its first write, and fails it once the daemon counts as dead.
struct DyingOutput {
    started: mpsc::Sender<()>,
    died: mpsc::Receiver<()>,
}

impl Write for DyingOutput {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        let _ = self.started.send(());
        let _ = self.died.recv();
        Err(io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_removes_the_leftovers_of_an_interrupted_backup_and_move() {
    let mut host = Host::new().await;
    host.create("v", LIMIT).await;
    host.manager.snapshot("v").await.unwrap();
    let datasets = host.pool.column("name");

    let ((started, has_started), (die, died)) = (mpsc::channel(), mpsc::channel());
    let (manager, output) = (host.manager.clone(), DyingOutput { started, died });
    let export = async move { manager.export("v", Job::Stopped, Exactness::Required, ExportFormat::Tar, output).await };
    let export = tokio::spawn(export);
    has_started.recv().unwrap();
    host.manager.close().await;
    drop(die);
    export.await.unwrap().unwrap_err();
    run("zfs", &["create", &format!("{}/data/v:incoming", host.pool.0)]);
    assert_eq!(host.pool.column("name").len(), datasets.len() + 2);

    host.restart().await.unwrap();

    assert_eq!(host.pool.column("name"), datasets);
    assert_eq!(host.manager.list().len(), 2);
}

#[tokio::test]
async fn a_backup_from_plain_folders_comes_to_an_encrypted_mirror_and_back() {
    let original = Volume::with_odd_files().await;
    let host = Host::new().await;
    let on_zfs = Volume::empty_in(host.manager.clone(), Dir::new()).await;

    let mut stream = Vec::new();
    flynn_volume::to_stream(&mut original.export(ExportFormat::Tar).await.as_slice(), &mut stream).unwrap();
    host.manager.import("v", Cursor::new(stream)).await.unwrap();
    let back = original.import(&on_zfs.export(ExportFormat::Tar).await).await;

    original.assert_same_files(&back);
    assert_eq!(host.pool.column("name").len(), 1, "the snapshot of the backup is removed");
}
