//! Resolves a bucket's settings from its URL, then AWS's variables, then AWS's files.
//!
//! Nothing here touches the network, and files are read through a function of the caller.
//! `object_store` reads no profile files, and AWS's own crate would bring its SDK along.

use std::io::{self, Read};
use std::{collections::BTreeMap, fmt, fs::File};

use object_store::aws::{AmazonS3ConfigKey as Key, AwsCredential};
use quoin_base::config::BucketLocation;

use super::profile::{Flaw, flaw, section};

const FILE_BYTES_MAX: u64 = 4 << 20;

/// Properties of a profile that name another identity than its keys or the machine's role.
const UNSUPPORTED: [&str; 4] = [
    "role_arn",
    "credential_process",
    "sso_session",
    "sso_start_url",
];

const METADATA_VARIABLES: [(Key, &str); 4] = [
    (
        Key::ContainerCredentialsRelativeUri,
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    ),
    (
        Key::ContainerCredentialsFullUri,
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    ),
    (
        Key::ContainerAuthorizationTokenFile,
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    ),
    (Key::MetadataEndpoint, "AWS_EC2_METADATA_SERVICE_ENDPOINT"),
];

type Properties = BTreeMap<String, String>;
type ReadFile<'a> = &'a dyn Fn(&str) -> io::Result<String>;

/// The inputs that stay the same while the process runs.
#[derive(Clone)]
pub(super) struct Sources {
    location: BucketLocation,
    variables: Properties,
}

#[derive(Debug, PartialEq)]
pub(super) struct Settings {
    pub(super) region: String,
    /// `None` for AWS. With virtual addressing, its host begins with the bucket.
    pub(super) endpoint: Option<String>,
    pub(super) ca_bundle: Option<String>,
    pub(super) credentials: Credentials,
}

#[derive(Debug, PartialEq)]
pub(super) enum Credentials {
    Variables(AwsCredential),
    /// Keys from a file, which may be rotated.
    Profile(AwsCredential),
    /// Options with which `object_store` exchanges a token at STS; they have a role and a file.
    WebIdentity(Vec<(Key, String)>),
    /// Options with which it asks the container's or the instance's metadata service.
    Metadata(Vec<(Key, String)>),
}

/// Why the settings cannot work. No text repeats a value that may be secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum SettingsError {
    #[error(
        "no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
         AWS_SHARED_CREDENTIALS_FILE; for the role of a cloud's machine or container, add the \
         option credentials=metadata to the URL"
    )]
    NoCredentials,
    #[error("this user may not read {0}, so there are {rest}", rest = Self::NoCredentials)]
    Forbidden(String),
    #[error("the credentials for S3 are incomplete: set {0} too")]
    Incomplete(&'static str),
    #[error("no credentials for S3: AWS_EC2_METADATA_DISABLED is true; unset it, or give keys")]
    MetadataDisabled,
    #[error(
        "AWS's files have no profile {0}; check AWS_SHARED_CREDENTIALS_FILE and AWS_CONFIG_FILE"
    )]
    NoProfile(String),
    #[error("the AWS profile has {0}, which is not supported; give keys or a web identity")]
    Unsupported(&'static str),
    #[error("the S3 endpoint must be http(s)://HOST[:PORT][/PATH], without credentials")]
    Endpoint,
    #[error("the S3 region must have only letters, digits, '.', '-' and '_'")]
    Region,
    #[error("cannot read {0}: {1}")]
    File(String, io::Error),
    #[error(
        "no credentials for S3: the credentials file {path} {flaw}; it needs the lines \
         [{profile}], aws_access_key_id = ID and aws_secret_access_key = SECRET"
    )]
    Malformed {
        path: String,
        profile: String,
        flaw: Flaw,
    },
    #[error("cannot use the CA bundle for S3: {0}")]
    Bundle(quoin_tls::LoadError),
    #[error("cannot set up TLS for S3; install CA certificates or set AWS_CA_BUNDLE")]
    NoAuthorities,
}

impl Sources {
    /// An empty variable counts as unset.
    pub(super) fn new(location: &BucketLocation, variables: &[(String, String)]) -> Self {
        let mut kept = Properties::new();
        for (name, value) in variables {
            if (name.starts_with("AWS_") || name == "HOME") && !value.trim().is_empty() {
                kept.insert(name.clone(), value.trim().to_owned());
            }
        }
        Self {
            location: location.clone(),
            variables: kept,
        }
    }

