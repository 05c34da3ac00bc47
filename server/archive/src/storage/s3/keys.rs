//! The credentials for each request, and their renewal.

use std::{error::Error, fmt, sync::Arc};

use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AwsCredential, AwsCredentialProvider};
use parking_lot::Mutex;

use super::activity::Activity;
use super::failure::{Failure, Kind, find};
use super::refusal::Service;
use super::settings::{Credentials, SettingsError, Sources, read_file};

pub(super) enum Keys {
    Fixed(Arc<AwsCredential>),
    /// Read for each request, so that a rotation takes effect.
    Profile(Box<Sources>),
    Issued(Box<Issuer>),
}

/// STS or a metadata service.
pub(super) struct Issuer {
    pub(super) service: Service,
    /// `object_store` makes its providers only as a part of a client.
    pub(super) builder: AmazonS3Builder,
    /// It caches credentials until shortly before they expire by this machine's clock.
    pub(super) provider: Mutex<Option<AwsCredentialProvider>>,
}

impl Keys {
    /// Forgets credentials that S3 has refused. Returns whether the next ones may differ.
    pub(super) fn renew(&self) -> bool {
        if let Self::Issued(issuer) = self {
            *issuer.provider.lock() = None;
        }
        !matches!(self, Self::Fixed(_))
    }
}

impl Issuer {
    async fn issue(&self) -> object_store::Result<Arc<AwsCredential>> {
        let provider = match &mut *self.provider.lock() {
            Some(provider) => Arc::clone(provider),
            empty => {
                let client = self.builder.clone().build()?;
                Arc::clone(empty.insert(Arc::clone(client.credentials())))
            }
        };
        provider.get_credential().await
    }

    fn describe(&self, error: &object_store::Error) -> Failure {
        let text = error.source().unwrap_or(error).to_string();
        let (kind, text) = match find::<Failure>(error) {
            Some(failure) if failure.kind == Kind::Busy => (Kind::Busy, failure.text.clone()),
            Some(failure) => (Kind::Credentials, failure.text.clone()),
            // This names the token's file and the system's error. Others may quote credentials.
            None if text.starts_with("Failed to read") => (Kind::Credentials, text),
            None => {
                let name = self.service.name();
                (
                    Kind::Credentials,
                    format!("{name} gave no valid answer; check its endpoint"),
                )
            }
        };
        Failure::new(kind, format!("cannot get credentials: {text}"))
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Keys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let keys = match self {
            Self::Fixed(keys) => Arc::clone(keys),
            Self::Profile(sources) => {
                Activity::current().wait_for("the file system of the credentials file");
                let sources = sources.clone();
                let read = move || match sources.resolve(&read_file)?.credentials {
                    Credentials::Profile(keys) => Ok(Arc::new(keys)),
                    _ => Err(SettingsError::NoCredentials),
                };
                let keys = tokio::task::spawn_blocking(read).await?;
                keys.map_err(|error| Failure::new(Kind::Credentials, error.to_string()))?
            }
            Self::Issued(issuer) => {
                Activity::current().wait_for(issuer.service.name());
                issuer
                    .issue()
                    .await
                    .map_err(|error| issuer.describe(&error))?
            }
        };
        let is_malformed =
            |text: &String| text.contains(|it: char| it.is_control() || "\"'".contains(it));
        if keys.token.iter().chain([&keys.key_id]).any(is_malformed) {
            let text = "the credentials for S3 are malformed: remove quotes and line breaks from \
                        the values in the credentials file or the variables";
            return Err(Failure::new(Kind::Credentials, text).into());
        }
        Ok(keys)
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Keys").finish_non_exhaustive()
    }
}
