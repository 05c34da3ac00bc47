//! The HTTP client. It follows no redirect, reports progress, and checks responses before
//! `object_store` collects them in memory and parses them.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;
use object_store::client::{
    ClientOptions, HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use reqwest::{Body, redirect::Policy};

use super::failure::{Failure, Kind};
use super::refusal::{Refusal, Service, describe};
use super::{activity::Activity, checksum::ContentMd5};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit of any response but an object. A page of 1,000 of the longest keys has 1.5 MiB.
pub(super) const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The extension of a request whose response is streamed, and so may have any size.
#[derive(Clone, Copy)]
pub(super) struct Download;

/// Clones share their connections.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: reqwest::Client,
    trust: quoin_tls::Credentials,
    pub(super) service: Service,
    pub(super) checksum: Option<ContentMd5>,
}

impl Transport {
    pub(super) fn new(trust: quoin_tls::Credentials) -> std::io::Result<Self> {
        let tls = trust.client_config().map_err(std::io::Error::other)?;
        let builder = reqwest::Client::builder()
            // A redirect would carry the session token and the uploaded data to any host.
            .redirect(Policy::none())
            .tls_backend_preconfigured(tls)
            .user_agent(concat!("quoin/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .http1_only()
            // Decompression drops Content-Length, which `object_store` needs.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate();
        let client = builder.build().map_err(std::io::Error::other)?;
        Ok(Self {
            client,
            trust,
            service: Service::S3,
            checksum: None,
        })
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, Failure> {
        if request.uri().scheme_str() == Some("https") {
            self.trust.refresh().await;
        } else if self.service == Service::Sts {
            let text = "a web identity goes to STS only over https://; set AWS_ENDPOINT_URL_STS";
            return Err(Failure::new(Kind::Final, text));
        }
        if let Some(checksum) = &self.checksum
            && request.method() == Method::PUT
        {
            checksum
                .add(&mut request)
                .await
                .map_err(|error| describe(&error))?;
        }
        let authority = request.uri().authority().map_or("", |it| it.as_str());
        let host = authority.rsplit('@').next().unwrap_or_default();
        let (peer, activity) = (
            format!("{} at {host}", self.service.name()),
            Activity::current(),
        );
        activity.wait_for(&peer);
        let request = request.map(|body| match body.as_bytes() {
            Some(small) => Body::from(small.clone()),
            // An upload, whose Content-Length is set.
            None => Body::wrap(body.map_frame(move |frame| {
                activity.note_progress();
                frame
            })),
        });
        let failed = move |error| Failure::of_connection(&peer, error);
        let request = request.try_into().map_err(&failed)?;
        let response = self.client.execute(request).await.map_err(&failed)?;
        let response = http::Response::<Body>::from(response);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(move |it| failed(it).into()))))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_download = request.extensions().get::<Download>().is_some();
        let query = request.uri().query().unwrap_or_default();
        let is_listing = query.contains("list-type=");
        let is_upload = request.method() == Method::PUT || query.starts_with("uploads");
        let response = self.send(request).await?;
        if is_download && response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = collect(body).await?;
        let text = String::from_utf8_lossy(&body);
        if !head.status.is_success() {
            let refusal = Refusal {
                service: self.service,
                is_upload,
                status: head.status.as_u16(),
                headers: &head.headers,
                body: &text,
            };
            return Err(refusal.failure().into());
        }
        if is_listing {
            check_listing(&text)?;
        }
        Ok(HttpResponse::from_parts(head, HttpResponseBody::from(body)))
    }
}

async fn collect(mut body: HttpResponseBody) -> Result<Bytes, HttpError> {
    let (mut content, activity) = (Vec::new(), Activity::current());
    while let Some(frame) = body.frame().await {
        let data = frame?.into_data().unwrap_or_default();
        if content.len() + data.len() > RESPONSE_BYTES_MAX {
            let text = format!("the answer exceeds the limit of {RESPONSE_BYTES_MAX} bytes");
            return Err(Failure::new(Kind::Final, text + "; check the endpoint").into());
        }
        content.extend_from_slice(&data);
        activity.note_progress();
    }
    Ok(content.into())
}

/// The parser would take a login page for an empty listing, and any page without a token for the
/// last one.
fn check_listing(text: &str) -> Result<(), Failure> {
    let token = text.split_once("<NextContinuationToken>");
    let has_token = token.is_some_and(|(_, rest)| !rest.starts_with('<'));
    let problem = if !text.contains("ListBucket") {
        "the answer is no listing of a bucket; check the endpoint"
    } else if text.contains("<IsTruncated>true") && !has_token {
        "S3's listing is incomplete and names no next page; the server must support ListObjectsV2"
    } else {
        return Ok(());
    };
    Err(Failure::new(Kind::Final, problem))
}
