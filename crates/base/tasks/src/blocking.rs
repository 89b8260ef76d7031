//! Runs blocking calls from async code.

use std::io;

/// Runs `work` on the blocking thread pool. Once started, it runs to its end even if the caller is cancelled.
///
/// Fails if `work` panics or the runtime shuts down, so that one request fails instead of the task that serves all of
/// them.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::blocking;

    #[tokio::test]
    async fn a_panic_becomes_an_error_with_its_message() {
        let err = blocking::<()>(|| panic!("bad index")).await.unwrap_err();
        assert!(err.to_string().contains("bad index"), "{err}");
    }
}
