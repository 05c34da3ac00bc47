//! The value of `--auth-token`: `simple`, `jwt,NAME=VALUE,...`, or empty for no tokens.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use super::{go_values::parse_duration, load::Notice};

/// Lifetime of a JWT without the option `ttl`. Source: etcd 3.7.
const JWT_TTL: Duration = Duration::from_secs(5 * 60);

/// The kind of token that a login returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthToken {
    /// Random text that members keep in memory.
    Simple,
    /// A signed JSON web token.
    Jwt(JwtOptions),
    /// No tokens: users are identified by certificate only.
    Disabled,
}

/// The options of `--auth-token=jwt`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtOptions {
    /// The algorithm's name in JWT headers, such as `RS256`.
    pub sign_method: String,
    /// File with the public key or a certificate.
    pub public_key: Option<PathBuf>,
    /// File with the private key, or with the shared secret of an `HS` method.
    pub private_key: Option<PathBuf>,
    /// Lifetime of a token.
    pub ttl: Duration,
}

/// Parses the flag's value. Key files are read when the member starts.
pub(super) fn parse(text: &str, notices: &mut Vec<Notice>) -> Result<AuthToken, String> {
    let invalid = |reason: String| format!("auth: invalid auth options: --auth-token: {reason}");
    let mut words = text.split(',');
    let kind = words.next().unwrap_or_default();
    match kind {
        "" => {
            let text = "auth-token is empty: as in etcd, no login with a password succeeds";
            notices.push(Notice::warn(text, &[]));
            return Ok(AuthToken::Disabled);
        }
        "simple" => return Ok(AuthToken::Simple),
        "jwt" => {}
        _ => return Err(invalid(format!("{kind:?} is neither simple nor jwt"))),
    }
    let mut options = BTreeMap::new();
    for word in words {
        let pair = word.split_once('=');
        let (name, value) = pair.ok_or_else(|| invalid(format!("{word:?} is not NAME=VALUE")))?;
        if options.insert(name, value).is_some() {
            return Err(invalid(format!("{name:?} is given twice")));
        }
    }
    let mut take = |name| options.remove(name).filter(|value| !value.is_empty());
    let ttl = match take("ttl").map(|text| (text, parse_duration(text))) {
        None | Some((_, Some((_, Duration::ZERO)))) => JWT_TTL,
        Some((_, Some((false, ttl)))) => ttl,
        Some((text, _)) => {
            let reason = format!("ttl={text:?} is not a positive duration such as 10m");
            return Err(invalid(reason));
        }
    };
    let jwt = JwtOptions {
        sign_method: take("sign-method").unwrap_or_default().to_owned(),
        public_key: take("pub-key").map(PathBuf::from),
        private_key: take("priv-key").map(PathBuf::from),
        ttl,
    };
    if !options.is_empty() {
        let names = options.into_keys().collect::<Vec<_>>().join(",");
        notices.push(Notice::warn("unknown JWT options", &[("keys", &names)]));
    }
    Ok(AuthToken::Jwt(jwt))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_and_mistakes_are_named() {
        let mut notices = Vec::new();
        let parsed = parse(
            "jwt,sign-method=RS256,pub-key=a,ttl=2m,other=1",
            &mut notices,
        );
        let expected = JwtOptions {
            sign_method: "RS256".to_owned(),
            public_key: Some("a".into()),
            private_key: None,
            ttl: Duration::from_secs(120),
        };
        assert_eq!((parsed, notices.len()), (Ok(AuthToken::Jwt(expected)), 1));
        for (text, reason) in [
            ("jtw", "neither simple nor jwt"),
            ("jwt,ttl", "is not NAME=VALUE"),
            ("jwt,ttl=1s,ttl=2s", "given twice"),
            ("jwt,ttl=5", "not a positive duration"),
        ] {
            let error = parse(text, &mut notices).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
