//! Reads the lines between two cursors, oldest first, for a follower that has fallen behind.

use std::io;

use flynn_types::log_search::{LogPage, LogRange};

use crate::applog::LogLocation;
use crate::archive::{Blocks, rotated_names};
use crate::message::{Message, first_message, frames};
use crate::search::{Cursor, SearchError, log_line};

/// A page ends after this many bytes of the log, also if the filter has dropped all of them.
const PAGE_BYTES: usize = 2 << 20;

pub(crate) fn read_range(location: &LogLocation, range: &LogRange) -> Result<LogPage, SearchError> {
    let (first, last) = Cursor::parse(&range.first).zip(Cursor::parse(&range.last)).ok_or(SearchError::Cursor)?;
    let mut page = LogPage::default();
    let mut read_bytes = 0;
    let mut previous = Cursor::default();

    for file in files_from(location, &first)? {
        for number in block_with(&file, &first)?..file.count() {
            let block = file.read(number)?;
            let mut messages = Vec::new();
            frames(&block, |frame| messages.extend(Message::parse(frame).map(|message| (message, frame.len()))));

            for (message, size) in messages {
                // A rotation can show the same file twice.
                let cursor = Cursor::of(&message);
                if cursor < first || cursor <= previous {
                    continue;
                }
                if cursor > last {
                    return Ok(page);
                }
                if read_bytes >= PAGE_BYTES {
                    return Ok(LogPage { next_cursor: cursor.text(), ..page });
                }

                page.lines.extend(is_selected(range, &message).then(|| log_line(&message)));
                read_bytes += size;
                previous = cursor;
            }
        }
    }
    Ok(page)
}

fn is_selected(range: &LogRange, message: &Message<'_>) -> bool {
    let (job_id, process_type) = message.job();
    let streams = range.stream_types.as_ref().filter(|_| !message.is_notice());
    range.job_id.as_ref().is_none_or(|id| id == job_id)
        && range.process_type.as_ref().is_none_or(|kind| kind == process_type)
        && streams.is_none_or(|names| names.split(',').any(|name| name == message.stream_name()))
}

/// Opens the file that has the line at `cursor`, and all later ones. Returns them oldest first.
fn files_from(location: &LogLocation, cursor: &Cursor) -> io::Result<Vec<Blocks>> {
    // The current file is opened before the others are listed, so that a rotation cannot hide it.
    let current = Blocks::plain(&location.log());
    let rotated = rotated_names(location)?.into_iter().rev().map(|name| Blocks::rotated(location, &name, i64::MAX));

    let mut files = Vec::new();
    for opened in std::iter::once(current).chain(rotated) {
        let file = match opened {
            Err(err) if err.kind() == io::ErrorKind::NotFound => continue,
            opened => opened?,
        };
        let is_oldest = file.count() > 0 && starts_before(&file.read(0)?, cursor);
        files.push(file);
        if is_oldest {
            break;
        }
    }
    files.reverse();
    Ok(files)
}

/// Returns the number of the last block that starts before `cursor`, or else 0.
fn block_with(file: &Blocks, cursor: &Cursor) -> io::Result<usize> {
    let (mut low, mut high) = (0, file.count());
    while high - low > 1 {
        let middle = low.midpoint(high);
        if starts_before(&file.read(middle)?, cursor) {
            low = middle;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

fn starts_before(block: &[u8], cursor: &Cursor) -> bool {
    first_message(block).is_some_and(|first| cursor.is_after(&first))
}

#[cfg(test)]
mod tests {
    use flynn_types::log_search::line_cursor;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::message::{Source, TimeFormatter, write_frame};

    /// Ten lines share each microsecond, and every other line is on stderr.
    fn write_lines(path: &std::path::Path, numbers: std::ops::Range<u32>) {
        let (source, mut times) = (Source::new("host", "shop", "web", "host-1"), TimeFormatter::default());
        let mut bytes = Vec::new();
        for number in numbers {
            let (stream, text) = (1 + (number % 2) as u8, format!("{number:0300}"));
            write_frame(&mut bytes, &mut times, &source, (number / 10).into(), number, stream, text.as_bytes());
        }
        std::fs::write(path, bytes).unwrap();
    }

    fn read(location: &LogLocation, first: u32, last: u32, streams: &str) -> Vec<u32> {
        let [first, last] = [first, last].map(|number| line_cursor((number / 10).into(), number.into(), "host"));
        let mut range = LogRange { first, last, stream_types: Some(streams.into()), ..LogRange::default() };
        let mut numbers = Vec::new();
        while !range.first.is_empty() {
            let page = read_range(location, &range).unwrap();
            numbers.extend(page.lines.iter().map(|line| line.msg.parse::<u32>().unwrap()));
            range.first = page.next_cursor;
        }
        numbers
    }

    #[test]
    fn a_follower_gets_each_missed_line_once_from_compressed_rotated_and_current_files() {
        let dir = tempfile::tempdir().unwrap();
        let location = LogLocation { log_dir: dir.path().into(), state_dir: dir.path().into(), app: "shop".into() };
        std::fs::create_dir_all(location.archive()).unwrap();
        let oldest = location.archive().join("shop-2027-01-01T00-00-00.000.log");
        write_lines(&oldest, 100..4000);
        crate::archive::compress(&oldest, &CancellationToken::new()).unwrap();
        write_lines(&dir.path().join("shop-2027-01-02T00-00-00.000.log"), 4000..8000);
        write_lines(&location.log(), 8000..12_000);

        for (first, last) in [(1, 11_999), (2345, 9876), (3999, 4000), (8000, 8000)] {
            assert_eq!(read(&location, first, last, "stdout,stderr"), Vec::from_iter(first.max(100)..=last));
        }
        assert_eq!(read(&location, 7997, 8002, "stderr"), [7997, 7999, 8001]);
    }
}
