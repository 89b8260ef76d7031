//! Runs a job with the caller attached, and reconnects when the connection breaks.

use std::pin::Pin;
use std::time::Duration;

use flynn_http_client::{Attachment, ClientError, Hijacked};
use flynn_types::error::ApiError;
use flynn_types::host::attach::{FLAG_STDERR, FLAG_STDIN, FLAG_STDOUT, FLAG_STREAM};
use flynn_types::host::{AttachRequest, Job, resumable};

use crate::{AttachError, Client};

/// Timeout for reattaching, which may have to wait for the daemon to start.
const REATTACH_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// Starts a job and attaches to it, with the size of the caller's terminal if there is one. If the host supports
    /// `flynn-attach/1`, the streams survive lost connections and daemon restarts.
    pub async fn run_attached(
        &self,
        mut job: Job,
        (height, width): (u16, u16),
    ) -> Result<Attachment<Hijacked>, AttachError> {
        let flags = FLAG_STDOUT | FLAG_STDERR | FLAG_STDIN | FLAG_STREAM;
        let request = AttachRequest { job_id: job.id.clone(), flags, height, width };
        // Attach first, so that no output is lost.
        let (sender, mut receiver) = self.attach_for_client(&request).await?;
        let is_resumable = receiver.is_resumable();
        job.config.client_absence = is_resumable.then_some(resumable::REATTACH_TIMEOUT);
        self.add_job(&job).await?;
        receiver.attached().await?;
        let connection = receiver.into_connection(sender);
        if !is_resumable {
            return Ok(Attachment::plain(connection));
        }
        // The client sends its current terminal size after it reconnects.
        let (client, request) = (self.clone(), AttachRequest { height: 0, width: 0, ..request });
        let again = move || -> Pin<Box<dyn Future<Output = Result<Hijacked, ClientError>> + Send>> {
            let (client, request) = (client.clone(), request.clone());
            Box::pin(async move { client.reattach(&request).await })
        };
        Ok(Attachment::lasting(connection, again))
    }

    #[deprecated = "renamed to `run_attached`"]
    pub async fn join_job(&self, job: Job, size: (u16, u16)) -> Result<Attachment<Hijacked>, AttachError> {
        self.run_attached(job, size).await
    }

    async fn reattach(&self, request: &AttachRequest) -> Result<Hijacked, ClientError> {
        let found = async {
            let (sender, mut receiver) = self.attach_for_client(request).await?;
            receiver.attached().await?;
            Ok(receiver.into_connection(sender))
        };
        let error = match tokio::time::timeout(REATTACH_TIMEOUT, found).await {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(AttachError::Request(err))) => return Err(err),
            Ok(Err(AttachError::Refused(reason))) => ApiError::object_not_found(reason),
            Ok(Err(err)) => ApiError::unavailable(err.to_string()),
            Err(_) => ApiError::unavailable("the host does not find the job yet"),
        };
        Err(ClientError::Status { status: error.status(), error })
    }
}
