//! put

use quoin_client::Put;

use crate::connect::{self, Patience};
use crate::failure::Failure;
use crate::flags::Flags;
use crate::output::Reply;

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let request = crate::request::put(flags)?;
    let printer = connect::printer(flags)?;
    let reply = connect::client(flags, Patience::Short)
        .await?
        .put(Put::from(request))
        .await?;
    printer.print(&Reply::Put(reply))
}
