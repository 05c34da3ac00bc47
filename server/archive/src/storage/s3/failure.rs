//! Turns `object_store`'s errors into short ones without secrets.
//!
//! Its texts quote whole responses, in which servers echo session tokens and signatures. Only the
//! status and the error's code are kept, and the original is not kept as a source.

use std::error::Error;
use std::io::{self, ErrorKind};

use object_store::{RetryError, client::HttpError};

use super::settings::SettingsError;

const CODE_BYTES_MAX: usize = 48;

/// The kind is `NotFound` only if the server says that the bucket lacks the key.
pub(super) fn describe(error: &object_store::Error) -> io::Error {
    if causes(error).any(|cause| cause.is::<SettingsError>()) {
        return innermost(error);
    }
    if causes(error).any(|cause| cause.is::<HttpError>()) {
        return io::Error::other(format!("the request to S3 failed: {}", innermost(error)));
    }
    if let Some(refusal) = causes(error).find_map(|cause| cause.downcast_ref::<RetryError>()) {
        // What is left without a status is a redirect that names no location.
        let status = refusal.status().map_or(301, |status| status.as_u16());
        return refused(
            status,
            code(refusal.body().unwrap_or_default(), "<Code>", '<'),
        );
    }
    // The other errors have private types. They quote the server only after a colon.
    let text = error.source().unwrap_or(error).to_string();
    match code(&text, "(code: ", ')') {
        None => io::Error::other(text.split(':').next().unwrap_or_default()),
        // One key of a bulk deletion failed.
        code => refused(200, code),
    }
}

/// The root cause's text, unfiltered. Callers must know that it includes no response body.
pub(super) fn innermost(error: &object_store::Error) -> io::Error {
    io::Error::other(causes(error).last().unwrap_or(error).to_string())
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&cause| cause.source())
}

fn code<'a>(text: &'a str, before: &str, after: char) -> Option<&'a str> {
    let code = text.split_once(before)?.1.split_once(after)?.0;
    let is_word = code.bytes().all(|byte| byte.is_ascii_alphanumeric());
    (is_word && code.len() <= CODE_BYTES_MAX).then_some(code)
}

fn refused(status: u16, code: Option<&str>) -> io::Error {
    let code = code.unwrap_or("an error");
    let advice = match (status, code) {
        (_, "NoSuchKey") => return io::Error::new(ErrorKind::NotFound, "no such object"),
        (_, "NoSuchBucket") => "; create the bucket, or check its name",
        (_, "NoSuchUpload") => "; check the lifecycle rule for unfinished uploads",
        (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") => "; check the key and its secret",
        (_, "ExpiredToken" | "InvalidToken") => "; renew the session token",
        (_, "RequestTimeTooSkewed") => "; check this machine's clock",
        (300..=399, _) => "; redirects are not followed, so check the region and the endpoint",
        (_, "AuthorizationHeaderMalformed") => "; check the region",
        (401 | 403, _) | (_, "AccessDenied") => "; check the credentials and their permissions",
        (404 | 405, _) => "; check the endpoint and the bucket's name",
        _ => "",
    };
    io::Error::other(format!("S3 answered {code} (HTTP {status}){advice}"))
}
