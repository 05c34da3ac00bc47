//! Finds the cause and the next step in a server's refusal. Of its text, only the error's code
//! and a region are repeated.

use std::{error::Error, time::Duration};

use chrono::{DateTime, Utc};
use http::HeaderMap;
use object_store::RetryError;

use super::failure::{Failure, Kind, find};

const WORD_BYTES_MAX: usize = 48;

/// S3 refuses a signature whose time is further from its own.
const SKEW_SECONDS_MAX: u64 = 900;

/// The services to which requests go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    S3,
    Sts,
    Metadata,
}

pub(super) struct Refusal<'a> {
    pub(super) service: Service,
    /// Whether the request would have begun an object.
    pub(super) is_upload: bool,
    pub(super) status: u16,
    pub(super) headers: &'a HeaderMap,
    pub(super) body: &'a str,
}

impl Service {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::S3 => "S3",
            Self::Sts => "STS",
            Self::Metadata => "the metadata service",
        }
    }
}

/// Recovers the transport's failure, or describes one that `object_store` found in an answer.
pub(super) fn describe(error: &object_store::Error) -> Failure {
    if let Some(failure) = find::<Failure>(error) {
        return failure.clone();
    }
    // The other errors have private types. They quote the server only after a colon.
    let text = error.source().unwrap_or(error).to_string();
    let deletion = text
        .rsplit_once("(code: ")
        .and_then(|(_, it)| it.strip_suffix(')'));
    let body = match (find(error).and_then(RetryError::body), deletion) {
        (Some(body), _) => body.to_owned(),
        // One key of a bulk deletion failed.
        (None, Some(code)) => format!("<Code>{code}</Code>{text}"),
        (None, None) => {
            let problem = text.split(':').next().unwrap_or_default();
            let text = format!("S3's answer is not valid ({problem}); check the endpoint");
            return Failure::new(Kind::Final, text);
        }
    };
    let refusal = Refusal {
        service: Service::S3,
        is_upload: false,
        status: 200,
        headers: &HeaderMap::new(),
        body: &body,
    };
    refusal.failure()
}

