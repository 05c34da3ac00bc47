//! defrag

use std::time::Instant;

use quoin_client::proto::etcdserverpb::DefragmentRequest;

use super::endpoint;
use crate::connect::{self, Patience};
use crate::diagnosis::is_outage;
use crate::failure::{Failure, STATUS_ERROR, describe};
use crate::flags::Flags;
use crate::output::duration;

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    if flags.is_given("data-dir") {
        return super::upkeep::defragment(flags).await;
    }
    let client = connect::client(flags, Patience::Short).await?;
    let (mut failed, mut suspects) = (false, Vec::new());
    for target in endpoint::endpoints(flags, &client).await? {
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
