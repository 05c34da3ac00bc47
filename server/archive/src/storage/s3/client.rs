//! Builds `object_store`'s client from the settings.
//!
//! A builder that has no credentials asks the metadata service, so every kind of [`Credentials`]
//! but `Metadata` must give it complete ones.

use std::io::{self, Read};
use std::{fs::File, sync::Arc, time::Duration};

use object_store::aws::{AmazonS3, AmazonS3Builder, AwsCredential};
use object_store::{
    BackoffConfig, Certificate, ClientOptions, CredentialProvider, RetryConfig,
    StaticCredentialProvider,
};
use quoin_base::config::BucketLocation;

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
    let mut builder = AmazonS3Builder::new()
        .with_client_options(options(&settings)?)
        .with_http_connector(Connector)
        .with_retry(RETRIES)
        .with_bucket_name(&location.bucket)
        .with_region(settings.region)
        .with_virtual_hosted_style_request(location.is_virtual_hosted);
    if let Some(endpoint) = settings.endpoint {
        builder = builder.with_endpoint(endpoint);
    }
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

fn options(settings: &Settings) -> Result<ClientOptions, SettingsError> {
    let is_plain = settings
        .endpoint
        .as_ref()
        .is_some_and(|url| url.starts_with("http://"));
    let options = ClientOptions::new()
        .with_timeout_disabled()
        .with_allow_http(is_plain);
    let Some(path) = &settings.ca_bundle else {
        // Loading the system's roots fails on a host that has none.
        let needs_tls = !is_plain || matches!(settings.credentials, Credentials::WebIdentity(_));
        return Ok(options.with_no_system_certificates(!needs_tls));
    };
    let bundle = read_file(path).map_err(|error| SettingsError::File(path.clone(), error))?;
    let roots = Certificate::from_pem_bundle(bundle.as_bytes()).unwrap_or_default();
    if roots.is_empty() {
        return Err(SettingsError::Bundle(path.clone()));
    }
    let options = options.with_no_system_certificates(true);
    Ok(roots
        .into_iter()
        .fold(options, ClientOptions::with_root_certificate))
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
