//! The keys of the 13 JWT signing methods, read from files.
//!
//! A private key is PEM with PKCS #8, PKCS #1 or SEC 1. A public key is PEM with a subject public
//! key info, PKCS #1 or a certificate. The file of an `HS` method is the secret, byte for byte.

use std::{
    fmt,
    fs::File,
    io::{self, Read},
    path::Path,
};

use aws_lc_rs::{
    error::Unspecified,
    hmac,
    rand::SystemRandom,
    signature::{
        self as lc, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, ParsedPublicKey,
        RsaEncoding, RsaKeyPair, VerificationAlgorithm,
    },
};
use quoin_base::config::JwtOptions;
use x509_parser::pem::Pem;

/// Bytes of a key file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The options of `--auth-token=jwt` do not give a usable key.
#[derive(Debug, thiserror::Error)]
#[error("auth: invalid auth options: --auth-token: {0}")]
pub struct KeyError(String);

/// The key of one signing method.
pub(super) enum Key {
    /// One secret signs and verifies.
    Shared(Box<hmac::Key>),
    /// Without a signer, tokens can only be verified.
    Public(ParsedPublicKey, Option<Signer>),
}

/// A private key.
pub(super) enum Signer {
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// An asymmetric signing algorithm.
#[derive(Clone, Copy)]
enum Family {
    Rsa(&'static dyn RsaEncoding),
    /// With the name of its curve.
    Ecdsa(&'static EcdsaSigningAlgorithm, &'static str),
    Ed25519,
}

impl fmt::Debug for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Key")
    }
}

impl Key {
    /// Reads the files that `options` name.
    pub(super) fn load(options: &JwtOptions) -> Result<Self, KeyError> {
        let method = options.sign_method.as_str();
        if let Some(algorithm) = shared_method(method) {
            let missing = || KeyError(format!("{method} needs priv-key, a file with the secret"));
            let secret = read(options.private_key.as_deref().ok_or_else(missing)?)?;
            return Ok(Self::Shared(Box::new(hmac::Key::new(algorithm, &secret))));
        }
        let (family, algorithm) = public_method(method).ok_or_else(|| {
            KeyError(format!(
                "sign-method={method:?} is not EdDSA, or HS, RS, PS or ES with 256, 384 or 512"
            ))
        })?;
        let signer = options
            .private_key
            .as_deref()
            .map(|path| from_pem(path, "private", family, |pem| family.signer(&pem.contents)));
        let signer = signer.transpose()?;
        let public = match (&options.public_key, &signer) {
            (Some(path), _) => from_pem(path, "public", family, |pem| {
                let certificate = pem.parse_x509().ok();
                let of_certificate = certificate.as_ref().map(|it| it.public_key().raw);
                ParsedPublicKey::new(algorithm, of_certificate.unwrap_or(&pem.contents)).ok()
            })?,
            (None, Some(signer)) => ParsedPublicKey::new(algorithm, signer.public_key())
                .map_err(|error| KeyError(format!("priv-key has no usable public key: {error}")))?,
            (None, None) => return Err(KeyError(format!("{method} needs priv-key or pub-key"))),
        };
        let key = Self::Public(public, signer);
        if key.can_sign()
            && !key
                .sign(b"test")
                .is_ok_and(|made| key.verify(b"test", &made))
        {
            return Err(KeyError("pub-key does not belong to priv-key".to_owned()));
        }
        Ok(key)
    }

    /// A key for `HS256`.
    pub(super) fn of_secret(secret: &[u8]) -> Self {
        Self::Shared(Box::new(hmac::Key::new(hmac::HMAC_SHA256, secret)))
    }

    /// Whether there is a secret or a private key.
    pub(super) fn can_sign(&self) -> bool {
        !matches!(self, Self::Public(_, None))
    }

    /// Signs `message`, in the encoding of RFC 7518.
    pub(super) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Unspecified> {
        let random = SystemRandom::new();
        Ok(match self {
            Self::Shared(key) => hmac::sign(key, message).as_ref().to_vec(),
            Self::Public(_, None) => return Err(Unspecified),
            Self::Public(_, Some(Signer::Rsa(key, padding))) => {
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(*padding, &random, message, &mut signature)?;
                signature
            }
            Self::Public(_, Some(Signer::Ecdsa(key))) => {
                key.sign(&random, message)?.as_ref().to_vec()
            }
            Self::Public(_, Some(Signer::Ed25519(key))) => key.try_sign(message)?.as_ref().to_vec(),
        })
    }

