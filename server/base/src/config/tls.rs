//! The TLS flags, resolved for the client side and the peer side. No file is read here.
//!
//! The texts of refusals and warnings are etcd's where it has one.

use std::path::Path;

use quoin_tls::{Identity, Settings, Source, SuiteSupport, Version, cipher_suite_support};

use super::flags::Values;
use super::load::Notice;
use super::resolve::Refusal;
use super::url::Url;

/// The TLS settings of a member.
#[derive(Clone, Debug, Default)]
pub struct TlsConfig {
    /// For the client, HTTP-only and metrics listeners.
    pub client: TlsEndpoint,
    /// For the peer listeners, and for dialing peers.
    pub peer: TlsEndpoint,
    /// Years for which a generated certificate is valid.
    pub self_signed_years: u64,
}

/// The TLS settings of one side of a member.
#[derive(Clone, Debug, Default)]
pub struct TlsEndpoint {
    /// Files and rules. `settings.client_cert_auth` is `--client-cert-auth` or its peer twin.
    pub settings: Settings,
    /// The certificate is generated at start; `settings` has none.
    pub auto: bool,
}

impl TlsEndpoint {
    fn has_certificate(&self) -> bool {
        self.auto || self.settings.identity.is_some()
    }
}

/// The flags of one side whose names do not follow from the prefix.
struct Side {
    name: &'static str,
    prefix: &'static str,
    listeners: &'static [&'static str],
}

const CLIENT: Side = Side {
    name: "client",
    prefix: "",
    listeners: &["listen-client-urls", "listen-client-http-urls"],
};

const PEER: Side = Side {
    name: "peer",
    prefix: "peer-",
    listeners: &["listen-peer-urls"],
};

pub(super) fn resolve(values: &Values, notices: &mut Vec<Notice>) -> Result<TlsConfig, Refusal> {
    let common = protocol(values, notices)?;
    let mut peer = endpoint(values, &PEER, &common, notices)?;
    peer.settings.client_identity = identity(values, "peer-client-")?.filter(|_| !peer.auto);
    peer.settings.check_client_address = !values.bool("peer-skip-client-san-verification");
    // Each member signs its own certificate, so none can verify another.
    peer.settings.skip_verify = peer.auto;
    // DNS can name any host, and a public CA would vouch for it: expect the domain instead.
    let domain = values.text("discovery-srv");
    if !domain.is_empty() && peer.settings.trusted_ca.is_none() {
        peer.settings.server_name = Some(domain.to_owned());
    }
    if !peer.has_certificate() && peer.settings.trusted_ca.is_none() {
        // The list is meant for the client side; it must not stop a plain-text member.
        peer.settings.cipher_suites.clear();
    }
    let client = endpoint(values, &CLIENT, &common, notices)?;
    let first_tls = |flag: &&str| values.urls(flag).into_iter().find(Url::is_tls);
    if let Some(url) = PEER.listeners.iter().find_map(first_tls)
        && !peer.has_certificate()
    {
        return Err(Refusal::Fatal(format!(
            "cannot listen on TLS for {}: KeyFile and CertFile are not presented; set \
             --peer-cert-file and --peer-key-file, or --peer-auto-tls",
            url.address()
        )));
    }
    if !client.has_certificate() {
        if let Some(url) = CLIENT.listeners.iter().find_map(first_tls) {
            return Err(Refusal::Fatal(format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} \
                 with HTTPS scheme"
            )));
        }
        if first_tls(&"listen-metrics-urls").is_some() {
            let text = "client TLS key/cert (--cert-file, --key-file) must be provided for \
                        metrics secure url";
            return Err(Refusal::Fatal(text.to_owned()));
        }
    }
    Ok(TlsConfig {
        client,
        peer,
        self_signed_years: values.unsigned("self-signed-cert-validity"),
    })
}

/// Versions and cipher suites, which both sides share.
fn protocol(values: &Values, notices: &mut Vec<Notice>) -> Result<Settings, Refusal> {
    let (min, max) = (
        values.text("tls-min-version"),
        values.text("tls-max-version"),
    );
    let (min_version, max_version) = (version(min)?, version(max)?);
    if max_version.is_some() && min_version > max_version {
        return Err(format!("min version ({min}) is greater than max version ({max})").into());
    }
    let cipher_suites = values.list("cipher-suites");
    if min_version == Some(Version::Tls13) && !cipher_suites.is_empty() {
        let text = "cipher suites cannot be configured when only TLS1.3 is enabled";
        return Err(text.to_owned().into());
    }
    for name in &cipher_suites {
        match cipher_suite_support(name) {
            SuiteSupport::Supported => {}
            SuiteSupport::Obsolete => notices.push(Notice::warn(
                "cipher suite is not offered; quoin has only ECDHE with AES-GCM or CHACHA20",
                &[("cipher-suite", name)],
            )),
            SuiteSupport::Unknown => {
                return Err(Refusal::Fatal(format!(
                    "unexpected TLS cipher suite {name:?}"
                )));
            }
        }
    }
    Ok(Settings {
        cipher_suites,
        min_version,
        max_version,
        ..Settings::default()
    })
}

