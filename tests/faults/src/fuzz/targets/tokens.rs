//! The readers of tokens: no text but an issued token identifies a user.

use quoin_server::fuzzing;
use serde_json::Value;

use crate::fuzz::{Shape, Target, Verdict};

pub(super) const TARGETS: &[Target] = &[
    Target {
        name: "token",
        about: "any text as a simple token and as a JWT: only the two issued tokens are accepted, \
                and a simple token's index is the number that it ends with",
        run: token,
        seeds: || issued().map(String::into_bytes).into(),
        shape: Shape::Text,
        words: &[
            ".",
            "=",
            "+",
            "0",
            "Bearer ",
            "\u{e9}",
            "eyJhbGciOiJub25lIn0",
        ],
        bytes_max: 1 << 10,
    },
    Target {
        name: "token-claims",
        about: "a JWT's header and claims on two lines, correctly signed: it is accepted only \
                with the configured method and within its time, and names the claimed user",
        run: claims,
        seeds: claims_seeds,
        shape: Shape::Text,
        words: &[
            "\"none\"",
            "\"HS384\"",
            "\"exp\":1000000000,",
            "\"nbf\":1000000001,",
            "\"username\":\"root\",",
            "null",
            "1e308",
            "-1",
        ],
        bytes_max: 1 << 10,
    },
];

const SECRET: &str = "abcdefghIJKLMNOP";
const INDEX: u64 = 134;
const HEADER: &str = r#"{"alg":"HS256","typ":"JWT"}"#;
const CLAIMS: &str = r#"{"exp":1000000300,"revision":7,"username":"alice"}"#;
/// The time at which `fuzzing::token_user` reads a JWT, in seconds since 1970.
const NOW: f64 = 1e9;

/// The simple token and the JWT that are valid.
fn issued() -> [String; 2] {
    let jwt = fuzzing::signed_token(HEADER.as_bytes(), CLAIMS.as_bytes());
    [format!("{SECRET}.{INDEX}"), jwt]
}

fn token(input: &[u8]) -> Verdict {
    let text = String::from_utf8_lossy(input);
    let [simple, jwt] = issued();
    let (index, is_accepted) = fuzzing::simple_token(SECRET, INDEX, &text);
    if is_accepted != (text == simple) {
        return Err(format!("accepted as a simple token: {is_accepted}"));
    }
    if index.is_some_and(|index| !text.ends_with(&format!(".{index}"))) {
        return Err("the index is not the token's".to_owned());
    }
    match (fuzzing::token_user(&text).as_deref(), text == jwt) {
        (Some("alice"), true) | (None, false) => Ok(()),
        (user, _) => Err(format!("as a JWT it identifies {user:?}")),
    }
}

fn claims(input: &[u8]) -> Verdict {
    let mut lines = input.splitn(2, |byte| *byte == b'\n');
    let (header, claims) = (
        lines.next().unwrap_or_default(),
        lines.next().unwrap_or_default(),
    );
    let Some(user) = fuzzing::token_user(&fuzzing::signed_token(header, claims)) else {
        let is_issued = (header, claims) == (HEADER.as_bytes(), CLAIMS.as_bytes());
        return (!is_issued)
            .then_some(())
            .ok_or("a valid token is refused".to_owned());
    };
    let (Ok(header), Ok(claims)) = (
        serde_json::from_slice::<Value>(header),
        serde_json::from_slice::<Value>(claims),
    ) else {
        return Err("accepted, but not JSON".to_owned());
    };
    let time = |name: &str, absent| claims[name].as_f64().unwrap_or(absent);
    let rules = [
        (header["alg"] == "HS256", "with another method"),
        (claims["username"] == user.as_str(), "for another user"),
        (claims["revision"].is_number(), "without a revision"),
        (time("exp", f64::MAX) > NOW, "after its expiry"),
        (time("nbf", 0.0) <= NOW, "before its time"),
    ];
    let broken = rules.iter().find(|(holds, _)| !holds);
    broken.map_or(Ok(()), |(_, how)| Err(format!("accepted {how}")))
}

fn claims_seeds() -> Vec<Vec<u8>> {
    let seeds = [
        (HEADER, CLAIMS),
        (r#"{"alg":"none"}"#, CLAIMS),
        (
            HEADER,
            r#"{"username":"\u00e9","revision":1.5,"nbf":999999999,"aud":["x"]}"#,
        ),
        (
            HEADER,
            r#"{"username":"late","revision":7,"exp":1000000000}"#,
        ),
        (r#"["HS256"]"#, r#"["array",7,null,null]"#),
    ];
    seeds
        .map(|(header, claims)| format!("{header}\n{claims}").into_bytes())
        .into()
}
