//! Searches across current, rotated and compressed files, and the limit of a host.

use std::path::{Path, PathBuf};

use flynn_logmux::{LogMux, SearchError};
use flynn_types::log_search::{LogLine, LogQuery};

use crate::support::{APP, Host, wait_until, with_timeout};

/// Logs `Order N of a shop` for each number, in jobs of a thousand lines, because files rotate only between batches.
async fn log_orders(host: &Host, mux: &LogMux, app: &str, count: usize) {
    for numbers in Vec::from_iter(0..count).chunks(1000) {
        let job = format!("host1-{app}-{}", numbers[0]);
        let mut spool = host.spool(&job);
        numbers.iter().for_each(|number| spool.write(1, format!("Order {number} of a shop\n").as_bytes()));
        spool.close();
        with_timeout("all output", mux.follow_job(host.job(&job, app), spool.progress()).wait_until_finished()).await;
    }
}

async fn all_pages(mux: &LogMux, app: &str, mut query: LogQuery) -> Vec<LogLine> {
    let mut lines = Vec::new();
    loop {
        let page = mux.search(app, query.clone()).await.unwrap();
        lines.extend(page.lines);
        if page.next_cursor.is_empty() {
            return lines;
        }
        query.cursor = page.next_cursor;
    }
}

fn numbers(lines: &[LogLine]) -> Vec<usize> {
    lines.iter().map(|line| line.msg.split(' ').nth(1).unwrap().parse().unwrap()).collect()
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

#[tokio::test]
async fn paging_through_a_log_shows_each_line_once_before_and_after_compression() {
    let host = Host::new();
    let mut config = host.config();
    config.limits.file_bytes = 700_000;
    let archive = config.log_dir.join("archive");
    let mux = LogMux::open(config).await.unwrap();
    log_orders(&host, &mux, APP, 15_000).await;
    let query = LogQuery { count: Some(777), ..LogQuery::default() };

    let early = all_pages(&mux, APP, query.clone()).await;
    wait_until("compression", || {
        let files = files_below(&archive);
        (files.len() >= 4 && files.iter().all(|path| path.extension().unwrap() != "log")).then_some(())
    })
    .await;

    assert!(numbers(&early).into_iter().eq((0..15_000).rev()));
    assert!(early.is_sorted_by(|newer, older| newer.cursor > older.cursor));
    assert!(all_pages(&mux, APP, query).await == early);

    let (since, until) = (early[13_000].timestamp, early[2000].timestamp);
    let range = all_pages(&mux, APP, LogQuery { since: Some(since), until: Some(until), ..LogQuery::default() }).await;
    assert!(range.iter().eq(early.iter().filter(|line| (since..until).contains(&line.timestamp))));
}

#[tokio::test]
async fn a_search_matches_only_the_text_of_lines() {
    let host = Host::new();
    let mux = host.mux().await;
    log_orders(&host, &mux, APP, 20).await;

    for (grep, regex, expected) in [
        ("order 7", false, &[7][..]),
        ("ORDER", false, &[]),
        ("host1", false, &[]),
        (".*(", false, &[]),
        ("^order 1?3 .*p$", true, &[13, 3]),
    ] {
        let query = LogQuery { grep: grep.into(), regex, ..LogQuery::default() };
        assert_eq!(numbers(&all_pages(&mux, APP, query).await), expected, "{grep}");
    }
    assert_eq!(all_pages(&mux, APP, LogQuery { process_type: Some("worker".into()), ..LogQuery::default() }).await, []);
    assert_eq!(all_pages(&mux, "other", LogQuery::default()).await, []);
    let invalid = mux.search(APP, LogQuery { grep: "(".into(), regex: true, ..LogQuery::default() }).await;
    assert!(matches!(invalid, Err(SearchError::Pattern(_))));
}

#[tokio::test]
async fn an_app_that_floods_its_log_displaces_only_its_own_oldest_lines() {
    let host = Host::new();
    let mut config = host.config();
    (config.limits.file_bytes, config.limits.host_bytes) = (200_000, 600_000);
    let dir = config.log_dir.clone();
    let mux = LogMux::open(config).await.unwrap();

    log_orders(&host, &mux, "quiet", 100).await;
    log_orders(&host, &mux, APP, 80_000).await;

    // The current file may have grown since the last pass.
    let size = || files_below(&dir).iter().filter_map(|path| path.metadata().ok()).map(|file| file.len()).sum::<u64>();
    wait_until("the limit", || (size() <= 800_000).then_some(())).await;
    assert_eq!(all_pages(&mux, "quiet", LogQuery::default()).await.len(), 100);
    let kept = numbers(&all_pages(&mux, APP, LogQuery { grep: "999 ".into(), ..LogQuery::default() }).await);
    assert!(kept[0] == 79_999 && !kept.contains(&999), "{kept:?}");
}
