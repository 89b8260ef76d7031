//! Reads the end of a job's log from its host.

use std::collections::VecDeque;
use std::time::Duration;

use flynn_host_client::Client;
use flynn_types::host::AttachRequest;
use flynn_types::host::attach::{FLAG_INIT_LOG, FLAG_LOGS, FLAG_STDERR, FLAG_STDOUT, Frame};

const READ_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_BYTES: usize = 64 << 10;

/// Returns as much as could be read. The lines of the job's init say why a health check fails.
pub async fn log_end(host: &Client, job_id: &str, includes_init: bool) -> String {
    let flags = FLAG_LOGS | FLAG_STDOUT | FLAG_STDERR | if includes_init { FLAG_INIT_LOG } else { 0 };
    let request = AttachRequest { job_id: job_id.to_owned(), flags, ..AttachRequest::default() };

    let mut output = VecDeque::new();
    let _ = tokio::time::timeout(READ_TIMEOUT, read(host, &request, &mut output)).await; // a part is better than nothing
    String::from_utf8_lossy(output.make_contiguous()).replace('\0', "")
}

async fn read(host: &Client, request: &AttachRequest, output: &mut VecDeque<u8>) -> Option<()> {
    let (_sender, mut receiver) = host.attach(request).await.ok()?;
    receiver.attached().await.ok()?;
    while let Frame::Data { payload, .. } = receiver.next().await.ok()?? {
        output.extend(payload);
        output.drain(..output.len().saturating_sub(MAX_BYTES));
    }
    Some(())
}
