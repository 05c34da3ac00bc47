//! encryption new-key, rotate and status, and the key file that other verbs take.

use std::path::Path;

use quoin_client::proto::quoinapipb::TopRequest;
use quoin_offline::{create_key_file, rotate_key_file};
use serde_json::json;

use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR};
use crate::files::failure;
use crate::flags::Flags;
use crate::output::{self, plain};

pub(super) async fn run(verb: &str, flags: Flags<'_>) -> Result<(), Failure> {
    if verb == "status" {
        return status(flags).await;
    }
    let [path] = &flags.texts()[..] else {
        return Err(Failure::arguments(format!(
            "encryption {verb} expects one file"
        )));
    };
    crate::stream_target::refuse(path.as_ref())?;
    let text = if verb == "rotate" {
        let id = rotate_key_file(Path::new(path))
            .map_err(|error| failure(&error))?
            .id();
        format!(
            "Added key {id} to {path}. A member that reads this file changes to it in a second;\n\
             `quoinctl encryption status` shows when. Keep the old keys for older backups.\n\
             Copy this file to your safe place again now: earlier copies lack the new key, and\n\
             will not open the members' data or new backups.\n"
        )
    } else if Path::new(path).exists() {
        let text = format!("{path} exists; `quoinctl encryption rotate` adds a key to a key file");
        return Err(Failure::new(STATUS_ERROR, text));
    } else {
        let id = create_key_file(Path::new(path))
            .map_err(|error| failure(&error))?
            .id();
        format!(
            "Wrote key {id} to {path}. Give it to members with --encryption-key-file.\n\
             Keep a copy away from the data: nothing can be read without it.\n"
        )
    };
    output::write(text.as_bytes())
}

async fn status(flags: Flags<'_>) -> Result<(), Failure> {
    let is_json = connect::printer(flags)?.is_json()?;
    let request = TopRequest {
        members_only: true,
        ..TopRequest::default()
    };
    let client = connect::client(flags, Patience::Short).await?;
    let members = client.top(request).await?.members;
    let verdict = match members.iter().all(|it| it.error.is_empty()) {
        true => Ok(()),
        false => Err(Failure::new(
            STATUS_ERROR,
            "not every member has told its key; run 'quoinctl status'",
        )),
    };
    if is_json {
        let rows = members.iter().map(|member| {
            json!({
                "id": member.id,
                "name": member.name,
                "key": member.encryption_key,
                "error": member.error,
            })
        });
        return output::write_json(&rows.collect()).and(verdict);
    }
    let rows = members.iter().map(|member| {
        let state = match (member.error.as_str(), member.encryption_key.as_str()) {
            ("", "") => "not encrypted".to_owned(),
            ("", key) => format!("key {key}"),
            (error, _) => format!("unknown: {error}"),
        };
        let line = format!("{:x}, {}, {state}", member.id, member.name);
        plain(line.as_bytes()) + "\n"
    });
    output::write(rows.collect::<String>().as_bytes()).and(verdict)
}
