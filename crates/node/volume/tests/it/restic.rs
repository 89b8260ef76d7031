//! The copies of large volumes, with the real restic. Its commands run on this machine instead of in a job.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::net::Ipv4Addr;
use std::process::Stdio;

use flynn_destination::restic::{Report, Repository, Session, Snapshot, Task, VolumeFiles};
use flynn_destination::streams::{self, Chunks};
use flynn_destination::{ArchiveWriter, Bucket, members, names};
use flynn_test_buckets::{Bucket as TestBucket, CloudProvider, path_with_backup_tools};
use flynn_types::backup::{Contents, Destination, SavedVolume};
use flynn_volume::ExportFormat;
use futures_util::{StreamExt as _, TryStreamExt as _};
use serde_json::json;
use tokio::process::Command;
use tokio_util::io::StreamReader;

use crate::tar_files::{Volume, destination, manual, run_with_key};

/// The manual has these placeholders.
const FOLDER: &str = "items/ITEM/restic/FIRST_ID";

struct Backups {
    store: TestBucket,
    destination: Destination,
    repository: Repository,
}

/// Stands in for the job.
async fn run_job(session: &Session, files: Option<Chunks>) -> Chunks {
    let scratch = tempfile::tempdir().unwrap();
    let words = session.command(scratch.path().to_str().unwrap());
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).env_clear().env("PATH", path_with_backup_tools()).env("LANG", "C.UTF-8");
    let mut job = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();

    let (mut input, mut stdin) = (StreamReader::new(session.input(files)), job.stdin.take().unwrap());
    let feeding = async move { tokio::io::copy(&mut input, &mut stdin).await };
    let (_, output) = tokio::join!(feeding, job.wait_with_output());

    let output = output.unwrap();
    if output.status.success() {
        return streams::from_bytes(output.stdout);
    }
    let failure = io::Error::other(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr)));
    futures_util::stream::iter([Err(failure)]).boxed()
}

impl Backups {
    async fn create(provider: CloudProvider, test: &str) -> Self {
        let store = TestBucket::create(provider, test);
        let destination = destination(&store);
        let backups = Self { repository: Repository::open(&destination, FOLDER).unwrap(), store, destination };
        backups.run(Task::Create, None).await.unwrap();
        backups
    }

    async fn session(&self, task: Task) -> Session {
        Session::start(&self.repository, task, Ipv4Addr::LOCALHOST.into()).await.unwrap()
    }

    async fn run(&self, task: Task, files: Option<Chunks>) -> io::Result<Report> {
        let session = self.session(task).await;
        let output = run_job(&session, files).await;
        session.report(output).await
    }

    async fn damage(&self, task: Task) -> Option<String> {
        self.run(task, None).await.unwrap().damage().map(str::to_owned)
    }

    /// Returns the snapshot, and the uploaded bytes.
    async fn save(&self, volume: &Volume, backup: &str) -> (Snapshot, u64) {
        let tar = streams::from_bytes(volume.export(ExportFormat::Tar).await);
        let report = self.run(Task::Save { backup: backup.to_owned() }, Some(tar)).await.unwrap();
        let snapshot = Snapshot { repository: FOLDER.to_owned(), id: report.snapshot_id().unwrap(), files_bytes: 0 };
        (snapshot, report.uploaded_bytes)
    }

    async fn objects_in(&self, kind: &str) -> Vec<String> {
        let listing = Bucket::open(&self.destination).unwrap().list_backups_and_copies().await.unwrap();
        listing.into_iter().filter(|name| name.starts_with(&format!("{FOLDER}/{kind}/"))).collect()
    }

    /// Points the manual's commands at this bucket of S3.
    fn manual(&self) -> String {
        let bucket = format!("s3:{}/{}", self.store.endpoint(self.store.port()), self.store.name);
        manual("restic restore").replace("s3:s3.amazonaws.com/backups-s3", &bucket)
    }
}

/// Writes new content that does not compress into every `step`th one of 2,500 small files.
fn write_small_files(volume: &Volume, step: usize) {
    let (mut random, mut content) = (File::open("/dev/urandom").unwrap(), [0; 4096]);
    for number in (0..2500).step_by(step) {
        random.read_exact(&mut content).unwrap();
        let dir = volume.path.join((number / 100).to_string());
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join(format!("{number}.jpg")), content).unwrap();
    }
}

#[tokio::test]
async fn after_one_small_file_in_a_hundred_has_changed_a_backup_uploads_at_most_a_twentieth() {
    let (volume, backups) = (Volume::empty().await, Backups::create(CloudProvider::S3, "changes").await);
    write_small_files(&volume, 1);
    let (_, first_bytes) = backups.save(&volume, "1").await;

    write_small_files(&volume, 100);
    let (_, second_bytes) = backups.save(&volume, "2").await;

    assert!(first_bytes > 2500 * 4096 && second_bytes <= 2500 * 4096 / 20, "{first_bytes}, then {second_bytes}");
}

#[tokio::test]
async fn a_person_gets_the_files_of_a_large_volume_with_the_commands_of_the_manual() {
    let (volume, backups) = (Volume::with_odd_files().await, Backups::create(CloudProvider::S3, "manual").await);
    backups.save(&volume, "ID").await;

    let dir = run_with_key(&volume, &backups.destination, &backups.manual());

    volume.assert_same_files(&dir.join("files"));
}

