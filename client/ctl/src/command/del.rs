//! del

use std::time::Duration;

use quoin_client::Delete;

use crate::connect::{self, Patience};
use crate::failure::Failure;
use crate::flags::Flags;
use crate::output::{Reply, quote};

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let request = crate::request::del(flags)?;
    let arguments = flags.arguments();
    if let [start, end] = &arguments[..]
        && !flags.switch("range")?
    {
        warn(start, end).await;
    }
    let printer = connect::printer(flags)?;
    let reply = connect::client(flags, Patience::Short)
        .await?
        .delete(Delete::from(request))
        .await?;
    printer.print(&Reply::Delete(reply))
}

/// Time for second thoughts before a whole range goes.
async fn warn(start: &[u8], end: &[u8]) {
    crate::complain(&format!(
        "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next \
         2 seconds to cancel. You can provide `--range` flag to avoid the delay.",
        quote(start),
        quote(end)
    ));
    tokio::time::sleep(Duration::from_secs(2)).await;
}
