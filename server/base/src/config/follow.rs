//! Resolves `--follow` and its credentials.

use std::path::PathBuf;

use super::extended::{FollowConfig, FollowLogin};
use super::{flags::Values, url::Url};

/// The leader dials every endpoint at once.
const ENDPOINTS_MAX: usize = 32;

pub(super) fn resolve(values: &Values) -> Result<Option<FollowConfig>, String> {
    let text = values.text("follow");
    if text.is_empty() {
        return Ok(None);
    }
    if text.contains('@') {
        return Err("--follow takes no credentials; give them in --follow-user".into());
    }
    if text.split(',').count() > ENDPOINTS_MAX {
        return Err(format!("--follow takes at most {ENDPOINTS_MAX} endpoints"));
    }
    let path = |flag| {
        Some(values.text(flag))
            .filter(|it| !it.is_empty())
            .map(PathBuf::from)
    };
    let identity = match (path("follow-cert"), path("follow-key")) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        _ => return Err("both --follow-cert and --follow-key must be set".into()),
    };
    let trusted_ca = path("follow-cacert");
    let has_tls_files = identity.is_some() || trusted_ca.is_some();
    let endpoint = |text: &str| {
        let url = match (text.contains(":/"), has_tls_files) {
            (true, _) => Url::parse(text),
            (false, true) => Url::parse(&format!("https://{text}")),
            (false, false) => Url::parse(&format!("http://{text}")),
        };
        match url.map_err(|error| format!("--follow: {error}"))? {
            url if has_tls_files && !url.is_tls() => Err(format!(
                "--follow: {text} would not use the TLS files that are given; write https://"
            )),
            url => Ok(url),
        }
    };
    let endpoints = text.split(',').map(str::trim).map(endpoint);
    Ok(Some(FollowConfig {
        endpoints: endpoints.collect::<Result<_, _>>()?,
        identity,
        trusted_ca,
        login: login(values)?,
    }))
}

fn login(values: &Values) -> Result<Option<FollowLogin>, &'static str> {
    let (user, password) = match (values.text("follow-user"), values.text("follow-password")) {
        ("", "") => return Ok(None),
        ("", _) => return Err("--follow-password needs --follow-user"),
        (both, "") => both.split_once(':').ok_or(
            "--follow-user has no password: give it as user:password, or in --follow-password",
        )?,
        (user, _) if user.contains(':') => {
            return Err("--follow-user and --follow-password both have a password");
        }
        separate => separate,
    };
    Ok(Some(FollowLogin {
        user: user.to_owned(),
        password: password.to_owned(),
    }))
}
