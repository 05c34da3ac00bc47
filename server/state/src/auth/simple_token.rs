//! Simple tokens: 16 random letters, a dot, and the log index of the login.
//!
//! Every member learns of a token through the log and keeps it in memory only. The log and the
//! table hold the SHA-256 of the letters, so neither a data directory nor the timing of a lookup
//! reveals a token. Each member expires a token that it has not seen in use for the time to live.

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::RwLock;
use rand::{TryRng, rngs::SysRng};
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use super::Error;

const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
const LETTERS_COUNT: usize = 16;
/// Tokens in the table, about 20 MB. A full table drops tokens of the users who have the most.
const TOKENS_COUNT_MAX: usize = 200_000;
/// Size below which the table is not searched for expired tokens.
const SWEEP_COUNT_MIN: usize = 1024;

/// SHA-256 of a token's secret part.
pub(super) type Digest = [u8; 32];

/// Hashes a secret.
pub(super) fn digest(secret: &str) -> Digest {
    Sha256::digest(secret).into()
}

/// The random part of a new token.
#[expect(missing_debug_implementations, reason = "secrets reach no log")]
pub struct TokenSecret(String);

impl TokenSecret {
    /// Draws 91 bits from the operating system.
    pub fn generate() -> Result<Self, Error> {
        let mut bytes = [0; 16];
        let filled = SysRng.try_fill_bytes(&mut bytes);
        filled.map_err(|_| Error::Internal("read random bytes"))?;
        // 128 bits make the bias of the remainders negligible.
        let mut number = u128::from_le_bytes(bytes);
        let letters = (0..LETTERS_COUNT).map(|_| {
            let letter = LETTERS[(number % 52) as usize];
            number /= 52;
            char::from(letter)
        });
        Ok(Self(letters.collect()))
    }

    /// The digest that goes into the log.
    pub fn digest(&self) -> Bytes {
        Bytes::copy_from_slice(&digest(&self.0))
    }

    /// The token of the login that was applied at `index`.
    pub fn into_token(self, index: u64) -> String {
        format!("{}.{index}", self.0)
    }
}

/// Splits a token into its secret and its log index.
pub(super) fn parse(token: &str) -> Option<(&str, u64)> {
    let (secret, rest) = token.split_at_checked(LETTERS_COUNT)?;
    let index = rest.strip_prefix('.')?;
    let is_canonical = index.len() <= 20 && !index.starts_with(['+', '0']);
    is_canonical.then_some((secret, index.parse().ok()?))
}

/// The simple tokens that this member accepts.
pub(super) struct SimpleTokens {
    table: RwLock<Table>,
    ttl_ms: u64,
    started: Instant,
}

#[derive(Default)]
struct Table {
    tokens: HashMap<Digest, Token>,
    /// Size at which the next insertion removes expired tokens.
    sweep_count: usize,
}

struct Token {
    user: Arc<str>,
    index: u64,
    /// Milliseconds from `started` to the last use.
    used_ms: AtomicU64,
}

impl fmt::Debug for SimpleTokens {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SimpleTokens")
    }
}

impl SimpleTokens {
    /// An empty table.
    pub(super) fn new(ttl: Duration) -> Self {
        Self {
            table: RwLock::default(),
            ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
            started: Instant::now(),
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn is_live(&self, token: &Token, now_ms: u64) -> bool {
        now_ms.saturating_sub(token.used_ms.load(Ordering::Relaxed)) <= self.ttl_ms
    }

    /// Accepts the token of the login at `index` from now on.
    pub(super) fn insert(&self, digest: Digest, user: &str, index: u64) {
        let now_ms = self.now_ms();
        let mut table = self.table.write();
        if table.tokens.len() >= table.sweep_count {
            table.tokens.retain(|_, token| self.is_live(token, now_ms));
            // Leaves room, so that a full table is not searched at every login.
            while table.tokens.len() > TOKENS_COUNT_MAX / 8 * 7 {
                table.evict();
            }
            table.sweep_count = (2 * table.tokens.len()).clamp(SWEEP_COUNT_MIN, TOKENS_COUNT_MAX);
        }
        let token = Token {
            user: user.into(),
            index,
            used_ms: AtomicU64::new(now_ms),
        };
        table.tokens.insert(digest, token);
    }

    /// Returns the user of a live token, and renews the token.
    pub(super) fn user_of(&self, text: &str) -> Option<Arc<str>> {
        let (secret, index) = parse(text)?;
        let (digest, now_ms) = (digest(secret), self.now_ms());
        let table = self.table.read();
        let token = table.tokens.get(&digest)?;
        (token.index == index && self.is_live(token, now_ms)).then(|| {
            token.used_ms.store(now_ms, Ordering::Relaxed);
            Arc::clone(&token.user)
        })
    }

    /// Drops the tokens of one user.
    pub(super) fn remove_user(&self, user: &[u8]) {
        let tokens = &mut self.table.write().tokens;
        tokens.retain(|_, token| token.user.as_bytes() != user);
    }

    /// Drops all tokens.
    pub(super) fn clear(&self) {
        *self.table.write() = Table::default();
    }
}

impl Table {
    /// Drops the less recently used half of the tokens of each user with at least the average
    /// number, so that one user's logins do not end the sessions of the others.
    fn evict(&mut self) {
        let mut by_user: HashMap<&str, Vec<(u64, u64, Digest)>> = HashMap::new();
        for (digest, token) in &self.tokens {
            let entry = (token.used_ms.load(Ordering::Relaxed), token.index, *digest);
            by_user.entry(&token.user).or_default().push(entry);
        }
        let average = self.tokens.len() / by_user.len().max(1);
        let mut dropped = Vec::new();
        for mut tokens in by_user.into_values().filter(|all| all.len() >= average) {
            let last = (tokens.len() - 1) / 2;
            tokens.select_nth_unstable(last);
            dropped.extend(tokens.into_iter().take(last + 1));
        }
        for (_, _, digest) in dropped {
            self.tokens.remove(&digest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_drops_the_old_tokens_of_the_user_who_filled_it() {
        let tokens = SimpleTokens::new(Duration::MAX);
        let key = |index: u64| std::array::from_fn(|at| index.to_le_bytes()[at % 8]);
        tokens.insert(key(0), "quiet", 0);
        let last = TOKENS_COUNT_MAX as u64 + 1;
        (1..=last).for_each(|index| tokens.insert(key(index), "busy", index));
        let table = &tokens.table.read().tokens;
        assert!(table.len() <= TOKENS_COUNT_MAX);
        let kept = [0, 1, last].map(|index| table.contains_key(&key(index)));
        assert_eq!(kept, [true, false, true]);
    }
}
