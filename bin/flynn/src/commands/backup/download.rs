//! Saves a backup that the controller streams, and verifies it on the way.

use std::io::{self, Read, Write};

use bytes::Bytes;
use flynn_archive::Recipients;
use flynn_backup::complete;
use flynn_http_client::Download;
use flynn_types::backup::Contents;
use futures_util::TryStreamExt as _;
use tokio::runtime::Handle;

use crate::failure::Failure;
use crate::output;
use crate::target::Target;

/// Writes whatever is read from it.
struct Tee<W> {
    runtime: Handle,
    archive: Download,
    unread: Bytes,
    output: W,
}

impl<W: Write> Read for Tee<W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(chunk) = self.runtime.block_on(self.archive.bytes.try_next()).map_err(io::Error::other)? else {
                return Ok(0);
            };
            self.output.write_all(&chunk)?;
            self.unread = chunk;
        }
        self.unread.split_to(buffer.len().min(self.unread.len())).as_ref().read(buffer)
    }
}

pub(in crate::commands) async fn save(
    archive: Download,
    target: &Target,
    recipients: Option<Recipients>,
    quiet: bool,
) -> Result<Contents, Failure> {
    let (runtime, mut file) = (Handle::current(), target.writer(quiet)?);
    let copy = |output: &mut dyn Write| {
        complete::verify(Tee { runtime, archive, unread: Bytes::new(), output }, |note| {
            output::message(note.trim_end())
        })
    };

    let saving = flynn_tasks::blocking(move || {
        let contents = match recipients {
            Some(recipients) => {
                let mut encrypted = recipients.encrypt(&mut file)?;
                let contents = copy(&mut encrypted)?;
                encrypted.finish()?;
                contents
            }
            None => copy(&mut file)?,
        };
        file.flush().map(|()| contents)
    });
    let contents = saving.await??;
    super::print_left_out(&contents.left_out);
    Ok(contents)
}
