//! Flags of TLS, HTTP origins and authentication.

use super::Kind::{Bool, Origins, Text, Unsigned};
use super::{Flag, honoured, ineffective, quoin_only};

pub(super) const SECURITY: &[Flag] = &[
    honoured(
        "cert-file",
        Text,
        "",
        "Certificate of the client and metrics listeners, in PEM form.",
    ),
    honoured("key-file", Text, "", "Private key of --cert-file."),
    ineffective(
        "client-cert-file",
        Text,
        "",
        "etcd's gateway dials its own server with it; ours needs no connection.",
    ),
    ineffective(
        "client-key-file",
        Text,
        "",
        "Private key of --client-cert-file.",
    ),
    honoured(
        "client-cert-auth",
        Bool,
        "false",
        "Require client certificates, and take their common names as user names.",
    ),
    honoured(
        "client-crl-file",
        Text,
        "",
        "Revocation list for client certificates, in DER or PEM form.",
    ),
    honoured(
        "client-cert-allowed-cn",
        Text,
        "",
        "Common names accepted in client certificates.",
    ),
    honoured(
        "client-cert-allowed-hostname",
        Text,
        "",
        "Host names accepted in client certificates.",
    ),
    honoured(
        "trusted-ca-file",
        Text,
        "",
        "CAs of client certificates; clients must then present one.",
    ),
    honoured(
        "auto-tls",
        Bool,
        "false",
        "Generate a self-signed certificate for the client listeners.",
    ),
    honoured(
        "peer-cert-file",
        Text,
        "",
        "Certificate of the peer listeners, in PEM form.",
    ),
    honoured(
        "peer-key-file",
        Text,
        "",
        "Private key of --peer-cert-file.",
    ),
    honoured(
        "peer-client-cert-file",
        Text,
        "",
        "Certificate for dialing peers; --peer-cert-file without it.",
    ),
    honoured(
        "peer-client-key-file",
        Text,
        "",
        "Private key of --peer-client-cert-file.",
    ),
    honoured(
        "peer-client-cert-auth",
        Bool,
        "false",
        "Require certificates from peers.",
    ),
    honoured(
        "peer-trusted-ca-file",
        Text,
        "",
        "CAs of peer certificates; peers must then present one.",
    ),
    honoured(
        "peer-cert-allowed-cn",
        Text,
        "",
        "Common names accepted in peer certificates.",
    ),
    honoured(
        "peer-cert-allowed-hostname",
        Text,
        "",
        "Host names accepted in peer certificates.",
    ),
    honoured(
        "peer-auto-tls",
        Bool,
        "false",
        "Generate a self-signed peer certificate; peers are not verified.",
    ),
    honoured(
        "peer-crl-file",
        Text,
        "",
        "Revocation list for peer certificates, in DER or PEM form.",
    ),
    honoured(
        "peer-skip-client-san-verification",
        Bool,
        "false",
        "Do not check a peer's address against its certificate.",
    ),
    honoured(
        "self-signed-cert-validity",
        Unsigned,
        "1",
        "Years for which a generated certificate is valid.",
    ),
    honoured(
        "cipher-suites",
        Text,
        "",
        "Permitted TLS 1.2 cipher suites, by Go's names.",
    ),
    honoured(
        "tls-min-version",
        Text,
        "TLS1.2",
        "Oldest TLS version: TLS1.2 or TLS1.3.",
    ),
    honoured(
        "tls-max-version",
        Text,
        "",
        "Newest TLS version: TLS1.2 or TLS1.3.",
    ),
    honoured(
        "cors",
        Origins,
        "*",
        "Origins answered with CORS headers; empty or * for all.",
    ),
    honoured(
        "host-whitelist",
        Text,
        "*",
        "Hosts accepted from HTTP clients; empty or * for all.",
    ),
    quoin_only(
        "encryption-key-file",
        Text,
        "",
        "encrypt the log and the state; see `quoinctl encryption new-key`.",
    ),
];

pub(super) const AUTH: &[Flag] = &[
    honoured(
        "auth-token",
        Text,
        "simple",
        "simple, or jwt,sign-method=RS256,priv-key=FILE[,pub-key=FILE][,ttl=5m].",
    ),
    quoin_only(
        "root-password-file",
        Text,
        "",
        "Enable authentication before serving; a root without a password gets this file's.",
    ),
    quoin_only(
        "root-password-verbatim",
        Bool,
        "false",
        "Keep a line break at the end of that file, as a Secret in a variable does.",
    ),
    honoured(
        "bcrypt-cost",
        Unsigned,
        "10",
        "Cost of hashing a password, 4 to 31.",
    ),
    honoured(
        "auth-token-ttl",
        Unsigned,
        "300",
        "Seconds a simple token lives without use.",
    ),
];
