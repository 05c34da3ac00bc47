//! get

use quoin_client::proto::etcdserverpb::{RangeRequest, RangeResponse};
use quoin_client::{Client, Error, Get};

use crate::arguments::exclusive;
use crate::connect::{self, Patience};
use crate::failure::Failure;
use crate::flags::Flags;
use crate::output::{Format, Reply};
use crate::past::decode::Decoder;
use crate::past::moment::{self, Moment};

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let mut request = crate::request::get(flags)?;
    let moment = Moment::of_flag(flags, "at")?;
    exclusive(moment.is_some() && request.revision != 0, "at", "rev")?;
    let decoder = Decoder::of(flags, &["keys-only", "count-only", "hex"])?;
    let mut printer = connect::printer(flags)?;
    let client = connect::client(flags, Patience::Short).await?;
    if let Some(moment) = moment {
        moment::check_clock(flags, &["at"], &client).await?;
        request.revision = moment.revision(&client).await?;
    }
    let reply = match flags.switch("stream")? {
        true => stream(&client, request).await?,
        false => client.get(Get::from(request)).await?,
    };
    if flags.switch("count-only")? && printer.format != Format::Fields {
        return Err(Failure::arguments(
            "--count-only is only for `--write-out=fields`",
        ));
    }
    if flags.switch("print-value-only")? {
        if printer.format != Format::Simple {
            let text = "print-value-only is only for `--write-out=simple`";
            return Err(Failure::arguments(text));
        }
        printer.value_only = true;
    }
    match decoder {
        None => printer.print(&Reply::Get(reply)),
        Some(decoder) if printer.is_json()? => decoder.print_json(&reply),
        Some(decoder) => decoder.print_yaml(&reply.kvs, printer.value_only),
    }
}

/// All pieces of the range. The command's time covers the last one, too.
async fn stream(client: &Client, request: RangeRequest) -> Result<RangeResponse, Error> {
    let whole = async { client.get_stream(request).await?.collect().await };
    let Some(limit) = client.config().request_timeout else {
        return whole.await;
    };
    let whole = tokio::time::timeout(limit, whole).await;
    whole.unwrap_or(Err(Error::Timeout {
        limit,
        source: None,
    }))
}
