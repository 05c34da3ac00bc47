//! Parses certificates with their key, and CA bundles.

use std::sync::Arc;

use rustls::{
    DistinguishedName,
    crypto::KeyProvider,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
    sign::CertifiedKey,
};

use crate::{LoadError, Source, certificate::parse, path::Fault, reload::Material};

/// A certificate chain and the key that belongs to it.
#[derive(Debug)]
pub(crate) struct Chain {
    pub(crate) key: Arc<CertifiedKey>,
    /// The earliest end of validity in the chain, in seconds since 1970.
    pub(crate) not_after: i64,
}

impl Material<2> for Chain {
    const NAME: &str = "certificate";
    const BYTES_MAX: u64 = 1 << 20;
    type Context = &'static dyn KeyProvider;

    fn parse(
        sources: &[Source; 2],
        [chain, key]: &[Vec<u8>; 2],
        provider: &Self::Context,
    ) -> Result<Self, LoadError> {
        let [chain_source, key_source] = sources;
        let in_chain = |fault| LoadError(format!("{chain_source}: {fault}"));
        let in_key = |fault| LoadError(format!("{key_source}: {fault}"));
        let chain = blocks::<CertificateDer<'_>>(chain, "certificate").map_err(in_chain)?;
        let parsed: Result<Vec<_>, _> = chain.iter().map(|der| parse(der)).collect();
        let parsed = parsed.map_err(|fault| in_chain(fault.to_string()))?;
        if key.windows(9).any(|word| word == b"ENCRYPTED") {
            let fault = "the private key is encrypted; decrypt it, for example with `openssl pkey`";
            return Err(in_key(fault.to_owned()));
        }
        let keys = blocks::<PrivateKeyDer<'_>>(key, "private key").map_err(in_key)?;
        let key = keys
            .into_iter()
            .next()
            .and_then(|key| provider.load_private_key(key).ok());
        let key = key.ok_or_else(|| {
            let fault = "unsupported private key; use RSA with 2048 to 8192 bits, ECDSA with \
                         P-256, P-384 or P-521, or Ed25519, as far as the TLS provider has them";
            in_key(fault.to_owned())
        })?;
        // Not `CertifiedKey::keys_match`: it cannot parse a version 1 certificate.
        let certified = parsed.first().map(|leaf| leaf.public_key().raw);
        if key.public_key().is_some_and(|it| Some(&*it) != certified) {
            return Err(LoadError(format!(
                "tls: private key does not match public key: {key_source} is not the key of the \
                 first certificate in {chain_source}"
            )));
        }
        let ends = parsed
            .iter()
            .map(|one| one.validity().not_after.timestamp());
        Ok(Self {
            not_after: ends.min().unwrap_or(0),
            key: Arc::new(CertifiedKey::new(chain, key)),
        })
    }
}

/// Trusted CAs.
#[derive(Debug, Default)]
pub(crate) struct Authorities {
    /// Each with its encoded subject.
    certificates: Vec<(Vec<u8>, CertificateDer<'static>)>,
    /// Sent to clients, which may choose their certificate by them.
    pub(crate) subjects: Vec<DistinguishedName>,
}

impl Authorities {
    /// The system's CAs, without those that cannot be parsed.
    pub(crate) fn of_system() -> Self {
        let mut authorities = Self::default();
        for der in rustls_native_certs::load_native_certs().certs {
            let _ = authorities.add(der);
        }
        authorities
    }

    pub(crate) fn add(&mut self, der: CertificateDer<'static>) -> Result<(), Fault> {
        let subject = parse(&der)?.subject().as_raw().to_vec();
        self.certificates.push((subject, der));
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.certificates.is_empty()
    }

    /// The certificates with this encoded subject.
    pub(crate) fn named(&self, name: &[u8]) -> impl Iterator<Item = &[u8]> {
        let named = self
            .certificates
            .iter()
            .filter(move |(subject, _)| subject == name);
        named.map(|(_, der)| der.as_ref())
    }

    /// The next end of validity after `now`; the last one if all CAs have expired.
    pub(crate) fn next_expiry(&self, now: i64) -> Option<i64> {
        let parsed = self
            .certificates
            .iter()
            .filter_map(|(_, der)| parse(der).ok());
        let ends = parsed.map(|one| one.validity().not_after.timestamp());
        let (future, past): (Vec<_>, Vec<_>) = ends.partition(|end| *end >= now);
        future.into_iter().min().or(past.into_iter().max())
    }
}

impl Material<1> for Authorities {
    const NAME: &str = "CA bundle";
    const BYTES_MAX: u64 = 4 << 20;
    type Context = ();

    fn parse([source]: &[Source; 1], [bytes]: &[Vec<u8>; 1], (): &()) -> Result<Self, LoadError> {
        let located = |fault| LoadError(format!("{source}: {fault}"));
        let mut authorities = Self::default();
        for der in blocks(bytes, "certificate").map_err(located)? {
            authorities
                .add(der)
                .map_err(|fault| located(fault.to_string()))?;
        }
        let subjects = authorities.certificates.iter().map(|(subject, _)| subject);
        if subjects.clone().map(Vec::len).sum::<usize>() <= SUBJECTS_BYTES_MAX {
            let names = subjects.map(|subject| DistinguishedName::from(subject.clone()));
            authorities.subjects = names.collect();
        }
        Ok(authorities)
    }
}

/// Above this, clients are told no CA names: the list must fit in a handshake message.
const SUBJECTS_BYTES_MAX: usize = 16 << 10;

/// The PEM blocks of one kind; at least one. Errors quote nothing, because the text may be a key.
pub(crate) fn blocks<T: PemObject>(text: &[u8], kind: &str) -> Result<Vec<T>, String> {
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    match T::pem_slice_iter(text).collect::<Result<Vec<_>, _>>() {
        Ok(blocks) if blocks.is_empty() => Err(format!("no {kind} in PEM form was found")),
        Ok(blocks) => Ok(blocks),
        Err(pem::Error::MissingSectionEnd { .. }) => {
            Err("a PEM block has no END line; the file is incomplete".to_owned())
        }
        Err(_) => Err("a PEM block is damaged or incomplete".to_owned()),
    }
}
