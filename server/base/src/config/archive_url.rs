//! The URL of an archive, as the server and `quoinctl` take it.
//!
//! A valid URL holds no secret and may be logged. Errors never repeat the text, which might.

use std::{fmt, path::PathBuf, str::FromStr};

use percent_encoding::percent_decode_str;

const URL_BYTES_MAX: usize = 4096;

/// S3 limits a key to 1,024 bytes, of which an object's own name takes up to 200.
const PREFIX_BYTES_MAX: usize = 800;

/// A checked URL. It displays as it was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveUrl {
    text: String,
    location: ArchiveLocation,
}

/// The place that an [`ArchiveUrl`] names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveLocation {
    /// `file:///PATH`.
    Directory(PathBuf),
    /// `s3://BUCKET/PREFIX?OPTIONS`.
    Bucket(BucketLocation),
}

/// A prefix in an S3-compatible bucket. An option overrides AWS's variables and files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketLocation {
    /// The bucket's name.
    pub bucket: String,
    /// Without a slash at either end; may be empty.
    pub prefix: String,
    /// `endpoint=http(s)://HOST[:PORT]`.
    pub endpoint: Option<String>,
    /// `region=NAME`.
    pub region: Option<String>,
    /// `profile=NAME`, a section of AWS's files.
    pub profile: Option<String>,
    /// `addressing=virtual`: the bucket is part of the host name, not of the path.
    pub is_virtual_hosted: bool,
    /// `credentials=metadata`: the cloud's metadata service may be asked for credentials.
    pub asks_metadata: bool,
    /// `sse=AES256`, `aws:kms` or `aws:kms:dsse`: the server-side encryption that uploads ask for.
    pub sse: Option<String>,
    /// `sse-kms-key-id=ID`, a key's id, alias or ARN. Alone, it implies `sse=aws:kms`.
    pub sse_kms_key_id: Option<String>,
}

/// Why a text is no archive's URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveUrlError {
    /// Another scheme, or none.
    #[error("the URL must be file:///ABSOLUTE/PATH or s3://BUCKET/PREFIX")]
    Form,
    /// Too long, or not printable.
    #[error("the URL must be printable UTF-8 of at most {URL_BYTES_MAX} bytes")]
    Text,
    /// It may hold a password.
    #[error(
        "the URL must not hold credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and \
         write any other @ as %40"
    )]
    Credentials,
    /// The host part is no bucket's name.
    #[error("a bucket's name has letters, digits, '.', '-' and '_'; give a server as ?endpoint=")]
    Bucket,
    /// The path is no prefix of keys.
    #[error("the prefix must have at most {PREFIX_BYTES_MAX} bytes, and no empty, . or .. part")]
    Prefix,
    /// An unknown option or value.
    #[error(
        "the URL has an unknown option or value; s3:// takes endpoint=http(s)://HOST, \
         region=NAME, profile=NAME, addressing=virtual, credentials=metadata, and sse=AES256 or \
         sse=aws:kms with an optional sse-kms-key-id=ID"
    )]
    Option,
}

impl ArchiveUrl {
    /// The directory or bucket.
    #[doc(hidden)]
    pub fn location(&self) -> &ArchiveLocation {
        &self.location
    }
}

impl fmt::Display for ArchiveUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}

impl FromStr for ArchiveUrl {
    type Err = ArchiveUrlError;

    fn from_str(text: &str) -> Result<Self, ArchiveUrlError> {
        if text.len() > URL_BYTES_MAX {
            return Err(ArchiveUrlError::Text);
        }
        let location = match text.split_once("://") {
            Some(("file", path)) if path.contains('?') => return Err(ArchiveUrlError::Option),
            Some(("file", path)) if path.starts_with('/') => {
                ArchiveLocation::Directory(decode(path)?.into())
            }
            Some(("s3", rest)) => ArchiveLocation::Bucket(BucketLocation::parse(rest)?),
            _ => return Err(ArchiveUrlError::Form),
        };
        let text = text.to_owned();
        Ok(Self { text, location })
    }
}

