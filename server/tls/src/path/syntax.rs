//! The syntax of host names, mail addresses and URIs in certificates, as Go accepts it.

use std::net::Ipv6Addr;

/// Whether `name` is empty, or labels of visible ASCII between single dots.
pub(super) fn is_domain(name: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_graphic());
    name.is_empty() || name.split('.').all(is_label)
}

/// Whether a certificate's DNS name covers `host`. A leftmost `*` stands for one label; a text
/// that is no host name matches only itself.
pub fn covers_host(name: &str, host: &str) -> bool {
    let relative = host.strip_suffix('.').unwrap_or(host);
    let parents = name.strip_prefix("*.").zip(relative.split_once('.'));
    match parents {
        _ if !is_host(relative) => !relative.is_empty() && name.eq_ignore_ascii_case(host),
        Some((parent, (_, rest))) => parent.eq_ignore_ascii_case(rest),
        None => name.eq_ignore_ascii_case(relative) || name.eq_ignore_ascii_case(host),
    }
}

fn is_host(name: &str) -> bool {
    name.split('.')
        .all(|label| !label.is_empty() && !label.starts_with('-') && consists_of(label, "-_"))
}

/// A mail address's local part, without quoting, and its domain. Source: RFC 5321, 4.1.2.
pub(super) fn mailbox(address: &str) -> Option<(String, &str)> {
    let quoted = address.strip_prefix('"');
    let (mut rest, mut local) = (quoted.unwrap_or(address).chars(), String::new());
    let domain = loop {
        match (rest.next()?, quoted.is_some()) {
            ('"', true) => break rest.as_str().strip_prefix('@')?,
            ('@', false) => break rest.as_str(),
            ('\\', _) => local.push(rest.next()?),
            ('\t', true) => return None,
            (c, true) => local.push(c),
            (c, false) if c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~.".contains(c) => {
                local.push(c);
            }
            _ => return None,
        }
    };
    let is_valid = match quoted {
        Some(_) => !local.contains(['\0', '\n', '\r']),
        None => local.split('.').all(|atom| !atom.is_empty()),
    };
    (is_valid && is_domain(domain)).then_some((local, domain))
}

/// The host of a URI reference, without its port: empty if it has none, `None` if the reference
/// is malformed. Source: RFC 3986, 3; like Go, this allows any visible character in a path.
pub(super) fn uri_host(uri: &str) -> Option<&str> {
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.contains(|c: char| c.is_ascii_control()) || !has_valid_escapes(fragment) {
        return None;
    }
    let uri = uri.split_once('?').map_or(uri, |(before, _)| before);
    let rest = match uri
        .split_once(':')
        .filter(|(scheme, _)| !scheme.contains('/'))
    {
        Some((scheme, _)) if !is_scheme(scheme) => return None,
        Some((_, opaque)) if !opaque.starts_with('/') => return Some(""),
        Some((_, rest)) => rest,
        None => uri,
    };
    if !has_valid_escapes(rest) {
        return None;
    }
    match rest.strip_prefix("//") {
        Some(rest) => authority_host(rest.split('/').next()?),
        None => Some(""),
    }
}

fn authority_host(authority: &str) -> Option<&str> {
    let (user, address) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (host, port) = match address.rsplit_once(':') {
        Some(parts) if !address.ends_with(']') => parts,
        _ => (address, ""),
    };
    let is_valid = match host.strip_prefix('[') {
        Some(literal) => literal.strip_suffix(']')?.parse::<Ipv6Addr>().is_ok(),
        None => consists_of(host, "-._~!$&'()*+,;=:]<>\"") && is_domain(address),
    };
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit());
    (is_valid && is_port && consists_of(user, "-._~!$&'()*+,;=:%@")).then_some(host)
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic()) && consists_of(text, "+-.")
}

fn has_valid_escapes(text: &str) -> bool {
    let is_hex = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    text.split('%')
        .skip(1)
        .all(|after| after.get(..2).is_some_and(is_hex))
}

/// Whether `text` has only ASCII letters, digits and `others`.
fn consists_of(text: &str, others: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}
