//! Backups of volumes that real containers are writing to.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use flynn_container::{PauseError, Runtime};
use flynn_types::host::{Job, JobStatus, Mount, VolumeBinding, VolumeInfo};
use futures_util::StreamExt as _;

use crate::containers::Fixture;
use crate::support::{TestHost, test_timeout};

const LEDGER: &str = include_str!("../../../../../test/cases/volume-busy-sqlite/ledger.py");
const JOB: &str = "host1-1";
const COUNTER: &str = "echo > /data/ready; while true; do echo >> /data/ticks; sleep 0.01; done";

async fn create_volume(host: &TestHost, id: &str) -> PathBuf {
    host.volumes.create(VolumeInfo { id: id.into(), ..VolumeInfo::default() }, "default").await.unwrap();
    host.volumes.mount_path(id).unwrap()
}

fn with_volume(mut job: Job, volume: &str) -> Job {
    let binding =
        VolumeBinding { target: "/data".into(), volume: volume.into(), writeable: true, delete_on_stop: false };
    job.config.volumes.push(binding);
    job
}

/// Runs `ledger.py` with this machine's Python.
fn ledger(fixture: &Fixture, id: &str, arguments: &str) -> Job {
    let mut job = fixture.job(id, &format!("exec /usr/bin/python3 -c \"$LEDGER\" {arguments}"));
    job.config.env.insert("LEDGER".into(), LEDGER.into());
    for path in ["/usr", "/lib", "/lib64"].into_iter().filter(|path| Path::new(path).exists()) {
        job.config.mounts.push(Mount { location: path.into(), target: path.into(), ..Mount::default() });
    }
    job
}

/// Starts a job on the new volume `v`, and waits until it is writing.
async fn start(host: &TestHost, job: Job) -> PathBuf {
    let volume = create_volume(host, "v").await;
    host.client.add_job(&with_volume(job, "v")).await.unwrap();
    host.wait_for_job(JOB, |job| job.status == JobStatus::Running && volume.join("ready").exists()).await;
    volume
}

async fn stop(host: TestHost) {
    host.client.stop_job(JOB).await.unwrap();
    host.wait_until_ended(JOB).await;
    host.detach().await;
}

fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let check = || condition().then_some(());
    flynn_test_support::timeout::wait_until(description, test_timeout(), Duration::from_millis(5), check);
}

fn ticks(volume: &Path) -> u64 {
    volume.join("ticks").metadata().map_or(0, |file| file.len())
}

fn wait_until_counting(volume: &Path) {
    let before = ticks(volume);
    wait_until("the job counts", || ticks(volume) > before);
}

/// Pauses the job as a daemon does, but for an hour.
fn start_watchdog(fixture: &Fixture) -> Child {
    let config = fixture.runtime_config();
    let cgroup = format!("{}/user/{JOB}", config.cgroup_root);
    let files = [format!("freezer/{cgroup}/freezer.state"), format!("{cgroup}/cgroup.freeze")];
    let file = files.iter().map(|file| Path::new("/sys/fs/cgroup").join(file)).find(|file| file.exists()).unwrap();

    let mut command = Command::new(config.init_binary);
    let mut watchdog = command.args(["pause", "3600000"]).arg(&file).stdin(Stdio::piped()).spawn().unwrap();
    watchdog.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    wait_until("the job is frozen", || matches!(std::fs::read_to_string(&file).unwrap().trim(), "FROZEN" | "1"));
    watchdog
}

#[tokio::test]
async fn a_busy_sqlite_file_comes_back_whole_from_two_backups_at_once() {
    let fixture = Fixture::new();
    let host = fixture.host().await;
    start(&host, ledger(&fixture, JOB, "")).await;

    let back_up = async |number: u32| {
        let id = format!("host1-{number}");
        let restored = create_volume(&host, &id).await;
        // A slow receiver gives the job time to write.
        let files = host.client.export_volume_exactly("v").await.unwrap().bytes.then(|bytes| async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            bytes.map_err(std::io::Error::other)
        });
        host.client.import_volume(&id, files).await.unwrap();

        host.client.add_job(&with_volume(ledger(&fixture, &id, "check > /data/result 2>&1"), &id)).await.unwrap();
        host.wait_until_ended(&id).await;
        std::fs::read_to_string(restored.join("result")).unwrap()
    };
    let results = tokio::join!(back_up(2), back_up(3));

    assert_eq!([results.0, results.1], ["ok 0\n", "ok 0\n"]);
    stop(host).await;
}

#[tokio::test]
async fn a_backup_that_cannot_be_exact_names_the_file_before_its_first_byte() {
    let fixture = Fixture::new();
    fixture.dir.tmpfs("volumes/dir", 64 << 20);
    let host = fixture.host().await;
    let volume = start(&host, fixture.job(JOB, "echo > /data/ready; while true; do echo >> /data/ticks; done")).await;
    let mut log = std::fs::File::options().append(true).create(true).open(volume.join("ticks")).unwrap();
    log.write_all(&vec![b'\n'; 30 << 20]).unwrap();

    let exact = host.get("/storage/volumes/v/files?exact=true").await;
    let live = host.get("/storage/volumes/v/files").await;

    let (status, _, message) = exact.error();
    assert!(status == 409 && message.contains("\"ticks\" changed during the backup"), "{status} {message}");
    assert!(live.status == 200 && live.body.len() > 30 << 20 && live.body.ends_with(b"0\r\n\r\n"));
    stop(host).await;
}

#[tokio::test]
async fn a_paused_job_resumes_when_its_daemon_dies() {
    let fixture = Fixture::new();
    let host = fixture.host().await;
    let volume = start(&host, fixture.job(JOB, COUNTER)).await;
    let mut watchdog = start_watchdog(&fixture);

    // The daemon's death closes the pipe.
    drop(watchdog.stdin.take());

    assert!(watchdog.wait().unwrap().success());
    wait_until_counting(&volume);
    stop(host).await;
}

#[tokio::test]
async fn the_next_daemon_resumes_a_job_whose_watchdog_was_killed_too() {
    let fixture = Fixture::new();
    let host = fixture.host().await;
    let volume = start(&host, fixture.job(JOB, COUNTER)).await;
    let mut watchdog = start_watchdog(&fixture);
    watchdog.kill().unwrap();
    watchdog.wait().unwrap();
    host.detach().await;
    let before = ticks(&volume);

    let host = fixture.host().await;

    host.wait_for_job(JOB, |_| ticks(&volume) > before + 1).await;
    stop(host).await;
}

#[tokio::test]
async fn a_paused_job_resumes_when_its_daemon_hangs() {
    let fixture = Fixture::new();
    let host = fixture.host().await;
    let volume = start(&host, fixture.job(JOB, COUNTER)).await;
    let runtime = Runtime::new(fixture.runtime_config()).unwrap();

    let started_at = Instant::now();
    let paused = runtime.while_paused(&[fixture.dir.join("run/container").join(JOB)], |_| wait_until_counting(&volume));

    assert!(matches!(paused, Err(PauseError::Interrupted)), "{paused:?}");
    assert!(started_at.elapsed() >= Duration::from_secs(5), "the job wrote during its pause");
    stop(host).await;
}

#[tokio::test]
async fn a_job_can_be_stopped_during_its_pause() {
    let fixture = Fixture::new();
    let host = fixture.host().await;
    let script = format!("trap 'echo > /data/saved; exit' TERM; {COUNTER}");
    let volume = start(&host, fixture.job(JOB, &script)).await;
    let mut watchdog = start_watchdog(&fixture);

    stop(host).await;

    assert!(volume.join("saved").exists());
    watchdog.wait().unwrap();
}