    /// Whether `signature` is this key's over `message`.
    pub(super) fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        match self {
            Self::Shared(key) => hmac::verify(key, message, signature).is_ok(),
            Self::Public(key, _) => key.verify_sig(message, signature).is_ok(),
        }
    }
}

impl Signer {
    fn public_key(&self) -> &[u8] {
        match self {
            Self::Rsa(key, _) => key.public_key().as_ref(),
            Self::Ecdsa(key) => key.public_key().as_ref(),
            Self::Ed25519(key) => key.public_key().as_ref(),
        }
    }
}

impl Family {
    fn signer(self, der: &[u8]) -> Option<Signer> {
        let signer = match self {
            Self::Rsa(padding) => RsaKeyPair::from_pkcs8(der)
                .or_else(|_| RsaKeyPair::from_der(der))
                .map(|key| Signer::Rsa(key, padding)),
            Self::Ecdsa(algorithm, _) => {
                EcdsaKeyPair::from_private_key_der(algorithm, der).map(Signer::Ecdsa)
            }
            Self::Ed25519 => Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).map(Signer::Ed25519),
        };
        signer.ok()
    }

    fn name(self) -> &'static str {
        match self {
            Self::Rsa(_) => "RSA (2048 to 8192 bits)",
            Self::Ecdsa(_, curve) => curve,
            Self::Ed25519 => "Ed25519",
        }
    }
}

fn shared_method(name: &str) -> Option<hmac::Algorithm> {
    match name {
        "HS256" => Some(hmac::HMAC_SHA256),
        "HS384" => Some(hmac::HMAC_SHA384),
        "HS512" => Some(hmac::HMAC_SHA512),
        _ => None,
    }
}

fn public_method(name: &str) -> Option<(Family, &'static dyn VerificationAlgorithm)> {
    use Family::{Ecdsa, Ed25519, Rsa};
    Some(match name {
        "RS256" => (Rsa(&lc::RSA_PKCS1_SHA256), &lc::RSA_PKCS1_2048_8192_SHA256),
        "RS384" => (Rsa(&lc::RSA_PKCS1_SHA384), &lc::RSA_PKCS1_2048_8192_SHA384),
        "RS512" => (Rsa(&lc::RSA_PKCS1_SHA512), &lc::RSA_PKCS1_2048_8192_SHA512),
        "PS256" => (Rsa(&lc::RSA_PSS_SHA256), &lc::RSA_PSS_2048_8192_SHA256),
        "PS384" => (Rsa(&lc::RSA_PSS_SHA384), &lc::RSA_PSS_2048_8192_SHA384),
        "PS512" => (Rsa(&lc::RSA_PSS_SHA512), &lc::RSA_PSS_2048_8192_SHA512),
        "ES256" => (
            Ecdsa(&lc::ECDSA_P256_SHA256_FIXED_SIGNING, "P-256"),
            &lc::ECDSA_P256_SHA256_FIXED,
        ),
        "ES384" => (
            Ecdsa(&lc::ECDSA_P384_SHA384_FIXED_SIGNING, "P-384"),
            &lc::ECDSA_P384_SHA384_FIXED,
        ),
        "ES512" => (
            Ecdsa(&lc::ECDSA_P521_SHA512_FIXED_SIGNING, "P-521"),
            &lc::ECDSA_P521_SHA512_FIXED,
        ),
        "EdDSA" => (Ed25519, &lc::ED25519),
        _ => return None,
    })
}

/// Returns the first PEM block of the file that `parse` accepts.
fn from_pem<T>(
    path: &Path,
    kind: &str,
    family: Family,
    parse: impl Fn(Pem) -> Option<T>,
) -> Result<T, KeyError> {
    let text = read(path)?;
    let mut blocks = Pem::iter_from_buffer(&text).map_while(Result::ok);
    blocks.find_map(parse).ok_or_else(|| {
        let (path, family) = (path.display(), family.name());
        KeyError(format!(
            "{path} holds no unencrypted {family} {kind} key in PEM form, which sign-method needs"
        ))
    })
}

fn read(path: &Path) -> Result<Vec<u8>, KeyError> {
    let mut bytes = Vec::new();
    let file = File::open(path);
    let count = file.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    let error = match count {
        Ok(0) => io::Error::other("the file is empty"),
        Ok(count) if count as u64 > FILE_BYTES_MAX => io::Error::other("the file exceeds 1 MiB"),
        Ok(_) => return Ok(bytes),
        Err(error) => error,
    };
    Err(KeyError(format!("cannot read {}: {error}", path.display())))
}
