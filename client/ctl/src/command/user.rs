//! user

use quoin_client::proto::authpb::UserAddOptions;
use quoin_client::proto::etcdserverpb as pb;

use crate::connect::{self, Patience};
use crate::failure::Failure;
use crate::flags::Flags;
use crate::output::Reply;
use crate::password;

pub(super) async fn run(verb: &str, flags: Flags<'_>) -> Result<(), Failure> {
    let mut texts = flags.texts();
    check_arguments(verb, texts.len())?;
    let printer = connect::printer(flags)?;
    // The new password is asked for before that of --user, as in etcdctl.
    let connect = || connect::client(flags, Patience::Endless);
    let mut next = || {
        if texts.is_empty() {
            String::new()
        } else {
            texts.remove(0)
        }
    };
    let (text, header) = match verb {
        "add" => {
            let request = new_user(flags, &next())?;
            let text = format!("User {} created", request.name);
            (text, connect().await?.user_add(request).await?.header)
        }
        "delete" => {
            let name = next();
            let text = format!("User {name} deleted");
            (
                text,
                connect()
                    .await?
                    .user_delete(pb::AuthUserDeleteRequest { name })
                    .await?
                    .header,
            )
        }
        "passwd" => {
            let name = next();
            let password = read_password(flags, &name)?;
            let request = pb::AuthUserChangePasswordRequest {
                name,
                password,
                hashed_password: String::new(),
            };
            let reply = connect().await?.user_change_password(request).await?;
            ("Password updated".to_owned(), reply.header)
        }
        "grant-role" => {
            let (user, role) = (next(), next());
            let text = format!("Role {role} is granted to user {user}");
            let request = pb::AuthUserGrantRoleRequest { user, role };
            (
                text,
                connect().await?.user_grant_role(request).await?.header,
            )
        }
        "revoke-role" => {
            let (name, role) = (next(), next());
            let text = format!("Role {role} is revoked from user {name}");
            let request = pb::AuthUserRevokeRoleRequest { name, role };
            (
                text,
                connect().await?.user_revoke_role(request).await?.header,
            )
        }
        "list" => {
            let reply = connect()
                .await?
                .user_list(pb::AuthUserListRequest {})
                .await?;
            return printer.print(&Reply::UserList(reply));
        }
        _ => return show(flags, &connect().await?, next()).await,
    };
    printer.print(&Reply::Done { text, header })
}

/// get, with `--detail` also the permissions of each role.
async fn show(
    flags: Flags<'_>,
    client: &quoin_client::Client,
    name: String,
) -> Result<(), Failure> {
    let printer = connect::printer(flags)?;
    let reply = client
        .user_get(pb::AuthUserGetRequest { name: name.clone() })
        .await?;
    if !flags.switch("detail")? {
        return printer.print(&Reply::UserGet(name, reply));
    }
    crate::output::write(format!("User: {name}\n").as_bytes())?;
    for role in reply.roles {
        let reply = client
            .role_get(pb::AuthRoleGetRequest { role: role.clone() })
            .await?;
        crate::output::write(b"\n")?;
        printer.print(&Reply::RoleGet(role, reply))?;
    }
    Ok(())
}

fn check_arguments(verb: &str, count: usize) -> Result<(), Failure> {
    let (wanted, text) = match verb {
        "list" => (0, "user list command requires no arguments"),
        "grant-role" => (
            2,
            "user grant command requires user name and role name as its argument",
        ),
        "revoke-role" => (
            2,
            "user revoke-role requires user name and role name as its argument",
        ),
        "add" => (1, "user add command requires user name as its argument"),
        "delete" => (1, "user delete command requires user name as its argument"),
        "get" => (1, "user get command requires user name as its argument"),
        _ => (1, "user passwd command requires user name as its argument"),
    };
    match count == wanted {
        true => Ok(()),
        false => Err(Failure::arguments(text)),
    }
}

fn new_user(flags: Flags<'_>, argument: &str) -> Result<pb::AuthUserAddRequest, Failure> {
    let no_password = flags.switch("no-password")?;
    let given = flags.text("new-user-password");
    let (name, password) = match argument.split_once(':') {
        _ if no_password => (argument, String::new()),
        _ if !given.is_empty() => (argument, given.to_owned()),
        Some(("", _)) => return Err(Failure::arguments("empty user name is not allowed")),
        Some((name, password)) => (name, password.to_owned()),
        None => (argument, read_password(flags, argument)?),
    };
    Ok(pb::AuthUserAddRequest {
        name: name.to_owned(),
        password,
        options: Some(UserAddOptions { no_password }),
        hashed_password: String::new(),
    })
}

/// A new password: typed twice, or the first word of standard input.
fn read_password(flags: Flags<'_>, name: &str) -> Result<String, Failure> {
    let failed = |error| Failure::arguments(format!("failed to ask password: {error}"));
    if !flags.switch("interactive")? {
        return password::read_word().map_err(failed);
    }
    let first = password::ask(&format!("Password of {name}: ")).map_err(failed)?;
    if first.is_empty() {
        return Err(Failure::arguments("empty password"));
    }
    let prompt = format!("Type password of {name} again for confirmation: ");
    match password::ask(&prompt).map_err(failed)? == first {
        true => Ok(first),
        false => Err(Failure::arguments("given passwords are different")),
    }
}
