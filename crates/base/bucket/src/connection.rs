//! Makes broken connections to object stores retryable. The client library retries by error kind, but misclassifies
//! some connection failures. This module corrects their kind.

use async_trait::async_trait;
use http::Method;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};

/// Creates clients that retry a request no matter where its connection breaks.
#[derive(Debug)]
pub(super) struct Connector;

#[derive(Debug)]
struct RetryableClient(HttpClient);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(RetryableClient(ReqwestConnector::default().connect(options)?)))
    }
}

#[async_trait]
impl HttpService for RetryableClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_read = request.method() == Method::GET;
        let starts_upload =
            request.method() == Method::POST && request.uri().query().is_some_and(|query| query.starts_with("uploads"));
        let exchange = async {
            let response = self.0.execute(request).await?;
            if is_read {
                return Ok(response);
            }
            // The body is short. Reading it here makes a truncated response retryable.
            let (head, body) = response.into_parts();
            Ok(HttpResponse::from_parts(head, body.bytes().await?.into()))
        };
        exchange.await.map_err(|err: HttpError| match err.kind() {
            // Always retried. A duplicate only leaves one more unfinished upload.
            _ if starts_upload => HttpError::new(HttpErrorKind::Request, err),
            // Retried if the request is idempotent.
            HttpErrorKind::Unknown | HttpErrorKind::Decode => HttpError::new(HttpErrorKind::Interrupted, err),
            _ => err,
        })
    }
}
