//! Streams of bytes in bounded memory, and the threads that fill or read them.
//!
//! A stream that is incomplete for any reason ends with an error. Dropping a stream stops the thread that fills it.

use std::io::{self, BufRead, BufWriter, Read, Write};
use std::task::Poll;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::{StreamReader, SyncIoBridge};
use tokio_util::sync::{CancellationToken, DropGuard};

pub type Chunks = BoxStream<'static, io::Result<Bytes>>;

const CHUNK_BYTES: usize = 64 << 10;
const BUFFERED_CHUNKS: usize = 4;

/// Sends each write as one chunk. It blocks, so it needs a thread of its own.
#[derive(Clone)]
pub struct ChunkWriter(pub mpsc::Sender<Bytes>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Bytes::copy_from_slice(bytes)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the chunks that a task sends, followed by its error if it fails.
pub fn from_task<F>(task: impl FnOnce(ChunkWriter) -> F) -> Chunks
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(BUFFERED_CHUNKS);
    let outcome = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(task(ChunkWriter(sender))));
    let end = outcome.map(|outcome| outcome?.map(|()| Bytes::new())).into_stream();
    ReceiverStream::new(receiver).map(Ok).chain(end).try_filter(|chunk| std::future::ready(!chunk.is_empty())).boxed()
}

fn from_thread(fill: impl FnOnce(&mut BufWriter<ChunkWriter>) -> io::Result<()> + Send + 'static) -> Chunks {
    from_task(|output| async move {
        let filling = tokio::task::spawn_blocking(move || {
            let mut output = BufWriter::with_capacity(CHUNK_BYTES, output);
            fill(&mut output).and_then(|()| output.flush())
        });
        filling.await?
    })
}

pub fn from_reader(mut input: impl Read + Send + 'static) -> Chunks {
    from_thread(move |output| io::copy(&mut input, output).map(drop))
}

pub fn from_bytes(bytes: impl Into<Bytes>) -> Chunks {
    futures_util::stream::iter([Ok(bytes.into())]).boxed()
}

/// Takes the body of a request or of a response.
pub fn from_body<E>(body: impl Stream<Item = Result<Bytes, E>> + Send + 'static) -> Chunks
where
    E: std::error::Error + Send + Sync + 'static,
{
    body.map_err(io::Error::other).boxed()
}

/// Returns whether a stored file was changed or cut off. A failure to fetch the file has another kind of error.
pub fn is_damage(err: &io::Error) -> bool {
    matches!(err.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
}

/// Reads a stream on a thread of its own.
pub async fn consume<T: Send + 'static>(
    input: Chunks,
    read: impl FnOnce(&mut dyn BufRead) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (mut input, _interest) = blocking_reader(input);
    tokio::task::spawn_blocking(move || read(&mut input)).await?
}

/// Runs `copy` on a thread of its own.
pub fn transform(
    input: Chunks,
    copy: impl FnOnce(&mut dyn BufRead, &mut dyn Write) -> io::Result<()> + Send + 'static,
) -> Chunks {
    let (mut input, interest) = blocking_reader(input);
    let output = from_thread(move |output| copy(&mut input, output));
    output.chain(async move { drop(interest) }.into_stream().filter_map(|()| std::future::ready(None))).boxed()
}

/// The reader fails once the guard is dropped. Its thread cannot be aborted, and would hold on to an input that sends nothing.
fn blocking_reader(mut input: Chunks) -> (impl BufRead + Send, DropGuard) {
    let interest = CancellationToken::new();
    let mut abandoned = Box::pin(interest.clone().cancelled_owned());
    let chunks = futures_util::stream::poll_fn(move |cx| match abandoned.poll_unpin(cx) {
        Poll::Ready(()) => Poll::Ready(Some(Err(io::ErrorKind::BrokenPipe.into()))),
        Poll::Pending => input.poll_next_unpin(cx),
    });
    (SyncIoBridge::new(StreamReader::new(chunks.fuse())), interest.drop_guard())
}

pub fn compress(input: Chunks) -> Chunks {
    transform(input, |input, output| {
        io::copy(&mut flate2::bufread::GzEncoder::new(input, flate2::Compression::fast()), output).map(drop)
    })
}

pub fn decompress(input: Chunks) -> Chunks {
    transform(input, |input, output| io::copy(&mut flate2::bufread::MultiGzDecoder::new(input), output).map(drop))
}

/// Decompresses a member of a backup if its name says so.
pub fn unpacked(name: &str, input: Chunks) -> Chunks {
    if name.ends_with(".gz") { decompress(input) } else { input }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn an_interrupted_backup_lets_go_of_a_dump_that_sends_nothing() {
        for is_compressed in [false, true] {
            let (dump, chunks) = mpsc::channel(1);
            let input = ReceiverStream::new(chunks).map(Ok).boxed();
            let input = if is_compressed { compress(input) } else { input };
            let backup = tokio::spawn(consume(input, |input| io::copy(input, &mut io::sink())));
            for _ in 0..2 {
                dump.send(Bytes::from("row")).await.unwrap();
            }

            backup.abort();
            tokio::time::timeout(Duration::from_secs(10), dump.closed()).await.expect("the dump is dropped");
        }
    }
}
