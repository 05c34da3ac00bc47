//! defrag

use std::path::PathBuf;
use std::time::Instant;

use quoin_base::error_chain::error_chain;
use quoin_client::proto::etcdserverpb::DefragmentRequest;
use quoin_offline::{Source, defragment_directory};

use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR, describe, is_outage};
use crate::files::aside;
use crate::flags::Flags;
use crate::output::{duration, size};
use crate::progress::Progress;
use crate::targets;

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    if !flags.arguments().is_empty() {
        let text = "defrag takes no arguments; give a directory as --data-dir";
        return Err(Failure::arguments(text));
    }
    if flags.is_given("data-dir") {
        return defragment(flags).await;
    }
    let client = connect::client(flags, Patience::Short).await?;
    let (mut failed, mut suspects) = (false, Vec::new());
    for target in targets::endpoints(flags, &client).await? {
        let started_at = Instant::now();
        let request = DefragmentRequest {};
        let ask = async { target.client(&client).await?.defragment(request).await };
        let (result, endpoint) = (ask.await, target.endpoint);
        let took = duration(started_at.elapsed());
        match result {
            Ok(_) => {
                let text = format!("Finished defragmenting etcd member[{endpoint}]. took {took}\n");
                crate::output::write(text.as_bytes())?;
            }
            Err(error) => {
                failed = true;
                suspects.extend(is_outage(&error).then(|| endpoint.clone()));
                let words = describe(&error);
                crate::complain(&format!(
                    "Failed to defragment etcd member[{endpoint}]. took {took}. ({words})"
                ));
            }
        }
    }
    match failed {
        true => Err(Failure::new(STATUS_ERROR, "").suspecting(suspects)),
        false => Ok(()),
    }
}

async fn defragment(flags: Flags<'_>) -> Result<(), Failure> {
    if flags.switch("cluster")? {
        return Err(Failure::arguments(
            "--data-dir and --cluster exclude each other",
        ));
    }
    let directory = flags.text("data-dir").to_owned();
    let source = Source {
        data_directory: PathBuf::from(&directory),
        wal_directory: flags
            .is_given("wal-dir")
            .then(|| flags.text("wal-dir").into()),
        key: crate::files::key(flags)?,
    };
    let _progress = Progress::start("defragmenting");
    aside(move || {
        let (before, after) = defragment_directory(&source).map_err(|error| {
            let reason = error_chain(&error);
            let text = format!("Failed to defragment etcd data[{directory}] ({reason})");
            Failure::new(STATUS_ERROR, text)
        })?;
        let (before, after) = (size(before), size(after));
        let text = format!("Finished defragmenting {directory}: {before} before, {after} now\n");
        crate::output::write(text.as_bytes())
    })
    .await
}
