//! Checks HTTP responses before `object_store` collects them in memory and parses them.

use http_body_util::{BodyExt, Limited};
use object_store::client::{
    ClientOptions, HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService, ReqwestConnector,
};

/// The limit of any response but an object. A page of 1,000 of the longest keys has 1.5 MiB.
pub(super) const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The extension of a request whose response is streamed, and so may have any size.
#[derive(Clone, Copy)]
pub(super) struct Download;

#[derive(Debug)]
pub(super) struct Connector;

#[derive(Debug)]
struct Checked(HttpClient);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(Checked(client)))
    }
}

#[async_trait::async_trait]
impl HttpService for Checked {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_download = request.extensions().get::<Download>().is_some();
        let is_listing = request
            .uri()
            .query()
            .is_some_and(|query| query.contains("list-type="));
        let response = self.0.execute(request).await?;
        let is_success = response.status().is_success();
        if is_download && is_success {
            return Ok(response);
        }
        let invalid = |error| HttpError::new_boxed(HttpErrorKind::Decode, error);
        let (head, body) = response.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        let body = body
            .map_err(|error| error.downcast().map_or_else(invalid, |error| *error))?
            .to_bytes();
        // The parser would take any other document, such as a login page, for an empty listing.
        if is_listing && is_success && !String::from_utf8_lossy(&body).contains("ListBucket") {
            return Err(invalid(
                "the answer is no listing of a bucket; check the endpoint".into(),
            ));
        }
        Ok(HttpResponse::from_parts(head, HttpResponseBody::from(body)))
    }
}
