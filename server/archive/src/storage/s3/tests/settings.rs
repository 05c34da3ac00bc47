//! The resolution of settings, as a function of texts. No client is built.

use std::io;

use object_store::aws::{AmazonS3ConfigKey as Key, AwsCredential};
use quoin_base::config::{ArchiveLocation, ArchiveUrl, BucketLocation};

use crate::storage::s3::client::addressed;
use crate::storage::s3::settings::{Credentials, Settings, SettingsError, Sources};

const KEYS: &str = "AWS_ACCESS_KEY_ID=variable AWS_SECRET_ACCESS_KEY=hush";

const CONFIG: &str = "
[default]
region = file # a comment
endpoint_url = http://file
[ profile  other ]
services = own
sts =
  region = nested
ca_bundle = /ca
[services own]
s3 =
  endpoint_url = https://service/
[profile chained]
role_arn = role
";

const CREDENTIALS: &str = "\u{feff}[default]\r
aws_access_key_id=default\r
aws_secret_access_key = hush\r
; aws_session_token = old
[other]
  AWS_ACCESS_KEY_ID = other
  aws_secret_access_key = hush
  aws_session_token = a#b==
";

fn resolve(options: &str, variables: &str) -> Result<Settings, SettingsError> {
    let url: ArchiveUrl = format!("s3://b?{options}").parse().unwrap();
    let ArchiveLocation::Bucket(location) = url.location() else {
        unreachable!()
    };
    let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
    let variables: Vec<_> = pairs
        .map(|(name, value)| (name.into(), value.into()))
        .collect();
    Sources::new(location, &variables).resolve(&|path| match path {
        "/h/.aws/config" => Ok(CONFIG.into()),
        "/h/.aws/credentials" | "/keys" => Ok(CREDENTIALS.into()),
        _ => Err(io::ErrorKind::PermissionDenied.into()),
    })
}

fn keys(id: &str, token: Option<&str>) -> AwsCredential {
    AwsCredential {
        key_id: id.into(),
        secret_key: "hush".into(),
        token: token.map(Into::into),
    }
}

#[test]
fn the_url_overrides_variables_and_variables_override_files() {
    let variables = "AWS_REGION=v AWS_ENDPOINT_URL=http://all AWS_ENDPOINT_URL_S3=http://v";
    for (options, variables, region, endpoint) in [
        ("", "AWS_REGION=", "file", "http://file"),
        ("", variables, "v", "http://v"),
        ("region=u&endpoint=http://u:1", variables, "u", "http://u:1"),
        ("addressing=virtual", "", "file", "http://b.file"),
        ("", "AWS_PROFILE=other", "us-east-1", "https://service"),
    ] {
        let found = resolve(options, &format!("HOME=/h {variables}")).unwrap();
        assert_eq!(
            (&*found.region, &*found.endpoint.unwrap()),
            (region, endpoint)
        );
    }
    assert_eq!(
        resolve("profile=other", "HOME=/h")
            .unwrap()
            .ca_bundle
            .unwrap(),
        "/ca"
    );
}

#[test]
fn credentials_come_whole_from_the_first_source_that_has_them() {
    let found = |options, variables: &str| resolve(options, variables).unwrap().credentials;
    let both = format!("HOME=/h AWS_PROFILE=other {KEYS}");
    assert_eq!(
        found("", &both),
        Credentials::Variables(keys("variable", None))
    );
    assert_eq!(
        found("profile=other", &both),
        Credentials::Profile(keys("other", Some("a#b==")))
    );
    assert_eq!(
        found("", "AWS_SHARED_CREDENTIALS_FILE=/keys AWS_SESSION_TOKEN=t"),
        Credentials::Profile(keys("default", None))
    );
    assert_eq!(
        found("", "HOME=/h AWS_WEB_IDENTITY_TOKEN_FILE=/t AWS_ROLE_ARN=r"),
        Credentials::WebIdentity(vec![
            (Key::WebIdentityTokenFile, "/t".into()),
            (Key::RoleArn, "r".into())
        ])
    );
}

#[test]
fn settings_that_cannot_work_are_refused_with_advice() {
    for (variables, advice) in [
        ("HOME=/closed", "no credentials"),
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/", "no credentials"),
        ("AWS_ROLE_ARN=r", "no credentials"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE=/t", "set AWS_ROLE_ARN too"),
        ("HOME=/h AWS_SECRET_ACCESS_KEY=hush", "KEY_ID too"),
        ("HOME=/h AWS_PROFILE=typo", "no profile typo"),
        ("HOME=/h AWS_PROFILE=chained", "has role_arn"),
        ("AWS_CONFIG_FILE=/closed", "cannot read /closed"),
        ("AWS_REGION=a/b", "region"),
        ("AWS_ENDPOINT_URL=http://id:hush@h:1", "endpoint"),
        ("AWS_ENDPOINT_URL=http://h:99999", "endpoint"),
        ("AWS_ENDPOINT_URL=h:1", "endpoint"),
    ] {
        let text = resolve("", variables).unwrap_err().to_string();
        assert!(text.contains(advice) && !text.contains("hush"), "{text}");
    }
}

#[test]
fn the_instances_role_replaces_no_containers_and_can_be_disabled() {
    let found = |variables: &str| resolve("credentials=metadata", variables);
    let full = "AWS_CONTAINER_CREDENTIALS_FULL_URI=u";
    let disabled = "AWS_EC2_METADATA_DISABLED=True";
    assert!(matches!(found(full), Err(SettingsError::Incomplete(_))));
    assert!(matches!(
        found(disabled),
        Err(SettingsError::MetadataDisabled)
    ));
    for variables in [
        "AWS_EC2_METADATA_DISABLED=false",
        &format!("{disabled} {full} AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=/t"),
        &format!("{disabled} {full} AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/"),
    ] {
        found(variables).unwrap();
    }
}

#[test]
fn only_the_default_endpoint_gets_sha256_checksums() {
    let checksum = |endpoint| addressed(endpoint).get_config_value(&Key::Checksum);
    assert_eq!(checksum(None).unwrap(), "sha256");
    assert_eq!(checksum(Some("http://other".into())), None);
}

#[test]
fn a_credentials_file_without_keys_is_named_with_its_flaw() {
    let variables = [("AWS_SHARED_CREDENTIALS_FILE".into(), "/keys".into())];
    let sources = Sources::new(&BucketLocation::default(), &variables);
    for (content, flaw) in [
        (
            "# keys\naws_secret_access_key = hush",
            "line 2 comes before",
        ),
        (
            "[default\naws_secret_access_key = hush",
            "line 1 is neither",
        ),
        (
            "[default]\naws_secret_access_key: hush=",
            "line 2 is neither",
        ),
        ("export AWS_SECRET_ACCESS_KEY=hush", "line 1 is neither"),
        ("{\"SecretAccessKey\": \"hush\"}", "line 1 is neither"),
        ("[profile default]", "line 1 has the word profile"),
        (
            "[default]\naws_secret_access_key=hush",
            "has no aws_access_key_id",
        ),
        ("[other]\naws_secret_access_key=hush", "has no keys"),
        ("", "has no keys"),
    ] {
        let text = sources
            .resolve(&|_| Ok(content.into()))
            .unwrap_err()
            .to_string();
        assert!(
            text.contains("/keys") && text.contains(flaw) && !text.contains("hush"),
            "{text}"
        );
    }
}
