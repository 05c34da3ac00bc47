//! A member that the user gives by its id or by its name.

use quoin_client::Client;
use quoin_client::proto::etcdserverpb::{Member, MemberListRequest};

use crate::failure::Failure;

/// A hexadecimal number with this many digits is an id. A shorter one may be a name, such as `e1`.
const ID_DIGITS_MIN: usize = 14;

const UNKNOWN: &str = "Cause: no member has that name; one that has not started has only an id\n\
    Next: run 'quoinctl member list'";

/// The id of the member `text`. `as_id` is `text` read as an id, which stands if no name matches.
pub(crate) async fn resolve(
    client: &Client,
    text: &str,
    as_id: Result<u64, Failure>,
) -> Result<u64, Failure> {
    // A member that has not started has the empty name, as has an unset shell variable.
    if text.is_empty() || as_id.is_ok() && text.len() >= ID_DIGITS_MIN {
        return as_id;
    }
    let list = client.member_list(MemberListRequest {
        linearizable: false,
    });
    choose(&list.await?.members, text, as_id)
}

fn choose(members: &[Member], text: &str, as_id: Result<u64, Failure>) -> Result<u64, Failure> {
    if members
        .iter()
        .any(|it| as_id.as_ref().is_ok_and(|id| *id == it.id))
    {
        return as_id;
    }
    match Vec::from_iter(members.iter().filter(|it| it.name == text))[..] {
        [] => as_id.map_err(|failure| Failure {
            diagnosis: UNKNOWN.to_owned(),
            ..failure
        }),
        [member] => Ok(member.id),
        _ => Err(Failure::arguments(format!(
            "several members have the name {text:?}; give an id from 'quoinctl member list'"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_wins_over_a_name_and_a_shared_name_is_refused() {
        let members = [(0xa, "e1"), (2, "a"), (3, "twin"), (4, "twin")].map(|(id, name)| Member {
            id,
            name: name.into(),
            ..Member::default()
        });
        for (text, id) in [
            ("e1", Some(0xa)),
            ("a", Some(0xa)),
            ("twin", None),
            ("m9", None),
            ("f", Some(0xf)),
        ] {
            let as_id = u64::from_str_radix(text, 16).map_err(|_| Failure::arguments("no id"));
            assert_eq!(choose(&members, text, as_id).ok(), id, "{text}");
        }
    }
}