#[tokio::test]
async fn a_large_volume_is_restored_from_azure() {
    let (volume, backups) = (Volume::with_odd_files().await, Backups::create(CloudProvider::Azure, "restore").await);
    let (snapshot, _) = backups.save(&volume, "1").await;
    fs::create_dir(volume.dir.join("files")).unwrap();

    let parent = volume.dir.join("").display().to_string();
    backups.run(Task::Restore { snapshot: snapshot.id, parent }, None).await.unwrap();

    volume.assert_same_files(&volume.dir.join("files"));
}

#[tokio::test]
async fn the_download_of_a_large_volume_from_google_restores() {
    let (volume, backups) = (Volume::with_odd_files().await, Backups::create(CloudProvider::Gcs, "download").await);
    let (snapshot, _) = backups.save(&volume, "1").await;

    let session = backups.session(Task::Export { snapshot: snapshot.id }).await;
    let output = run_job(&session, None).await;
    let tar = session.stream(output).try_collect::<Vec<_>>().await.unwrap().concat();

    volume.assert_same_files(&volume.import(&tar).await);
}

#[tokio::test]
async fn an_expired_copy_frees_its_room_and_leaves_the_others_whole() {
    let (volume, backups) = (Volume::empty().await, Backups::create(CloudProvider::S3, "expiry").await);
    fs::write(volume.path.join("notes"), "first").unwrap();
    let (first, _) = backups.save(&volume, "1").await;
    let first_data = backups.objects_in("data").await;
    fs::write(volume.path.join("notes"), "second").unwrap();
    let (second, _) = backups.save(&volume, "2").await;

    let expired = vec!["1".to_owned(), "failed".to_owned()];
    assert_eq!(backups.damage(Task::Forget { backups: expired }).await, None);

    assert!(!backups.repository.has(&first).await.unwrap() && backups.repository.has(&second).await.unwrap());
    assert!(backups.objects_in("data").await.iter().all(|name| !first_data.contains(name)));
    assert_eq!(backups.damage(Task::Prove).await, None);

    backups.repository.delete().await.unwrap();
    assert_eq!(backups.store.objects(), 0);
}

#[tokio::test]
async fn changed_and_lost_data_is_reported_as_damage() {
    let (volume, backups) = (Volume::empty().await, Backups::create(CloudProvider::S3, "damage").await);
    fs::write(volume.path.join("notes"), "text").unwrap();
    backups.save(&volume, "1").await;
    let (bucket, name) = (Bucket::open(&backups.destination).unwrap(), backups.objects_in("data").await.remove(0));

    bucket.write(&name, streams::from_bytes("other"), 0).await.unwrap();
    assert!(backups.damage(Task::Prove).await.is_some());

    bucket.delete(&name).await.unwrap();
    assert!(backups.damage(Task::Prepare).await.is_some());
}

#[tokio::test]
async fn a_bucket_that_fails_is_no_damage() {
    let mut backups = Backups::create(CloudProvider::Azure, "refusal").await;
    let mut env = backups.destination.env.expose().clone();
    env.insert("AZURE_STORAGE_KEY".to_owned(), "ZW5kZWQ=".to_owned());
    let destination = Destination { env: flynn_types::secret::Secret::new(env), ..backups.destination.clone() };
    backups.repository = Repository::open(&destination, FOLDER).unwrap();

    let err = backups.run(Task::Prove, None).await.err().expect("the proof cannot run");

    assert!(err.to_string().starts_with("the destination failed"), "{err}");
}

#[tokio::test]
async fn the_lock_of_a_killed_backup_is_removed() {
    let (volume, backups) = (Volume::empty().await, Backups::create(CloudProvider::S3, "killed").await);
    // restic starts this command once it has its lock. On the same machine, the lock of a dead process is stale at once.
    let killed = "restic backup --stdin-from-command -- sh -c 'kill -9 $PPID' || true #";
    run_with_key(&volume, &backups.destination, &backups.manual().replace("restic restore", killed));
    assert_eq!(backups.objects_in("locks").await.len(), 1);

    assert_eq!(backups.damage(Task::Prepare).await, None);

    assert_eq!(backups.objects_in("locks").await, [""; 0]);
}

#[tokio::test]
async fn a_bootstrap_passes_the_snapshot_and_its_own_credentials_to_the_new_controller() {
    let destination = destination(&TestBucket::create(CloudProvider::S3, "bootstrap"));
    let (bucket, saved) = (Bucket::open(&destination).unwrap(), SavedVolume::default());
    let platform = ArchiveWriter::stream(|writer| async move {
        writer.add_json("items.json", &json!([{ "id": "ITEM" }])).await?;
        writer.add_json("contents.json", &Contents::default()).await
    });
    bucket.write(&names::archive("1-a"), platform, 0).await.unwrap();
    let snapshot = Snapshot { repository: FOLDER.to_owned(), id: "abc".to_owned(), files_bytes: 7 };
    let contents = Contents { volumes: vec![saved.clone()], ..Contents::default() };
    bucket.write(&names::copy("1-a", "ITEM"), snapshot.to_archive(&contents), 0).await.unwrap();

    let member = members::find(bucket.whole_backup("1-a").await.unwrap(), &saved.member()).await.unwrap();

    let VolumeFiles::Restic(found, found_in) = VolumeFiles::read(member).await.unwrap() else { panic!("it has files") };
    assert_eq!((found, found_in), (snapshot, destination));
}
