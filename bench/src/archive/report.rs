//! The page of the `archive` command, as Markdown.

use crate::{flags::ArchiveFlags, machine::Machine, report::text::number};

/// The bound on a row's result.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    None,
    AtMost(f64),
    AtLeast(f64),
}

/// The page up to its first row.
pub(super) fn head(flags: &ArchiveFlags, machine: &Machine) -> String {
    let (rounds, scale, rate) = (flags.rounds, flags.scale, flags.rate);
    let Machine {
        processor,
        memory,
        kernel,
        load,
        sync,
        commit,
    } = machine;
    let url = flags.url.as_ref().map(ToString::to_string);
    let storage = url.as_deref().unwrap_or("a directory on the members' disk");
    format!(
        "# Continuous backup\n\n\
         ```\ncargo run --release -p quoin-bench -- archive \
         --rounds {rounds} --scale {scale} --rate {rate}\n```\n\n\
         | | |\n| --- | --- |\n\
         | machine | {processor}, {memory}, kernel {kernel} |\n\
         | 4 KiB write with fdatasync | {sync} |\n\
         | load average before | {load} |\n\
         | sources | {commit} |\n\
         | archive | {storage} |\n\n\
         The method is in [README.md](README.md#archive).\n\n\
         | figure | measured | result | target | |\n| --- | --- | ---: | ---: | --- |\n"
    )
}

/// One line of the table. `measured` has the figures from which `result` follows.
pub(super) fn row(title: &str, measured: &str, result: f64, target: Target) -> String {
    let verdict = |is_met| if is_met { "met" } else { "**MISSED**" };
    let judged = match target {
        Target::None => "- |".to_owned(),
        Target::AtMost(most) => format!("<= {most} | {}", verdict(result <= most)),
        Target::AtLeast(least) => format!(">= {least} | {}", verdict(result >= least)),
    };
    format!("| {title} | {measured} | {} | {judged} |\n", number(result))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_beyond_its_bound_or_without_a_value_misses() {
        for (target, beyond) in [(Target::AtMost(5.0), 5.1), (Target::AtLeast(5.0), 4.9)] {
            let missed =
                [5.0, beyond, f64::NAN].map(|it| row("", "", it, target).contains("MISSED"));
            assert_eq!(missed, [false, true, true]);
        }
    }
}
