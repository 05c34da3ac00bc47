//! completion: a script for a shell, generated from the command line's definition.

use clap_complete::Shell;

use crate::failure::Failure;
use crate::flags::Flags;

pub(super) fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let shell: Option<Shell> = match &flags.texts()[..] {
        [name] => name.parse().ok(),
        _ => None,
    };
    let expected = || Failure::arguments("completion expects bash, zsh, fish or powershell");
    let (mut root, mut script) = (crate::verbs::root(), Vec::new());
    clap_complete::generate(
        shell.ok_or_else(expected)?,
        &mut root,
        "quoinctl",
        &mut script,
    );
    crate::output::write(&script)
}
