//! JWTs: those that etcd signed with each method, our own with the same keys, and forgeries.

use std::{
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use quoin_base::config::JwtOptions;

use super::{Error, Jwt};

const TTL: Duration = Duration::from_secs(60);

fn file(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/testdata/jwt");
    folder.join(name)
}

/// A file named `-` is not given.
fn load(method: &str, private: &str, public: &str) -> Result<Jwt, String> {
    let given = |name| (name != "-").then(|| file(name));
    let options = JwtOptions {
        sign_method: method.to_owned(),
        private_key: given(private),
        public_key: given(public),
        ttl: TTL,
    };
    Jwt::load(&options).map_err(|error| error.to_string())
}

#[test]
fn every_method_verifies_etcds_token_and_its_own() {
    let now = UNIX_EPOCH + Duration::from_secs(1_700_000_000);
    let recorded = std::fs::read_to_string(file("tokens.txt")).unwrap();
    assert_eq!(recorded.lines().count(), 13);
    for line in recorded.lines() {
        let words: Vec<_> = line.split(' ').collect();
        let [method, private, public, etcds] = words.try_into().unwrap();
        let signer = load(method, private, "-").unwrap();
        let verifier = load(method, if public == "-" { private } else { "-" }, public).unwrap();
        let root = verifier.identify(etcds, now).expect(method).identity;
        assert_eq!((&*root.user, root.revision), ("root", 3));
        let own = signer.sign(&root, b"hash", now).unwrap();
        assert_eq!(verifier.identify(&own, now).unwrap().identity, root);
        assert_eq!(
            verifier.identify(&own, now + TTL),
            None,
            "expired in the cache"
        );
        if public != "-" {
            assert_eq!(verifier.sign(&root, b"hash", now), Err(Error::VerifyOnly));
        }
        let parts: Vec<_> = own.split('.').collect();
        let claims = URL_SAFE_NO_PAD.encode(r#"{"username":"root","revision":99}"#);
        let none = URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
        for forged in [[parts[0], &claims, parts[2]], [&none, parts[1], ""]] {
            assert_eq!(verifier.identify(&forged.join("."), now), None, "{method}");
        }
    }
}

#[test]
fn a_good_signature_does_not_excuse_bad_content() {
    let jwt = Jwt::of_secret(b"secret", TTL);
    let accepts = |alg: &str, claims: &str| {
        let header = format!(r#"{{"alg":"{alg}"}}"#);
        let token = jwt
            .sign_parts(header.as_bytes(), claims.as_bytes())
            .unwrap();
        jwt.identify(&token, UNIX_EPOCH + TTL).is_some()
    };
    let good = r#"{"username":"a","revision":1,"nbf":60,"exp":61}"#;
    assert!(accepts("HS256", good));
    assert!(!accepts("HS384", good));
    for (part, bad) in [
        ("60", "61"),
        ("61", "60"),
        ("61", "\"61\""),
        ("\"a\"", "1"),
        ("revision", "other"),
    ] {
        assert!(!accepts("HS256", &good.replace(part, bad)), "{bad}");
    }
}

#[test]
fn keys_that_do_not_fit_are_refused_with_the_reason() {
    for (method, private, public, reason) in [
        ("none", "secret", "-", "sign-method=\"none\" is not"),
        ("HS256", "-", "rsa.crt", "HS256 needs priv-key"),
        ("RS256", "-", "-", "RS256 needs priv-key or pub-key"),
        ("RS256", "absent", "-", "cannot read"),
        ("RS256", "p256.key", "-", "no unencrypted RSA"),
        ("ES384", "-", "p256.pub", "no unencrypted P-384 public key"),
        ("ES256", "p256.key", "other-p256.pub", "does not belong"),
    ] {
        let error = load(method, private, public).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}