    pub(super) fn resolve(&self, read: ReadFile<'_>) -> Result<Settings, SettingsError> {
        let profile = self
            .profile(read)
            .map_err(|error| self.explain(error, read))?;
        let setting = |option: Option<&String>, variables: &[&str], properties: &[&str]| {
            let variable = variables.iter().find_map(|name| self.variables.get(*name));
            let property = properties.iter().find_map(|name| profile.get(*name));
            option.or(variable).or(property).cloned()
        };
        let region = setting(
            self.location.region.as_ref(),
            &["AWS_REGION", "AWS_DEFAULT_REGION"],
            &["region"],
        );
        let region = region.unwrap_or_else(|| "us-east-1".into());
        if !region
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
        {
            return Err(SettingsError::Region);
        }
        let endpoint = setting(
            self.location.endpoint.as_ref(),
            &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
            &["s3.endpoint_url", "endpoint_url"],
        );
        Ok(Settings {
            region,
            endpoint: endpoint
                .map(|text| self.endpoint(&text).ok_or(SettingsError::Endpoint))
                .transpose()?,
            ca_bundle: setting(None, &["AWS_CA_BUNDLE"], &["ca_bundle"]),
            credentials: self
                .credentials(&profile)
                .map_err(|error| self.explain(error, read))?,
        })
    }

    fn endpoint(&self, text: &str) -> Option<String> {
        let uri: http::Uri = text.parse().ok()?;
        let (scheme, authority, host) = (uri.scheme_str()?, uri.authority()?, uri.host()?);
        let is_valid = matches!(scheme, "http" | "https")
            && !text.contains(['@', '?', '#'])
            && !host.is_empty()
            && (authority == host || uri.port().is_some());
        let (bucket, path) = (&self.location.bucket, uri.path().trim_end_matches('/'));
        is_valid.then(|| match self.location.is_virtual_hosted {
            true => format!("{scheme}://{bucket}.{authority}{path}"),
            false => format!("{scheme}://{authority}{path}"),
        })
    }

    /// Blames the credentials file for missing keys, if there is one. A file that yields keys is
    /// never refused, whatever else it holds.
    fn explain(&self, error: SettingsError, read: ReadFile<'_>) -> SettingsError {
        use SettingsError::{Incomplete, NoCredentials, NoProfile};
        let Some((path, _)) = self.path("AWS_SHARED_CREDENTIALS_FILE", "credentials") else {
            return error;
        };
        let flaw = match (&error, read(&path).map(|text| flaw(&text))) {
            (NoCredentials, Err(cause)) if cause.kind() == io::ErrorKind::PermissionDenied => {
                return SettingsError::Forbidden(path);
            }
            (NoProfile(_), Ok(Some(flaw))) => flaw,
            (NoCredentials, Ok(flaw)) => flaw.unwrap_or(Flaw::Lacks("keys")),
            // The names of variables are in upper case.
            (Incomplete(name), Ok(flaw)) if name.starts_with("aws_") => {
                flaw.unwrap_or(Flaw::Lacks(name))
            }
            _ => return error,
        };
        let profile = self.profile_name().to_owned();
        SettingsError::Malformed {
            path,
            profile,
            flaw,
        }
    }

    fn profile_name(&self) -> &str {
        let chosen = self
            .location
            .profile
            .as_ref()
            .or(self.variables.get("AWS_PROFILE"));
        chosen.map_or("default", String::as_str)
    }

    /// The path of one of AWS's files, and whether it may be absent.
    fn path(&self, variable: &str, name: &str) -> Option<(String, bool)> {
        match self.variables.get(variable) {
            Some(path) => Some((path.clone(), false)),
            None => Some((format!("{}/.aws/{name}", self.variables.get("HOME")?), true)),
        }
    }

    /// The chosen profile, merged from both files.
    fn profile(&self, read: ReadFile<'_>) -> Result<Properties, SettingsError> {
        let name = self.profile_name();
        let config = self.file("AWS_CONFIG_FILE", "config", read)?;
        let credentials = self.file("AWS_SHARED_CREDENTIALS_FILE", "credentials", read)?;
        let general = section(&config, &[&format!("profile {name}"), name]);
        let secret = section(&credentials, &[name]);
        if name != "default" && general.is_none() && secret.is_none() {
            return Err(SettingsError::NoProfile(name.to_owned()));
        }
        let mut profile = general.unwrap_or_default();
        if let Some(services) = profile.get("services") {
            profile
                .extend(section(&config, &[&format!("services {services}")]).unwrap_or_default());
        }
        profile.extend(secret.unwrap_or_default());
        Ok(profile)
    }

