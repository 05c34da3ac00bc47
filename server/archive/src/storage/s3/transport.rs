//! The HTTP client. It follows no redirect, and checks responses before `object_store` collects
//! them in memory and parses them.

use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use object_store::client::{
    ClientConfigKey, ClientOptions, HttpClient, HttpConnector, HttpError, HttpErrorKind,
    HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use reqwest::{Certificate, redirect::Policy};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit of any response but an object. A page of 1,000 of the longest keys has 1.5 MiB.
pub(super) const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The extension of a request whose response is streamed, and so may have any size.
#[derive(Clone, Copy)]
pub(super) struct Download;

#[derive(Debug)]
pub(super) struct Connector {
    /// The only trusted authorities; `None` stands for the system's.
    pub(super) roots: Option<Vec<Certificate>>,
}

#[derive(Debug)]
struct Checked(HttpClient);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // `object_store` sets this per service: never for STS, always for a metadata service.
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp);
        let mut builder = reqwest::Client::builder()
            // A redirect would carry the session token and the uploaded data to any host.
            .redirect(Policy::none())
            .https_only(allows_http.as_deref() != Some("true"))
            .user_agent(concat!("quoin/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .http1_only()
            // Decompression drops Content-Length, which `object_store` needs.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate();
        if let Some(roots) = &self.roots {
            builder = builder.tls_certs_only(roots.clone());
        }
        let client = builder
            .build()
            .map_err(|error| object_store::Error::Generic {
                store: "S3",
                source: Box::new(error),
            })?;
        Ok(HttpClient::new(Checked(HttpClient::new(client))))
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