impl BucketLocation {
    fn parse(text: &str) -> Result<Self, ArchiveUrlError> {
        if text.contains('@') {
            return Err(ArchiveUrlError::Credentials);
        }
        let (path, options) = text.split_once('?').unwrap_or((text, ""));
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        if !is_name(bucket) {
            return Err(ArchiveUrlError::Bucket);
        }
        let prefix = decode(prefix)?.trim_end_matches('/').to_owned();
        let mut parts = prefix.split_terminator('/');
        if prefix.len() > PREFIX_BYTES_MAX || parts.any(|part| matches!(part, "" | "." | "..")) {
            return Err(ArchiveUrlError::Prefix);
        }
        let mut location = Self {
            bucket: bucket.to_owned(),
            prefix,
            ..Self::default()
        };
        for option in options.split_terminator('&') {
            let (name, value) = option.split_once('=').ok_or(ArchiveUrlError::Option)?;
            location.set(name, decode(value)?)?;
        }
        if location.sse_kms_key_id.is_some()
            && location.sse.get_or_insert_with(|| "aws:kms".into()) == "AES256"
        {
            return Err(ArchiveUrlError::Option);
        }
        Ok(location)
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), ArchiveUrlError> {
        let is_http = value.starts_with("http://") || value.starts_with("https://");
        let is_word = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic());
        match (name, value.as_str()) {
            ("endpoint", _) if value.contains('@') => return Err(ArchiveUrlError::Credentials),
            ("endpoint", _) if is_http && !value.contains('?') => self.endpoint = Some(value),
            ("region", _) if is_name(&value) => self.region = Some(value),
            ("profile", _) if !value.is_empty() => self.profile = Some(value),
            ("addressing", "virtual" | "path") => self.is_virtual_hosted = value == "virtual",
            ("credentials", "metadata") => self.asks_metadata = true,
            ("sse", "AES256" | "aws:kms" | "aws:kms:dsse") => self.sse = Some(value),
            ("sse-kms-key-id", _) if is_word => self.sse_kms_key_id = Some(value),
            _ => return Err(ArchiveUrlError::Option),
        }
        Ok(())
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

fn decode(text: &str) -> Result<String, ArchiveUrlError> {
    let decoded = percent_decode_str(text).decode_utf8().ok();
    let printable = decoded.filter(|decoded| !decoded.contains(char::is_control));
    printable.map(Into::into).ok_or(ArchiveUrlError::Text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ArchiveLocation, ArchiveUrlError> {
        text.parse::<ArchiveUrl>().map(|url| url.location)
    }

    #[test]
    fn a_url_names_a_directory_or_a_bucket() {
        assert_eq!(
            parse("file:///a%20b/c@d"),
            Ok(ArchiveLocation::Directory("/a b/c@d".into()))
        );
        let bucket = BucketLocation {
            bucket: "b".into(),
            prefix: "p/q".into(),
            endpoint: Some("http://h:1".into()),
            region: Some("r".into()),
            ..BucketLocation::default()
        };
        let parsed = parse("s3://b/p/q/?endpoint=http%3A%2F%2Fh:1&region=r");
        assert_eq!(parsed, Ok(ArchiveLocation::Bucket(bucket)));
    }

    #[test]
    fn a_wrong_url_is_refused_with_its_fault() {
        for (text, error) in [
            ("", ArchiveUrlError::Form),
            ("file://relative/path", ArchiveUrlError::Form),
            ("file:///a%0Ab", ArchiveUrlError::Text),
            ("s3://id:sec/ret@b", ArchiveUrlError::Credentials),
            (
                "s3://b?endpoint=http://id:secret%40h",
                ArchiveUrlError::Credentials,
            ),
            ("s3://host:9000/b", ArchiveUrlError::Bucket),
            ("s3://b/p/../q", ArchiveUrlError::Prefix),
            ("s3://b?sse=yes", ArchiveUrlError::Option),
            ("s3://b?sse-kms-key-id=", ArchiveUrlError::Option),
            (
                "s3://b?sse-kms-key-id=k&sse=AES256",
                ArchiveUrlError::Option,
            ),
            ("s3://b?secret=s", ArchiveUrlError::Option),
        ] {
            assert_eq!(parse(text), Err(error), "{text}");
        }
    }
}