impl Refusal<'_> {
    pub(super) fn failure(&self) -> Failure {
        let code = self.element("Code").unwrap_or("an error");
        let kind = self.kind(code);
        let advice = match (kind, self.service) {
            (Kind::NoKey, _) => return Failure::new(kind, "no such object"),
            (Kind::Busy, _) => "it is throttling requests or is unavailable".into(),
            (Kind::Unreachable, _) => "a gateway cannot reach it; check the endpoint".into(),
            (_, Service::S3) => self
                .mismatch(code)
                .unwrap_or_else(|| self.advice(code).into()),
            (_, Service::Sts) => sts_advice(code).into(),
            (_, Service::Metadata) => "check that this machine or container has a role".into(),
        };
        let (service, status) = (self.service.name(), self.status);
        let seconds = self.header("retry-after").and_then(|it| it.parse().ok());
        Failure {
            kind,
            text: format!("{service} answered {code} (HTTP {status}); {advice}"),
            asked_pause: Duration::from_secs(seconds.unwrap_or(0)),
        }
    }

    fn kind(&self, code: &str) -> Kind {
        match (self.status, code) {
            (_, "NoSuchKey") if self.service == Service::S3 => Kind::NoKey,
            (_, "NoSuchUpload") => Kind::NoUpload,
            (416, _) => Kind::PastEnd,
            (408 | 429 | 503 | 509, _)
            | (_, "SlowDown" | "ServiceUnavailable" | "RequestTimeout" | "OperationAborted")
            | (_, "RequestLimitExceeded" | "IDPCommunicationError") => Kind::Busy,
            _ if code.contains("Throttl") => Kind::Busy,
            (501 | 505 | 507, _) => Kind::Final,
            (500, _) | (_, "InternalError") => Kind::Internal,
            // The body was damaged on its way.
            (_, "BadDigest" | "IncompleteBody" | "XAmzContentSHA256Mismatch") => Kind::Internal,
            (502.., _) => Kind::Unreachable,
            (_, "ExpiredToken" | "InvalidToken" | "InvalidTokenId" | "TokenRefreshRequired")
            | (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") => Kind::Credentials,
            _ => Kind::Final,
        }
    }

    /// A wrong clock or region, if the answer has the right one.
    fn mismatch(&self, code: &str) -> Option<String> {
        // Some servers report a skew as a refused signature.
        if matches!(
            code,
            "RequestTimeTooSkewed" | "AccessDenied" | "SignatureDoesNotMatch"
        ) {
            let theirs = DateTime::parse_from_rfc2822(self.header("date")?).ok()?;
            let skew = Utc::now().timestamp() - theirs.timestamp();
            let (seconds, side) = (
                skew.unsigned_abs(),
                if skew > 0 { "ahead of" } else { "behind" },
            );
            return (seconds > SKEW_SECONDS_MAX).then(|| {
                format!("this machine's clock is {seconds}s {side} the server's; set the wrong one")
            });
        }
        let region = self.header("x-amz-bucket-region").filter(|it| is_word(it));
        let region = region.or_else(|| self.element("Region"))?;
        self.is_misdirected(code).then(|| {
            format!("the bucket's region is {region}: give region={region}, and check the endpoint")
        })
    }

    fn is_misdirected(&self, code: &str) -> bool {
        let codes = [
            "AuthorizationHeaderMalformed",
            "IllegalLocationConstraintException",
            "InvalidRegion",
        ];
        (300..400).contains(&self.status) || codes.contains(&code)
    }

    fn advice(&self, code: &str) -> &'static str {
        let body = self.body.to_ascii_lowercase();
        let mentions = |words: &[&str]| words.iter().any(|word| body.contains(word));
        match (self.status, code) {
            (_, "NoSuchBucket") => "create the bucket, or check its name",
            (_, "NoSuchUpload") => "check the lifecycle rule for unfinished uploads",
            (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") => "check the key and its secret",
            (_, "ExpiredToken" | "InvalidToken" | "InvalidTokenId" | "TokenRefreshRequired") => {
                "renew the session token"
            }
            (_, "RequestTimeTooSkewed") => "check this machine's clock",
            (_, "InvalidObjectState") => {
                "the object is in cold storage, such as Glacier; bring it back with `aws s3api \
                 restore-object`, and exempt the archive from changes of the storage class"
            }
            (300..=399, _) => "redirects are not followed, so check the region and the endpoint",
            _ if self.is_misdirected(code) => "check the region",
            _ if self.status == 507 || code.contains("Quota") => "the bucket or its server is full",
            _ if code.starts_with("KMS") || mentions(&["kms:", "kms key", "kms is"]) => {
                "check that the KMS key exists and is enabled, and that the credentials have \
                 kms:GenerateDataKey and kms:Decrypt on it"
            }
            _ if mentions(&["object lock", "objectlock", "worm protected"]) => {
                "Object Lock forbids this; keep --archive-retention longer than the lock"
            }
            _ if mentions(&["side encryption", "side-encryption"]) => {
                "check the URL's option for server-side encryption: sse=AES256 or sse=aws:kms"
            }
            (403, _) if self.is_upload => {
                "check the credentials and their permissions; if the bucket's policy requires \
                 server-side encryption, give sse=AES256 or sse=aws:kms in the URL"
            }
            (401 | 403, _) | (_, "AccessDenied") => "check the credentials and their permissions",
            (400, _) if mentions(&["https server", "https port"]) => {
                "the server expects TLS, so begin the endpoint with https://"
            }
            (404 | 405, _) => "check the endpoint and the bucket's name",
            _ => "see the server's log",
        }
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    fn element(&self, name: &str) -> Option<&str> {
        let rest = self.body.split_once(&format!("<{name}>"))?.1;
        Some(rest.split_once('<')?.0).filter(|it| is_word(it))
    }
}

fn sts_advice(code: &str) -> &'static str {
    match code {
        "ExpiredToken" | "ExpiredTokenException" => "renew the file with the web identity token",
        "InvalidIdentityToken" | "IDPRejectedClaim" => {
            "check the issuer and the audience of the web identity token"
        }
        "AccessDenied" => "check that the role exists, and that it trusts this web identity",
        _ => "check the web identity's role, and AWS_ENDPOINT_URL_STS",
    }
}

fn is_word(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-".contains(&byte);
    (1..=WORD_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}
