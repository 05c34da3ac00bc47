//! `--decode`, `--namespace` and `--group-by`, on values that a real API server stored.

use quoin_client::{Client, Config};
use quoin_tests::cluster::Options;

use super::fixture::Site;

const DEPLOYMENT: &str = "/registry/deployments/shop/web";
const SECRET: &str = "/registry/secrets/shop/login";

/// A member with two versions of a Deployment and of a Secret, at revisions 2 to 7.
async fn site() -> Site {
    let site = Site::start(Options::new(1)).await;
    let client = Client::new(Config::new(site.cluster.urls())).unwrap();
    for (key, name) in [
        (DEPLOYMENT, "deployment-1"),
        (SECRET, "secret-1"),
        (DEPLOYMENT, "deployment-2"),
        (SECRET, "secret-2"),
        ("/registry/example.com/vaults/shop/sealed", "encrypted"),
        ("/registry/example.com/widgets/shop/one", "widget"),
    ] {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../server/kubernetes/testdata");
        let value = std::fs::read(format!("{folder}/{name}.bin")).unwrap();
        client.put((key, value)).await.unwrap();
    }
    site
}

fn put_namespace(metadata: &str) -> String {
    let object = format!(r#"{{"apiVersion":"v1","kind":"Namespace","metadata":{metadata}}}"#);
    format!("put /registry/namespaces/shop {object}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn four_verbs_decode_objects_and_hide_secrets() {
    let site = site().await;
    let history = format!("history {DEPLOYMENT} --decode --limit=1");
    let (diff, get) = ("diff / --from=3 --decode", "get / --prefix --decode");
    let revert = "revert / --prefix --to=3 --dry-run --decode";
    site.says(
        &history,
        0,
        "changed by kubectl-set (Update)\n  @@ metadata\n",
    );
    assert_eq!(site.json(&history)["more"], true);
    site.says(diff, 0, "+        image: nginx:1.28\n");
    site.says(revert, 0, "+        image: nginx:1.27\n");
    site.says(get, 0, "bytes, encrypted by the API server");
    for line in [get, diff, revert, &format!("history {SECRET} --decode")] {
        for format in ["simple", "json"] {
            let (output, errors) = site.run(&format!("{line} -w {format}"), 0);
            let all = output + &errors;
            // The last is how the base64 of a whole stored value begins.
            let leaks = ["hunter", "aHVudGVy", "azhz"]
                .iter()
                .any(|it| all.contains(it));
            assert!(all.contains("(hidden, 7 bytes") && !leaks, "{line}: {all}");
        }
        site.says(
            &format!("{line} --show-secrets"),
            0,
            "password: aHVudGVyMw==",
        );
    }
    site.says("get a --show-secrets", 128, "needs --decode");

    let stored = |by: &str| site.json(&format!("top --once --group-by={by}"))["stored"].take();
    assert_eq!(stored("resource")[0]["prefix"], "deployments");
    let shop = &stored("namespace")[0];
    assert!(shop["prefix"] == "shop" && shop["revisions"] == 6, "{shop}");

    for (spec, status) in [(1, 1), (2, 1), (2, 2), (2, 3)] {
        let head = r#""apiVersion":"a.b/v1","kind":"A","metadata":{}"#;
        site.run(
            &format!(r#"put a {{{head},"spec":{spec},"status":{status}}}"#),
            0,
        );
    }
    site.says(
        "history a --decode --skip-status --limit=1",
        0,
        "-spec: 1\n  +spec: 2\n",
    );

    site.run("compaction 5", 0);
    site.says(&history, 0, "changed; the version before it is gone\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_deleted_namespace_comes_back_alone_also_after_a_compaction() {
    let site = site().await;
    let (revert, all) = (
        "revert /registry/ --namespace=shop --yes",
        "get / --prefix --hex",
    );
    site.run(&put_namespace("{}"), 0);
    let before = site.run(all, 0).0;
    site.says(revert, 1, "exists and is not being deleted");
    let diff = |name| {
        site.run(&format!("diff /registry/ --from=8 --namespace={name}"), 0)
            .1
    };
    assert!(diff("shpo").contains("/registry/namespaces/shpo does not exist"));
    assert_eq!(diff("shop"), "");
    let deletion = [
        &put_namespace(r#"{"deletionTimestamp":"now"}"#),
        "del / --prefix",
    ];
    site.write(&deletion).await;
    site.says(&format!("{revert} --to=9"), 1, "would be terminating");
    site.says(
        "revert /registry/secrets/ --namespace=shop",
        1,
        "would not exist",
    );
    site.says(
        "revert / --namespace=shop --to=8",
        128,
        "such as /registry/",
    );
    site.run("put /registry/pods/shopping/shop new", 0);
    site.says(revert, 0, "5 put, 0 deleted");
    site.says(revert, 1, "created again; --to=8 ");
    assert_eq!(site.run("del /registry/pods/shopping/shop", 0).0, "1\n");
    assert_eq!(site.run(all, 0).0, before);

    site.write(&deletion).await;
    site.run("compaction 15", 0);
    site.says(revert, 1, "has no history from before a deletion");
    site.says(
        &format!("{revert} --archive=archive"),
        0,
        "Going back to revision 13,",
    );
    assert_eq!(site.run(all, 0).0, before);

    site.run("put /registry2/pods/shop/foreign new", 0);
    site.run("put /registry/persistentvolumeclaims/shop/data new", 0);
    let (output, errors) = site.run("revert /registry --namespace=shop --to=16 --dry-run", 0);
    assert!(
        output.contains("to delete: 1.") && errors.contains("erase its volume"),
        "{output}{errors}"
    );
}
