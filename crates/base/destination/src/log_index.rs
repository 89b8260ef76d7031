//! The index of a cluster's archived logs, from which a new cluster finds the pieces without the lost cluster's records.
//!
//! ```text
//! log-index/TIME-WRITER/0.gz.age   a generation starts with all rows
//! log-index/TIME-WRITER/N.gz.age   an addition has all base copies, and the pieces that are new or have changed
//! ```
//!
//! Each object is JSON lines: a [`Summary`], and then rows of the controller's table `archived_logs`. No name is written twice.
//! A reader ignores everything after a missing number, so it never sees a log with a hole.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead};

use chrono::{DateTime, Utc};
use flynn_types::backup::TimeRange;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use crate::streams::{self, Chunks};
use crate::{Bucket, names};

const FOLDER: &str = "log-index";
/// A bootstrap beside a living cluster may still be reading the generation before the newest.
const KEPT_GENERATIONS: usize = 2;
const MAX_CONCURRENT_READS: usize = 8;

/// The state of the whole archive when an object was written.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// The times that can be restored, by the name of the server, oldest first.
    pub ranges: BTreeMap<String, Vec<TimeRange>>,
    pub databases: Vec<LoggedDatabase>,
}

/// An app's database in a server that has a log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoggedDatabase {
    pub resource: String,
    pub server: String,
    pub description: String,
    pub created_at: DateTime<Utc>,
}

/// The columns that the index itself needs. All others only pass through.
#[derive(Deserialize)]
struct RowKey {
    id: String,
    instance: String,
    is_base: bool,
}

pub fn generation_id(time: DateTime<Utc>, writer: &str) -> String {
    format!("{}{}-{writer}", time.format(names::TIME_FORMAT), time.format("%.6f"))
}

fn object_name(generation: &str, number: usize) -> String {
    format!("{FOLDER}/{generation}/{number}.gz.age")
}

fn generation_of(name: &str) -> &str {
    name.split('/').nth(1).unwrap_or_default()
}

/// Returns the generations that have their first object, oldest first.
fn generations(listing: &BTreeSet<String>) -> Vec<&str> {
    let first_objects = listing.iter().filter(|name| **name == object_name(generation_of(name), 0));
    first_objects.map(|name| generation_of(name)).collect()
}

/// Returns the names of the objects that make up a writer's newest index, in their order.
fn newest_objects(listing: &BTreeSet<String>, writer: &str) -> Vec<String> {
    let Some(generation) = generations(listing).into_iter().rfind(|id| names::writer_of(id) == writer) else {
        return Vec::new();
    };
    (0..).map(|number| object_name(generation, number)).take_while(|name| listing.contains(name)).collect()
}

impl Bucket {
    /// `rows` are JSON lines.
    pub async fn write_log_index(
        &self,
        generation: &str,
        number: usize,
        summary: &Summary,
        rows: Chunks,
    ) -> io::Result<()> {
        let first_line = streams::from_bytes(serde_json::to_string(summary)? + "\n");
        self.write(&object_name(generation, number), streams::compress(first_line.chain(rows).boxed()), 0).await
    }

    /// Deletes the older generations of one writer.
    pub async fn prune_log_index(&self, writer: &str) -> io::Result<()> {
        let mut listing = self.list(FOLDER).await?;
        listing.retain(|name| names::writer_of(generation_of(name)) == writer);
        let Some(oldest_kept) = generations(&listing).into_iter().nth_back(KEPT_GENERATIONS - 1) else { return Ok(()) };

        for name in listing.iter().filter(|name| generation_of(name) < oldest_kept) {
            self.delete(name).await?;
        }
        Ok(())
    }

    /// Returns the ids of the generations of all writers.
    pub(crate) async fn log_index_generations(&self) -> io::Result<Vec<String>> {
        Ok(generations(&self.list(FOLDER).await?).into_iter().map(str::to_owned).collect())
    }

    /// Returns an empty summary if the writer has no index.
    pub async fn log_summary(&self, writer: &str) -> io::Result<Summary> {
        let Some(name) = newest_objects(&self.list(FOLDER).await?, writer).pop() else { return Ok(Summary::default()) };

        let object = streams::decompress(self.read(&name).await?);
        streams::consume(object, |input| {
            Ok(serde_json::from_str(&input.lines().next().transpose()?.unwrap_or_default())?)
        })
        .await
    }

    /// Returns the newest state of each row of one server, as JSON.
    pub async fn log_rows(&self, writer: &str, server: &str) -> io::Result<Vec<String>> {
        let objects = newest_objects(&self.list(FOLDER).await?, writer);
        let reading = stream::iter(objects).map(|name| self.clone().rows_in(name, server.to_owned()));
        let mut reading = reading.buffered(MAX_CONCURRENT_READS).boxed();

        let (mut bases, mut pieces) = (Vec::new(), BTreeMap::new());
        while let Some(rows) = reading.try_next().await? {
            // A base copy that a later object lacks has been deleted.
            bases.clear();
            for (key, row) in rows {
                if key.is_base {
                    bases.push(row);
                } else {
                    pieces.insert(key.id, row);
                }
            }
        }
        Ok(bases.into_iter().chain(pieces.into_values()).collect())
    }

    async fn rows_in(self, name: String, server: String) -> io::Result<Vec<(RowKey, String)>> {
        let object = streams::decompress(self.read(&name).await?);
        streams::consume(object, move |input| rows_of_server(input, &server)).await
    }
}

fn rows_of_server(input: &mut dyn BufRead, server: &str) -> io::Result<Vec<(RowKey, String)>> {
    let mut lines = input.lines();
    let _summary = lines.next().transpose()?;

    let mut rows = Vec::new();
    for line in lines {
        let line = line?;
        let key: RowKey = serde_json::from_str(&line)?;
        if key.instance == server {
            rows.push((key, line));
        }
    }
    Ok(rows)
}
