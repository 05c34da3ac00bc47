//! JSON web tokens with etcd's claims: `username`, `revision` and `exp`.
//!
//! A restored or promoted cluster counts auth revisions a second time, so a number alone does not
//! name a state. So the claim `quoin_credential` ties a token to the password that obtained it.
//!
//! The signature is verified with the configured method before any JSON is parsed; the header
//! never selects an algorithm or a key. Verified tokens are cached by their SHA-256, so that a
//! call does not pay for a public-key operation. So are rejected ones, because a stream presents
//! its token again with every message.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use parking_lot::RwLock;
use quoin_base::config::JwtOptions;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{
    Error, Identity, State,
    jwt_key::{Key, KeyError},
    simple_token::{Digest, digest},
};

/// Bytes of a token.
const TOKEN_BYTES_MAX: usize = 16 * 1024;
/// Tokens in each cache. A full cache is emptied.
const CACHED_COUNT_MAX: usize = 32 * 1024;

/// Signs and verifies tokens.
pub struct Jwt {
    method: String,
    key: Key,
    ttl: Duration,
    verified: RwLock<HashMap<Digest, Verified>>,
    /// Apart from `verified`, so that forged tokens cannot evict good ones.
    rejected: RwLock<HashSet<Digest>>,
}

/// The content of a token with a good signature. Times are seconds since 1970.
struct Verified {
    holder: Holder,
    not_before: f64,
    expires: f64,
}

/// To whom a token was issued.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// The user, and the auth revision of the login.
    pub identity: Identity,
    /// `None` in a token of etcd or of another signer.
    credential: Option<u64>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
}

#[derive(Deserialize)]
struct Claims {
    username: String,
    revision: f64,
    exp: Option<f64>,
    nbf: Option<f64>,
    quoin_credential: Option<u64>,
}

impl fmt::Debug for Jwt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Jwt({})", self.method)
    }
}

impl Jwt {
    /// Reads the keys that `options` name.
    pub(super) fn load(options: &JwtOptions) -> Result<Self, KeyError> {
        Ok(Self {
            method: options.sign_method.clone(),
            key: Key::load(options)?,
            ttl: options.ttl,
            verified: RwLock::default(),
            rejected: RwLock::default(),
        })
    }

    /// `HS256` with a secret from memory.
    pub fn of_secret(secret: &[u8], ttl: Duration) -> Self {
        Self {
            method: "HS256".to_owned(),
            key: Key::of_secret(secret),
            ttl,
            verified: RwLock::default(),
            rejected: RwLock::default(),
        }
    }

    /// Makes a token for a user who has `password_hash`. An RSA signature takes milliseconds.
    pub fn sign(
        &self,
        identity: &Identity,
        password_hash: &[u8],
        now: SystemTime,
    ) -> Result<String, Error> {
        let header = json!({ "alg": self.method, "typ": "JWT" });
        let claims = json!({
            "exp": since_1970(now).saturating_add(self.ttl).as_secs(),
            "quoin_credential": credential(password_hash),
            "revision": identity.revision,
            "username": *identity.user,
        });
        self.sign_parts(header.to_string().as_bytes(), claims.to_string().as_bytes())
    }

    /// Makes a token of any header and claims.
    pub fn sign_parts(&self, header: &[u8], claims: &[u8]) -> Result<String, Error> {
        if !self.key.can_sign() {
            return Err(Error::VerifyOnly);
        }
        let mut token = [header, claims]
            .map(|it| URL_SAFE_NO_PAD.encode(it))
            .join(".");
        let signature = self.key.sign(token.as_bytes());
        let signature = signature.map_err(|_| Error::Internal("sign a token"))?;
        token.push('.');
        URL_SAFE_NO_PAD.encode_string(signature, &mut token);
        Ok(token)
    }

    /// The holder of a token that is authentic, and valid at `now`.
    pub fn identify(&self, token: &str, now: SystemTime) -> Option<Holder> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let digest = digest(token);
        if let Some(verified) = self.verified.read().get(&digest) {
            return verified.holder_at(now);
        }
        if self.rejected.read().contains(&digest) {
            return None;
        }
        let Some(verified) = self.verify(token) else {
            let mut cache = self.rejected.write();
            if cache.len() >= CACHED_COUNT_MAX {
                cache.clear();
            }
            cache.insert(digest);
            return None;
        };
        let holder = verified.holder_at(now);
        let mut cache = self.verified.write();
        if cache.len() >= CACHED_COUNT_MAX {
            cache.clear();
        }
        cache.insert(digest, verified);
        holder
    }

    fn verify(&self, token: &str) -> Option<Verified> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        if !self.key.verify(signed.as_bytes(), &signature) {
            return None;
        }
        let (header, claims): (Header, Claims) = (decode(header)?, decode(claims)?);
        (header.alg == self.method).then(|| Verified {
            holder: Holder {
                identity: Identity {
                    user: claims.username.into(),
                    revision: claims.revision as u64,
                },
                credential: claims.quoin_credential,
            },
            not_before: claims.nbf.unwrap_or(f64::MIN),
            expires: claims.exp.unwrap_or(f64::MAX),
        })
    }
}

impl Verified {
    fn holder_at(&self, now: SystemTime) -> Option<Holder> {
        let now = since_1970(now).as_secs_f64();
        (self.not_before <= now && now < self.expires).then(|| self.holder.clone())
    }
}

impl Holder {
    /// Whether the login took place at `state` or before it, as far as the token shows.
    pub(super) fn is_known_to(&self, state: &State) -> bool {
        let Identity { user, revision } = &self.identity;
        match self.credential {
            Some(claimed) if *revision == state.revision => {
                (state.user(user.as_bytes())).is_ok_and(|it| credential(&it.password) == claimed)
            }
            _ => *revision <= state.revision,
        }
    }
}

/// Reveals nothing of the password, because the salt stays secret. It has 48 bits, which every
/// reader of JSON keeps exact.
fn credential(password_hash: &[u8]) -> u64 {
    let digest = Sha256::digest(password_hash);
    u64::from_be_bytes(digest.first_chunk().copied().unwrap_or_default()) >> 16
}

fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    let value: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()?;
    // A derived struct would also accept an array.
    value.is_object().then(|| T::deserialize(value).ok())?
}

fn since_1970(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}
