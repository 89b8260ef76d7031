//! Gets the backup that is to be restored: from a file, from a host's folder, or from a bucket.

use std::os::fd::AsRawFd as _;
use std::path::Path;

use chrono::{DateTime, Utc};
use flynn_backup::BackupFile;
use flynn_destination::copies::{Candidate, ItemData};
use flynn_destination::log_index::Summary;
use flynn_destination::streams::{self, Chunks};
use flynn_destination::{Bucket, host_folder, names};
use flynn_types::time::GoTime;

use crate::backup::{self, RESTORE_STEP};
use crate::error::{Result, ResultExt as _, failure};
use crate::options::{BucketSource, Options, RestoreTime};
use crate::report::Report;
use crate::restore_plan::{self, RestorePlan, RestorePoint};
use crate::state::State;
use crate::step::Step;

/// The plan of this step is the [`RestorePoint`].
pub(crate) const PLAN_STEP: &str = "restore-plan";

/// Prints what is going to be restored. Changes nothing on the hosts.
pub(crate) async fn open_backup(
    options: &Options,
    state: &State,
    report: &mut Report,
) -> Result<(Option<BackupFile>, Option<RestorePlan>)> {
    if let Some(path) = &options.backup {
        let backup = match host_folder::whole_backup(path).with_context(|| format!("read {}", path.display()))? {
            Some(archive) => join(archive, &options.state).await?,
            None => backup::open(path, options.identity.as_deref())?,
        };
        return Ok((Some(backup), None));
    }

    let Some(source) = &options.bucket else { return Ok((None, None)) };
    let opening = || format!("open {}", source.destination.url);
    let bucket = Bucket::open_for_transfers(&source.destination).with_context(opening)?;

    // A wrong address is reported within seconds.
    Bucket::open(&source.destination).with_context(opening)?.good_backups().await.with_context(opening)?;

    let step = Step { id: PLAN_STEP.into(), action: "restore".into(), fields: serde_json::Map::new() };
    let mut print = |text: &str| report.info(&step, text);

    if let (Some(id), None) = (&source.backup_id, source.time) {
        print(&format!("downloading the backup {id}"));
        let archive = bucket.whole_backup(id).await.with_context(|| format!("read the backup {id}"))?;
        return Ok((Some(join(archive, &options.state).await?), None));
    }

    // A time such as "1 hour ago" moves, and a living cluster adds backups, but the platform is loaded only once.
    let (point, summary) = match state.planned::<RestorePoint>(PLAN_STEP)?.filter(|_| state.is_done(RESTORE_STEP)) {
        Some(point) => {
            print("resuming with the backup and the time that the first run has chosen");
            let summary = read_summary(&bucket, point.writer(), point.time, &mut print).await?;
            (point, summary)
        }
        None => choose_point(&bucket, source, &mut print).await?,
    };

    let id = &point.platform.id;
    print(&format!("downloading the backup {id}"));
    let opened = bucket.whole_backup_before(id, point.time).await;
    let (archive, copy_times) = opened.with_context(|| format!("read the backup {id}"))?;
    let backup = join(archive, &options.state).await?;

    let plan = RestorePlan::new(point, &backup.contents.clone().unwrap_or_default(), &copy_times.take(), &summary);
    plan.lines.iter().for_each(|line| print(line));
    Ok((Some(backup), Some(plan)))
}

/// Returns the last copy of an item that the backup does not list. A backup in a single file has none.
pub(crate) async fn earlier_copy(
    options: &Options,
    plan: Option<&RestorePlan>,
    item: &str,
) -> std::io::Result<Option<(Candidate, ItemData)>> {
    if let Some(path) = &options.backup {
        return host_folder::open_copy(path, item).await;
    }

    let Some(source) = &options.bucket else { return Ok(None) };
    let Some(id) = plan.map(|plan| &plan.point.platform.id).or(source.backup_id.as_ref()) else { return Ok(None) };
    Bucket::open_for_transfers(&source.destination)?.open_copy(id.clone(), item.to_owned()).await
}

async fn choose_point(
    bucket: &Bucket,
    source: &BucketSource,
    print: &mut (impl FnMut(&str) + Send),
) -> Result<(RestorePoint, Summary)> {
    let looking = || format!("look into {}", source.destination.url);
    let time = match source.time {
        Some(RestoreTime::At(time)) => Some(time),
        Some(RestoreTime::Latest) | None => None,
    };
    let writer = match &source.backup_id {
        Some(id) => names::writer_of(id).to_owned(),
        None => bucket.writer_at(time).await.with_context(looking)?,
    };

    let summary = read_summary(bucket, &writer, time, print).await?;
    if let Some(time) = time {
        restore_plan::check_time(&summary, time).map_err(failure)?;
    }

    let Some(platform) = bucket.platform_before(&writer, time).await.with_context(looking)? else {
        let limit = time.map(|time| format!(" from before {}", GoTime::from(time))).unwrap_or_default();
        return Err(failure(format!("the destination has no good backup of the cluster {writer}{limit}")));
    };
    Ok((RestorePoint { platform, time }, summary))
}

/// Unless somebody has asked for a time, a damaged index must not stand in the way of the copies.
async fn read_summary(
    bucket: &Bucket,
    writer: &str,
    time: Option<DateTime<Utc>>,
    print: &mut (impl FnMut(&str) + Send),
) -> Result<Summary> {
    match bucket.log_summary(writer).await {
        Err(err) if time.is_none() => {
            print(&format!("no log is replayed, because the index of the logs cannot be read: {err}"));
            Ok(Summary::default())
        }
        summary => summary.with_context(|| "read the index of the archived logs".into()),
    }
}

/// Stores an archive beside the state file. The file has no name, so no interruption can leave its secrets behind.
async fn join(archive: Chunks, state: &Path) -> Result<BackupFile> {
    let folder = std::path::absolute(state).map(|path| path.with_file_name(""));
    let mut file = folder.and_then(tempfile::tempfile_in).with_context(|| "create a file for the backup".into())?;

    let copying = streams::consume(archive, |archive| std::io::copy(archive, &mut file).map(|_| file));
    let file = copying.await.with_context(|| "read the backup".into())?;
    backup::open(Path::new(&format!("/proc/self/fd/{}", file.as_raw_fd())), None)
}