fn version(text: &str) -> Result<Option<Version>, String> {
    match text {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(Version::Tls12)),
        "TLS1.3" => Ok(Some(Version::Tls13)),
        _ => Err(format!(
            "unexpected TLS version {text:?} (must be one of: TLS1.2, TLS1.3)"
        )),
    }
}

fn endpoint(
    values: &Values,
    side: &Side,
    common: &Settings,
    notices: &mut Vec<Notice>,
) -> Result<TlsEndpoint, Refusal> {
    let Side { name, prefix, .. } = side;
    let mut settings = Settings {
        identity: identity(values, prefix)?,
        trusted_ca: file(values, &format!("{prefix}trusted-ca-file")),
        crl: file(values, &format!("{name}-crl-file")),
        client_cert_auth: values.bool(&format!("{prefix}client-cert-auth")),
        allowed_common_names: values.list(&format!("{name}-cert-allowed-cn")),
        allowed_hostnames: values.list(&format!("{name}-cert-allowed-hostname")),
        ..common.clone()
    };
    let (names, hosts) = (&settings.allowed_common_names, &settings.allowed_hostnames);
    if !names.is_empty() && !hosts.is_empty() {
        return Err(Refusal::Fatal(format!(
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns={names:?}, \
             hostnames={hosts:?})"
        )));
    }
    let restricts = !names.is_empty() || !hosts.is_empty() || settings.crl.is_some();
    let mut warn = |text: String| notices.push(Notice::warn(&text, &[]));
    let mut auto = values.bool(&format!("{prefix}auto-tls"));
    if auto && settings.identity.is_some() {
        warn(format!("ignoring {name} auto TLS since certs given"));
        auto = false;
    }
    if auto {
        if restricts || settings.verifies_clients() {
            warn(format!(
                "{name} certificates are not verified: --{prefix}auto-tls overrides the CA, CRL, \
                 allowed names and --{prefix}client-cert-auth"
            ));
        }
        settings = common.clone();
    } else if restricts && !settings.verifies_clients() {
        warn(format!(
            "the {name} CRL and allowed names do not restrict incoming connections without \
             --{prefix}trusted-ca-file"
        ));
    } else if settings.client_cert_auth && settings.trusted_ca.is_none() {
        warn(format!(
            "--{prefix}client-cert-auth without --{prefix}trusted-ca-file accepts certificates of \
             every CA that the system trusts"
        ));
    }
    let endpoint = TlsEndpoint { settings, auto };
    warn_of_plain_listeners(values, side, &endpoint, notices);
    Ok(endpoint)
}

fn warn_of_plain_listeners(
    values: &Values,
    side: &Side,
    endpoint: &TlsEndpoint,
    notices: &mut Vec<Notice>,
) {
    let urls = side.listeners.iter().flat_map(|flag| values.urls(flag));
    for url in urls.filter(|url| !url.is_tls()) {
        let key = format!("{}-url", side.name);
        let mut warn = |text: &str| notices.push(Notice::warn(text, &[(&key, url.as_str())]));
        if endpoint.has_certificate() {
            warn(
                "scheme is HTTP while key and cert files are present; ignoring key and cert files",
            );
        }
        if endpoint.settings.client_cert_auth {
            let flag = format!("--{}client-cert-auth", side.prefix);
            warn(&format!(
                "scheme is HTTP while {flag} is enabled; ignoring client cert auth for this URL"
            ));
        }
    }
}

fn identity(values: &Values, prefix: &str) -> Result<Option<Identity>, Refusal> {
    let (certificate, key) = (format!("{prefix}cert-file"), format!("{prefix}key-file"));
    match (file(values, &certificate), file(values, &key)) {
        (Some(certificate), Some(key)) => Ok(Some(Identity { certificate, key })),
        (None, None) => Ok(None),
        _ => Err(Refusal::Fatal(format!(
            "KeyFile and CertFile must both be present[key: {}, cert: {}]: set both --{key} and \
             --{certificate}",
            values.text(&key),
            values.text(&certificate)
        ))),
    }
}

fn file(values: &Values, flag: &str) -> Option<Source> {
    let path = values.text(flag);
    (!path.is_empty()).then(|| Path::new(path).into())
}
