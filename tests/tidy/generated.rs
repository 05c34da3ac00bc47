//! The committed protobuf code is what the definitions generate.

use std::{env, fs, path::Path};

#[test]
fn generated_code_matches_the_definitions() {
    let proto = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto");
    let files = crate::codegen::generate(&proto.join("definitions")).unwrap();
    assert!(
        files.len() > 6,
        "the generator found no packages: {:?}",
        files.keys()
    );
    for (name, expected) in files {
        let path = proto.join("src/generated").join(&name);
        if env::var_os("UPDATE").is_some() {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, &expected).unwrap();
            continue;
        }
        let found = fs::read_to_string(&path).unwrap_or_default();
        assert_eq!(found, expected, "{name} drifted; rewrite it with UPDATE=1");
    }
}

#[test]
fn the_gateways_descriptors_match_the_definitions() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let expected = crate::codegen::gateway_descriptors(&root.join("proto/definitions"));
    let (expected, path) = (
        expected.unwrap(),
        root.join("server/src/gateway/descriptors.binpb"),
    );
    if env::var_os("UPDATE").is_some() {
        fs::write(&path, &expected).unwrap();
    }
    let is_current = fs::read(&path).unwrap() == expected;
    assert!(
        is_current,
        "descriptors.binpb drifted; rewrite it with UPDATE=1"
    );
}
