//! Replays the scripts in `tests/testdata/leader_traces` on members in memory, with a paused clock.
//!
//! In a script, each command stands above `----`. Below it are the steps that the leaders commit
//! meanwhile, their calls that change the source, and the command's answer. `UPDATE=1` rewrites
//! those parts, so that a change of a protocol is reviewed as a diff.

mod link;
mod member;
mod scene;

use std::{fs, path::Path, sync::Arc};

use parking_lot::Mutex;

use scene::Scene;

/// What has happened since the last command. Clones share it.
#[derive(Clone, Debug, Default)]
struct Trace(Arc<Mutex<Vec<String>>>);

impl Trace {
    fn note(&self, line: String) {
        self.0.lock().push(line);
    }
}

async fn replay(name: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/testdata/leader_traces");
    let path = folder.join(name).with_extension("txt");
    let (expected, trace) = (fs::read_to_string(&path).unwrap(), Trace::default());
    let (mut scene, mut blocks) = (Scene::new(trace.clone()), Vec::new());
    for block in expected.trim_end().split("\n\n") {
        let (head, _) = block.split_once("\n----").unwrap();
        for command in head.lines().filter(|line| !line.starts_with('#')) {
            Box::pin(scene.run(command)).await;
        }
        let mut lines = std::mem::take(&mut *trace.0.lock());
        // The number of attempts during an outage depends on a random backoff.
        lines.dedup_by(|one, next| one == next && one.contains("Attach"));
        let lines = lines.iter().map(|line| format!("{line}\n"));
        blocks.push(format!("{head}\n----\n{}", lines.collect::<String>()));
    }
    let found = blocks.join("\n");
    if std::env::var_os("UPDATE").is_some() {
        return fs::write(path, found).unwrap();
    }
    assert!(found == expected, "{name}.txt now reads:\n{found}");
}

macro_rules! scripts {
    ($($name:ident)*) => {$(
        #[tokio::test(start_paused = true)]
        async fn $name() {
            replay(stringify!($name)).await;
        }
    )*};
}

scripts! {
    cutover fall_back rollback reverse_replication switchover second_seed slow_seed archive_rounds
}
