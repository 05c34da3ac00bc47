//! Lists the console's files for `include!`, and sets `cfg(unoptimised)`, with which `quoin local`
//! warns against measuring such a build.

use std::{env, fs, io, path::Path};

const ASSETS: &str = "src/console/assets";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={ASSETS}");
    println!("cargo::rustc-check-cfg=cfg(unoptimised)");
    if env::var("OPT_LEVEL").is_ok_and(|level| level == "0") {
        println!("cargo::rustc-cfg=unoptimised");
    }
    let mut rows = Vec::new();
    for entry in fs::read_dir(ASSETS)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let ends = [".html", ".css", ".js", ".svg"];
        if ends.iter().any(|end| name.ends_with(end)) {
            let path = format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/{ASSETS}/{name}")"#);
            rows.push(format!("({name:?}, include_bytes!({path})),\n"));
        }
    }
    // The order of a directory differs between machines, and builds must not.
    rows.sort();
    let out = env::var_os("OUT_DIR").unwrap_or_default();
    fs::write(
        Path::new(&out).join("console_assets.rs"),
        format!("&[\n{}]", rows.concat()),
    )
}
