//! Adds Content-MD5 to uploads, because a bucket with Object Lock refuses one without a checksum.
//!
//! `object_store` offers only the newer `x-amz-checksum-*`, which some servers reject.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_STANDARD};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::{CredentialProvider, aws::AwsAuthorizer, client::HttpRequest};

use super::failure::{Failure, Kind};
use super::keys::Keys;

#[derive(Clone, Debug)]
pub(super) struct ContentMd5 {
    pub(super) keys: Arc<Keys>,
    pub(super) region: String,
}

impl ContentMd5 {
    /// Signs `request` again, since a server may refuse a header that is not signed.
    pub(super) async fn add(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        let (mut body, mut md5) = (request.body().clone(), Md5::new());
        while let Some(Ok(frame)) = body.frame().await {
            md5.update(frame.into_data().unwrap_or_default());
            // The other requests share this thread.
            tokio::task::yield_now().await;
        }
        let header = BASE64_STANDARD.encode(md5.finalize()).parse().ok();
        let Some((header, sha256)) = header.zip(signed_digest(request)) else {
            return Err(Failure::new(Kind::Final, "cannot sign an upload's checksum").into());
        };
        request.headers_mut().insert("content-md5", header);
        // The keys may have been rotated to ones without a token.
        request.headers_mut().remove("x-amz-security-token");
        let keys = self.keys.get_credential().await?;
        AwsAuthorizer::new(&keys, "s3", &self.region).try_authorize(request, Some(&sha256))
    }
}

/// The body's SHA-256, which the first signature has computed.
fn signed_digest(request: &HttpRequest) -> Option<Vec<u8>> {
    let pairs = request
        .headers()
        .get("x-amz-content-sha256")?
        .as_bytes()
        .chunks(2);
    pairs
        .map(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok())
        .collect()
}
