//! Splits the stream of a stored backup into a stream for each member.

use std::io;

use flynn_archive::parts::{self, Event};
use futures_util::StreamExt as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::streams::{self, Chunks};

/// Yields each member's name and bytes, and finally an error if the archive is damaged. Dropping the bytes skips a member.
///
/// The bytes end with an error unless they match their checksum. They keep coming after the receiver was dropped.
pub fn split(archive: Chunks) -> mpsc::Receiver<io::Result<(String, Chunks)>> {
    let (members, receiver) = mpsc::channel(1);
    tokio::spawn(streams::consume(archive, move |input| {
        let mut current = None;
        let outcome = parts::read(input, |event| {
            match event {
                Event::Data(name, bytes) => {
                    let member = match &current {
                        Some(member) => member,
                        None => {
                            let (member, chunks) = mpsc::channel(1);
                            let next = (name.to_owned(), ReceiverStream::new(chunks).boxed());
                            members.blocking_send(Ok(next)).map_err(|_| io::ErrorKind::BrokenPipe)?;
                            current.insert(member)
                        }
                    };
                    let _ = member.blocking_send(Ok(bytes.into())); // it may be skipped
                }
                Event::End(_) => current = None,
                Event::Note(_) => {}
            }
            Ok(())
        });

        if let Err(err) = outcome {
            let unreadable = || io::Error::new(err.kind(), format!("the backup cannot be read back: {err}"));
            let _ = current.map(|member| member.blocking_send(Err(unreadable())));
            let _ = members.blocking_send(Err(unreadable()));
        }
        Ok(())
    }));
    receiver
}

/// Reads an archive up to this member.
pub async fn find(archive: Chunks, member: &str) -> io::Result<Chunks> {
    let mut members = split(archive);
    while let Some((name, bytes)) = members.recv().await.transpose()? {
        if name == member {
            return Ok(bytes);
        }
    }
    Err(io::Error::other(format!("the backup lacks {member}")))
}
