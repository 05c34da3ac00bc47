//! Builds `object_store`'s client from the settings.
//!
//! A builder that has no credentials asks the metadata service, so every kind of [`Credentials`]
//! but `Metadata` must give it complete ones.

use std::{io, path::PathBuf, sync::Arc};

use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use parking_lot::Mutex;
use quoin_base::config::BucketLocation;

use super::keys::{Issuer, Keys};
use super::settings::{Credentials, Settings, SettingsError, Sources, read_file};
use super::{checksum::ContentMd5, refusal::Service, transport::Transport};

pub(super) fn build(
    location: &BucketLocation,
    variables: &[(String, String)],
) -> io::Result<(AmazonS3, Arc<Keys>)> {
    let sources = Sources::new(location, variables);
    let settings = sources.resolve(&read_file).map_err(io::Error::other)?;
    let mut transport = Transport::new(trust(&settings).map_err(io::Error::other)?)?;
    let mut builder = addressed(settings.endpoint.clone())
        // The driver retries, and signs each attempt with the credentials of that moment.
        .with_retry(RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        })
        .with_bucket_name(&location.bucket)
        .with_region(&settings.region)
        .with_virtual_hosted_style_request(location.is_virtual_hosted);
    let issued = |service, options: Vec<_>| {
        let mut transport = transport.clone();
        transport.service = service;
        let mut builder = builder.clone().with_http_connector(transport);
        for (key, value) in options {
            builder = builder.with_config(key, value);
        }
        Keys::Issued(Box::new(Issuer {
            service,
            builder,
            provider: Mutex::default(),
        }))
    };
    let keys = Arc::new(match settings.credentials {
        Credentials::Variables(keys) => Keys::Fixed(Arc::new(keys)),
        Credentials::Profile(_) => Keys::Profile(Box::new(sources)),
        Credentials::WebIdentity(options) => issued(Service::Sts, options),
        Credentials::Metadata(options) => issued(Service::Metadata, options),
    });
    transport.checksum = settings.endpoint.is_some().then(|| ContentMd5 {
        keys: Arc::clone(&keys),
        region: settings.region,
    });
    for (key, value) in [
        ("aws_server_side_encryption", &location.sse),
        ("aws_sse_kms_key_id", &location.sse_kms_key_id),
    ] {
        if let Some(value) = value {
            builder = builder.with_config(key.parse()?, value);
        }
    }
    let builder = builder
        .with_http_connector(transport)
        .with_credentials(Arc::clone(&keys) as _);
    Ok((builder.build()?, keys))
}

/// Object Lock requires a checksum. AWS takes the signature's SHA-256; others get [`ContentMd5`].
pub(super) fn addressed(endpoint: Option<String>) -> AmazonS3Builder {
    match endpoint {
        Some(endpoint) => AmazonS3Builder::new().with_endpoint(endpoint),
        None => AmazonS3Builder::new().with_checksum_algorithm(Checksum::SHA256),
    }
}

fn trust(settings: &Settings) -> Result<quoin_tls::Credentials, SettingsError> {
    let tls = quoin_tls::Settings {
        trusted_ca: settings
            .ca_bundle
            .as_ref()
            .map(|it| PathBuf::from(it).into()),
        ..quoin_tls::Settings::default()
    };
    let trust = quoin_tls::Credentials::load(tls).map_err(SettingsError::Bundle)?;
    let needs_tls = matches!(settings.credentials, Credentials::WebIdentity(_))
        || settings
            .endpoint
            .as_ref()
            .is_none_or(|url| url.starts_with("https://"));
    if needs_tls && !trust.has_authorities() {
        return Err(SettingsError::NoAuthorities);
    }
    Ok(trust)
}
