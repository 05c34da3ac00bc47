//! The command lines below `auth`, `user` and `role`.

use clap::Command;

use super::parts::{group, leaf, switch, value};

pub(crate) fn commands() -> Vec<Command> {
    let range = || {
        [
            switch("prefix", "keys that start with the key"),
            switch("from-key", "the key and all after it"),
        ]
    };
    let interactive =
        || switch("interactive", "ask for the password on the terminal").default_value("true");
    vec![
        group("auth", "Authentication").subcommands([
            leaf("enable", "Turn it on", ""),
            leaf(
                "init",
                "If it is off, add the --user root and turn it on (quoin only)",
                "",
            ),
            leaf("disable", "Turn it off", ""),
            leaf("status", "Whether it is on", ""),
        ]),
        group("user", "Users").subcommands([
            leaf("add", "Add a user", "name or name:password").args([
                interactive(),
                value("new-user-password", "", "password of the user"),
                switch("no-password", "a user without password"),
            ]),
            leaf("delete", "Delete a user", "name"),
            leaf("get", "Roles of a user", "name")
                .arg(switch("detail", "permissions of the roles too")),
            leaf("list", "List the users", ""),
            leaf("passwd", "Set a password", "name").arg(interactive()),
            leaf("grant-role", "Give a role to a user", "user role"),
            leaf("revoke-role", "Take a role from a user", "user role"),
        ]),
        group("role", "Roles").subcommands([
            leaf("add", "Add a role", "name"),
            leaf("delete", "Delete a role", "name"),
            leaf("get", "Permissions of a role", "name"),
            leaf("list", "List the roles", ""),
            leaf(
                "grant-permission",
                "Give a permission",
                "role type key [end]",
            )
            .args(range()),
            leaf("revoke-permission", "Take a permission", "role key [end]").args(range()),
        ]),
    ]
}
