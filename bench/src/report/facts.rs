//! What was run, on what, and how to read the figures.

use std::fmt::{Result, Write};

use crate::{compare::session::Session, flags::CompareFlags};

/// Writes the command, the machine, and what holds for every figure.
pub(super) fn write(page: &mut String, session: &Session) -> Result {
    let flags = &session.flags;
    writeln!(page, "Made by:\n\n```\n{}\n```\n", command(flags))?;
    if flags.quick {
        writeln!(
            page,
            "A quick run shows that everything runs. Its figures are not to be trusted.\n"
        )?;
    }
    let machine = &session.machine;
    let [etcd, quoin] = &session.systems;
    let sources = &machine.commit;
    let rows = [
        ("processor", machine.processor.clone()),
        ("memory", machine.memory.clone()),
        ("kernel", machine.kernel.clone()),
        ("4 KiB write and fdatasync", machine.sync.clone()),
        ("load average before", machine.load.clone()),
        ("load average after", session.load_after.clone()),
        (etcd.name, etcd.version.clone()),
        (quoin.name, format!("{}, sources {sources}", quoin.version)),
    ];
    writeln!(page, "| | |\n| --- | --- |")?;
    for (name, value) in rows {
        writeln!(page, "| {name} | {value} |")?;
    }
    writeln!(
        page,
        "\nRatios are Quoin over {}, paired by round: the median, and in parentheses the least \
         and the greatest.\nBelow 1 Quoin is lower, which is better for all but throughput. The \
         workloads and the method are in\n[README.md](README.md).\n",
        etcd.name
    )
}

/// The command without paths, which differ between machines.
fn command(flags: &CompareFlags) -> String {
    let mut command = "cargo run --release -p quoin-bench -- compare".to_owned();
    let CompareFlags {
        rounds,
        seconds,
        warm_up,
        value_bytes,
        loaded_keys,
        ..
    } = flags;
    if flags.quick {
        command.push_str(" --quick");
    } else {
        command.push_str(&format!(
            " --rounds {rounds} --seconds {seconds} --warm-up {warm_up} \
             --loaded-keys {loaded_keys}"
        ));
    }
    command.push_str(&format!(" --value-bytes {value_bytes}"));
    if let Some(count) = flags.long_rounds {
        command.push_str(&format!(" --long-rounds {count}"));
    }
    command.push_str(if flags.all { " --all" } else { "" });
    command.push_str(if flags.details { " --details" } else { "" });
    if let Some(gib) = flags.growth {
        command.push_str(&format!(" --growth {gib}"));
    }
    if flags.baseline.is_some() {
        command.push_str(" --baseline BINARY --output DIR");
    }
    for skip in &flags.skip {
        command.push_str(" --skip ");
        command.push_str(skip);
    }
    for only in &flags.only {
        command.push_str(" --only ");
        command.push_str(only);
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::plan::tests::flags;

    #[test]
    fn the_command_repeats_the_run_without_paths() {
        let mut flags = flags();
        flags.etcd = Some("somewhere/etcd".into());
        flags.only = vec!["put".to_owned()];
        let shown = command(&flags);
        assert!(shown.contains("--rounds 3") && shown.ends_with("--only put"));
        assert!(!shown.contains("somewhere"));
        flags.quick = true;
        let shown = command(&flags.resolved());
        assert!(shown.contains("--quick") && !shown.contains("--rounds"));
    }
}
