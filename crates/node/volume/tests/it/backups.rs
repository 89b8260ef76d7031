//! Exports of volumes whose files change meanwhile. The tests of `flynn-host` pause real containers.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use flynn_types::host::VolumeInfo;
use flynn_volume::{Exactness, ExportFormat, VolumeError, VolumeManager, VolumeUsers};
use parking_lot::Mutex;

use crate::support::{Dir, MIB, MemoryStore, names};

/// This process stands in for the job. It writes only when the export sends its first byte, so it needs no real pause.
#[derive(Clone, Copy)]
pub(crate) enum Job {
    Stopped,
    Pausable,
    WithoutFreezer,
}

impl VolumeUsers for Job {
    fn processes(&self) -> Vec<u32> {
        if matches!(self, Self::Stopped) { Vec::new() } else { vec![std::process::id()] }
    }

    fn while_paused(&self, work: &mut dyn FnMut(Instant)) -> Result<(), String> {
        match self {
            Self::Stopped => panic!("a volume without a job needs no pause"),
            Self::WithoutFreezer => return Err("there is no freezer".to_owned()),
            Self::Pausable => work(Instant::now() + Duration::from_secs(60)),
        }
        Ok(())
    }
}

struct Output {
    bytes: Arc<Mutex<Vec<u8>>>,
    at_first_byte: Option<Box<dyn FnOnce() + Send>>,
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(change) = self.at_first_byte.take() {
            change();
        }
        self.bytes.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Volume {
    manager: VolumeManager,
    path: PathBuf,
    dir: Dir,
}

impl Volume {
    /// The file `a` is sent first and exceeds the export's buffer, so `notes` and `old` are read after the first byte.
    async fn new(dir: Dir) -> Self {
        let manager = dir.manager(&MemoryStore::new()).await;
        manager.create(VolumeInfo { id: "v".into(), ..VolumeInfo::default() }, "default").await.unwrap();
        let path = manager.mount_path("v").unwrap();
        fs::write(path.join("a"), vec![1; 1 << 20]).unwrap();
        fs::write(path.join("notes"), "before").unwrap();
        fs::write(path.join("old"), "before").unwrap();
        Self { manager, path, dir }
    }

    /// Changes the files during an export, and returns the path of the restored copy.
    async fn back_up(&self, job: Job, exactness: Exactness, change: fn(&Path)) -> Result<PathBuf, VolumeError> {
        let (bytes, path) = (Arc::<Mutex<Vec<u8>>>::default(), self.path.clone());
        let output = Output { bytes: bytes.clone(), at_first_byte: Some(Box::new(move || change(&path))) };
        let exported = self.manager.export("v", job, exactness, ExportFormat::Tar, output).await;
        assert_eq!(names(&self.dir.join("volumes/dir/tmp")), [""; 0], "the copies are removed");
        exported?;

        let id = self.manager.create(VolumeInfo::default(), "default").await.unwrap().id;
        let mut stream = Vec::new();
        flynn_volume::to_stream(&mut bytes.lock().as_slice(), &mut stream).unwrap();
        self.manager.import(&id, io::Cursor::new(stream)).await.unwrap();
        self.manager.mount_path(&id)
    }
}

fn overwrite_notes(volume: &Path) {
    File::options().write(true).open(volume.join("notes")).unwrap().write_all_at(b"after!", 0).unwrap();
}

fn read(volume: &Path, name: &str) -> String {
    fs::read_to_string(volume.join(name)).unwrap()
}

#[tokio::test]
async fn a_file_that_is_written_during_a_backup_is_saved_as_it_was_in_the_pause() {
    for exactness in [Exactness::Required, Exactness::Preferred] {
        let volume = Volume::new(Dir::new()).await;
        fs::hard_link(volume.path.join("notes"), volume.path.join("same")).unwrap();

        let restored = volume.back_up(Job::Pausable, exactness, overwrite_notes).await.unwrap();

        assert_eq!([read(&restored, "notes"), read(&restored, "same")], ["before", "before"]);
        assert_eq!(read(&volume.path, "notes"), "after!");
    }
}

#[tokio::test]
async fn files_may_be_added_replaced_and_deleted_during_a_backup() {
    for job in [Job::Stopped, Job::Pausable, Job::WithoutFreezer] {
        let volume = Volume::new(Dir::new()).await;
        let change = |volume: &Path| {
            fs::write(volume.join("new"), "after").unwrap();
            fs::write(volume.join("notes.tmp"), "after").unwrap();
            fs::rename(volume.join("notes.tmp"), volume.join("notes")).unwrap();
            fs::remove_file(volume.join("old")).unwrap();
        };

        let restored = volume.back_up(job, Exactness::Required, change).await.unwrap();

        assert_eq!(names(&restored), ["a", "notes", "old"]);
        assert_eq!([read(&restored, "notes"), read(&restored, "old")], ["before", "before"]);
    }
}

#[tokio::test]
async fn without_a_pause_an_exact_backup_names_the_changed_file_even_if_its_time_is_set_back() {
    let volume = Volume::new(Dir::new()).await;
    let change = |volume: &Path| {
        let file = File::open(volume.join("notes")).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        overwrite_notes(volume);
        file.set_modified(modified).unwrap();
    };

    let err = volume.back_up(Job::WithoutFreezer, Exactness::Required, change).await.unwrap_err();

    assert!(err.to_string().ends_with("\"notes\" changed during the backup, and there is no freezer"), "{err}");
}

#[tokio::test]
async fn without_a_pause_an_ordinary_backup_saves_the_live_files() {
    let volume = Volume::new(Dir::new()).await;

    let restored = volume.back_up(Job::WithoutFreezer, Exactness::Preferred, overwrite_notes).await.unwrap();

    assert_eq!(read(&restored, "notes"), "after!");
}

#[tokio::test]
async fn the_copies_of_busy_files_do_not_fill_the_disk() {
    let volume = Volume::new(Dir::on_tmpfs(64 * MIB)).await;
    fs::write(volume.path.join("notes"), vec![1; 25 << 20]).unwrap();

    let err = volume.back_up(Job::Pausable, Exactness::Required, overwrite_notes).await.unwrap_err();

    assert!(err.to_string().contains("\"notes\" changed during the backup"), "{err}");
}

#[tokio::test]
async fn the_copies_of_a_crashed_daemon_are_removed() {
    let dir = Dir::new();
    let leftover = dir.join("volumes/dir/tmp/backup");
    fs::create_dir_all(&leftover).unwrap();
    fs::write(leftover.join("1"), "copy").unwrap();

    dir.manager(&MemoryStore::new()).await;

    assert!(!leftover.exists());
}
