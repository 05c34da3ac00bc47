//! Builds `object_store`'s client from the settings.
//!
//! A builder that has no credentials asks the metadata service, so every kind of [`Credentials`]
//! but `Metadata` must give it complete ones.

use std::io::{self, Read};
use std::{fs::File, sync::Arc, time::Duration};

use object_store::aws::{AmazonS3, AmazonS3Builder, AwsCredential, Checksum};
use object_store::{BackoffConfig, CredentialProvider, RetryConfig, StaticCredentialProvider};
use quoin_base::config::BucketLocation;
use reqwest::Certificate;

use super::settings::{Credentials, Settings, SettingsError, Sources};
use super::{failure, transport::Connector};

/// A bundle of all public authorities has about 250 KiB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Bridges a dropped connection or a throttled request. The leader retries through an outage.
const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(1),
        base: 3.0,
    },
    max_retries: 4,
    // A download may resume however long it has run; the driver has the timeouts.
    retry_timeout: Duration::MAX,
};

/// Reads the profile's keys for each request, so that a rotation takes effect.
#[derive(Debug)]
struct ProfileKeys(Sources);

pub(super) fn build(
    location: &BucketLocation,
    variables: &[(String, String)],
) -> Result<AmazonS3, SettingsError> {
    let sources = Sources::new(location, variables);
    let settings = sources.resolve(&read_file)?;
    let is_plain = settings
        .endpoint
        .as_ref()
        .is_some_and(|url| url.starts_with("http://"));
    let roots = roots(&settings, is_plain)?;
    let mut builder = addressed(settings.endpoint)
        .with_allow_http(is_plain)
        .with_http_connector(Connector { roots })
        .with_retry(RETRIES)
        .with_bucket_name(&location.bucket)
        .with_region(settings.region)
        .with_virtual_hosted_style_request(location.is_virtual_hosted);
    builder = match settings.credentials {
        Credentials::Variables(keys) => {
            builder.with_credentials(Arc::new(StaticCredentialProvider::new(keys)))
        }
        Credentials::Profile(_) => builder.with_credentials(Arc::new(ProfileKeys(sources))),
        Credentials::WebIdentity(options) | Credentials::Metadata(options) => {
            options.into_iter().fold(builder, |builder, (key, value)| {
                builder.with_config(key, value)
            })
        }
    };
    builder
        .build()
        .map_err(|error| SettingsError::Tls(failure::innermost(&error)))
}

/// AWS requires a checksum on uploads to a bucket with Object Lock. Other servers may reject one.
pub(super) fn addressed(endpoint: Option<String>) -> AmazonS3Builder {
    match endpoint {
        Some(endpoint) => AmazonS3Builder::new().with_endpoint(endpoint),
        None => AmazonS3Builder::new().with_checksum_algorithm(Checksum::SHA256),
    }
}

fn roots(settings: &Settings, is_plain: bool) -> Result<Option<Vec<Certificate>>, SettingsError> {
    let Some(path) = &settings.ca_bundle else {
        // Loading the system's roots fails on a host that has none.
        let needs_tls = !is_plain || matches!(settings.credentials, Credentials::WebIdentity(_));
        return Ok((!needs_tls).then(Vec::new));
    };
    let bundle = read_file(path).map_err(|error| SettingsError::File(path.clone(), error))?;
    let roots = Certificate::from_pem_bundle(bundle.as_bytes()).unwrap_or_default();
    if roots.is_empty() {
        return Err(SettingsError::Bundle(path.clone()));
    }
    Ok(Some(roots))
}

fn read_file(path: &str) -> io::Result<String> {
    let mut content = Vec::new();
    File::open(path)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut content)?;
    if content.len() as u64 > FILE_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(String::from_utf8_lossy(&content).into_owned())
}

#[async_trait::async_trait]
impl CredentialProvider for ProfileKeys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let sources = self.0.clone();
        let read = move || match sources.resolve(&read_file)?.credentials {
            Credentials::Profile(keys) => Ok(Arc::new(keys)),
            _ => Err(SettingsError::NoCredentials),
        };
        let keys = tokio::task::spawn_blocking(read).await?;
        keys.map_err(|error| object_store::Error::Generic {
            store: "S3",
            source: Box::new(error),
        })
    }
}