    fn file(
        &self,
        variable: &str,
        name: &str,
        read: ReadFile<'_>,
    ) -> Result<String, SettingsError> {
        use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
        let Some((path, is_optional)) = self.path(variable, name) else {
            return Ok(String::new());
        };
        read(&path).or_else(|error| match error.kind() {
            // A service often has no home, or no access to it.
            NotADirectory | NotFound | PermissionDenied if is_optional => Ok(String::new()),
            _ => Err(SettingsError::File(path, error)),
        })
    }

    fn credentials(&self, profile: &Properties) -> Result<Credentials, SettingsError> {
        if self.location.profile.is_none() {
            let names = [
                "AWS_ACCESS_KEY_ID",
                "AWS_SECRET_ACCESS_KEY",
                "AWS_SESSION_TOKEN",
            ];
            if let Some(keys) = keys(&self.variables, names)? {
                return Ok(Credentials::Variables(keys));
            }
            let names = [
                "AWS_WEB_IDENTITY_TOKEN_FILE",
                "AWS_ROLE_ARN",
                "AWS_ROLE_SESSION_NAME",
            ];
            if self.variables.contains_key(names[0]) {
                return self.web_identity(&self.variables, names);
            }
        }
        let names = ["web_identity_token_file", "role_arn", "role_session_name"];
        if profile.contains_key(names[0]) {
            return self.web_identity(profile, names);
        }
        if let Some(name) = UNSUPPORTED.iter().find(|name| profile.contains_key(**name)) {
            return Err(SettingsError::Unsupported(name));
        }
        let names = [
            "aws_access_key_id",
            "aws_secret_access_key",
            "aws_session_token",
        ];
        match keys(profile, names)? {
            Some(keys) => Ok(Credentials::Profile(keys)),
            None if self.location.asks_metadata => self.metadata(),
            None => Err(SettingsError::NoCredentials),
        }
    }

    /// `object_store` takes the instance's role unless the container's variables are complete.
    fn metadata(&self) -> Result<Credentials, SettingsError> {
        let [relative_uri, full_uri, token_file, _] = METADATA_VARIABLES.map(|(_, name)| name);
        let has = |name: &str| self.variables.contains_key(name);
        let disabled = self.variables.get("AWS_EC2_METADATA_DISABLED");
        let is_disabled = disabled.is_some_and(|value| value.eq_ignore_ascii_case("true"));
        match (has(relative_uri), has(full_uri)) {
            (false, true) if !has(token_file) => Err(SettingsError::Incomplete(token_file)),
            (false, false) if is_disabled => Err(SettingsError::MetadataDisabled),
            _ => Ok(Credentials::Metadata(options(
                &self.variables,
                &METADATA_VARIABLES,
            ))),
        }
    }

    fn web_identity(
        &self,
        source: &Properties,
        [file, role, session]: [&'static str; 3],
    ) -> Result<Credentials, SettingsError> {
        // Without a role, `object_store` would fall back to the metadata service.
        source.get(role).ok_or(SettingsError::Incomplete(role))?;
        let names = [
            (Key::WebIdentityTokenFile, file),
            (Key::RoleArn, role),
            (Key::RoleSessionName, session),
        ];
        let mut found = options(source, &names);
        let endpoints = ["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"];
        let endpoint = endpoints.iter().find_map(|name| self.variables.get(*name));
        found.extend(endpoint.map(|endpoint| (Key::StsEndpoint, endpoint.clone())));
        Ok(Credentials::WebIdentity(found))
    }
}

/// Leaves out the variables, which hold secrets.
impl fmt::Debug for Sources {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.location.fmt(out)
    }
}

pub(super) fn read_file(path: &str) -> io::Result<String> {
    let mut content = Vec::new();
    File::open(path)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut content)?;
    if content.len() as u64 > FILE_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(String::from_utf8_lossy(&content).into_owned())
}

fn keys(
    source: &Properties,
    names: [&'static str; 3],
) -> Result<Option<AwsCredential>, SettingsError> {
    match names.map(|name| source.get(name).cloned()) {
        [Some(key_id), Some(secret_key), token] => Ok(Some(AwsCredential {
            key_id,
            secret_key,
            token,
        })),
        [None, Some(_), _] => Err(SettingsError::Incomplete(names[0])),
        [Some(_), None, _] => Err(SettingsError::Incomplete(names[1])),
        [None, None, _] => Ok(None),
    }
}

fn options(source: &Properties, names: &[(Key, &str)]) -> Vec<(Key, String)> {
    let option = |(key, name): &(Key, &str)| Some((*key, source.get(*name)?.clone()));
    names.iter().filter_map(option).collect()
}
