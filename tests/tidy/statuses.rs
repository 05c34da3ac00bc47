//! Clients match error texts exactly, so the server makes them in one place per protocol.

use crate::{
    imports::{paths, product_code},
    tree::files,
};

#[test]
fn errors_for_clients_are_made_in_one_place() {
    let constructs = |path: &String| {
        let name = path.trim_start_matches("tonic::").strip_prefix("Status::");
        name.is_some_and(|name| name.starts_with(char::is_lowercase) && !READERS.contains(&name))
    };
    let files = files();
    let modules = files.iter().filter_map(product_code);
    let makers: Vec<_> = modules
        .filter(|(module, code)| {
            module.starts_with("server/src") && paths(code).iter().any(constructs)
        })
        .map(|(module, _)| module)
        .collect();
    assert_eq!(makers, MAKERS);
}

/// Functions of `Status` that add no text of ours.
const READERS: [&str; 4] = ["code", "message", "from_error", "from_header_map"];

/// Apart from `error` and `status`, these are clients themselves, or only record a status.
const MAKERS: [&str; 8] = [
    "server/src/bootstrap/registry/session",
    "server/src/gateway/error",
    "server/src/local/demonstration",
    "server/src/service/observers/audit",
    "server/src/service/observers/observation",
    "server/src/service/status",
    "server/src/service/status/moving",
    "server/src/service/status/times",
];
