//! The report page: its parts in order.

use std::fmt::{Result, Write};

use crate::{
    compare::{session::Session, work::Work},
    report::{LATENCIES, facts, growth, starts, sweep, verdicts, works},
};

/// The page as Markdown, with the targets that its file leaves out.
#[must_use]
pub fn render(session: &Session) -> String {
    let mut page = String::new();
    // Writing to a String cannot fail.
    let _written = write_page(&mut page, session);
    page
}

fn write_page(page: &mut String, session: &Session) -> Result {
    let [other, _] = &session.systems;
    let title = format!("Quoin beside {}", other.name);
    let (systems, fact) = (
        session.systems.iter().rev(),
        ("load average after", session.load_after.as_str()),
    );
    *page += &facts::preamble(&title, "compare", &session.machine, systems, &[fact]);
    if session.flags.quick {
        *page += "A quick run shows that everything runs. Its figures are not to be trusted.\n\n";
    }
    writeln!(
        page,
        "Ratios are Quoin over {}, paired by round. Below 1 Quoin is lower, which is better for \
         all but rates.\nFigures are medians; in parentheses are the least and the greatest \
         round.\n",
        other.name
    )?;
    if session.flags.details {
        for work in session.works().filter(|work| !work.is_step()) {
            works::write(page, session, work)?;
        }
    } else {
        works::write_summary(page, session)?;
        works::write_others(page, session)?;
    }
    works::write_failures(page, session)?;
    sweep::write(page, session)?;
    growth::write(page, session)?;
    starts::write(page, session)?;
    if session.works().any(Work::is_tabled) {
        writeln!(
            page,
            "## Latency\n\n![Latency by percentile]({LATENCIES})\n"
        )?;
    }
    verdicts::write(page, session)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        compare::{
            growth::Growth,
            metric::Metric,
            plan::{self, Stage},
            round::Round,
            sample::tests::sample,
            system::System,
        },
        machine::Machine,
        ready::Start,
        report::{output::without_targets, plots},
    };

    fn system(name: &'static str) -> System {
        System {
            name,
            version: "1".to_owned(),
            binary: name.into(),
            is_built_here: true,
        }
    }

    /// One round of one stage, with latencies of so many milliseconds.
    fn round(stage: &Stage, millis: u64) -> Round {
        let samples = stage.works.iter().map(|work| {
            let mut sample = sample(Duration::from_millis(millis), 3);
            sample.set(Metric::Failover, Some(millis as f64));
            sample.set(Metric::ResidentLeader, Some(millis as f64));
            sample.set(Metric::Restart, Some(millis as f64));
            sample.set(Metric::ColdCost, Some(millis as f64));
            sample.set(Metric::Join, Some(2.0 * millis as f64));
            (work.name.clone(), Ok(sample))
        });
        Round {
            members_count: stage.members_count,
            samples: samples.collect(),
            ..Round::default()
        }
    }

    /// A session of some stages in which Quoin takes a tenth of etcd's time.
    fn session(stages: impl FnOnce(Vec<Stage>) -> Vec<Stage>) -> Session {
        let flags = plan::tests::flags();
        let plan = plan::stages(&flags);
        let stages = stages(plan.clone());
        let rounds = [10, 1].map(|millis| {
            let parts = stages.iter().map(|stage| round(stage, millis));
            vec![parts.collect()]
        });
        let start = Start {
            ready: Duration::from_millis(20),
            idle_bytes: 8 << 20,
        };
        Session {
            flags,
            machine: Machine::survey().unwrap(),
            load_after: "0.1".to_owned(),
            systems: [system("etcd"), system("Quoin")],
            plan,
            stages,
            rounds,
            starts: [vec![start], vec![start]],
            growth: None,
        }
    }

    #[test]
    fn only_the_terminal_has_verdicts() {
        let page = render(&session(|plan| plan));
        for row in [
            "| <= 0.25 | put, 3 nodes, 1000 clients | latency p99, ms | 0.100 | met |",
            "| throughput, per second | 1.000 | **MISSED** |",
            "| own: 1.00 | met |",
        ] {
            assert!(page.contains(row), "{page}");
        }
        let file = without_targets(&page);
        for word in ["target", "| met", "MISSED", "<="] {
            assert!(!file.contains(word), "{file}");
        }
    }

    #[test]
    fn a_figure_stands_once_with_its_range() {
        let mut session = session(|plan| plan);
        for (rounds, millis) in session.rounds.iter_mut().zip([10, 3]) {
            rounds.push(session.stages.iter().map(|it| round(it, millis)).collect());
        }
        assert!(render(&session).contains("| 10.0 / 2.00, **0.20** (0.10-0.30) |"));
        for details in [false, true] {
            session.flags.details = details;
            let file = without_targets(&render(&session));
            assert_eq!(file.matches("put, 1 node, 1000 clients").count(), 1);
            assert!(file.contains("until ready, ms | 10.0 | 2.00 (1.00-3.00) | 0.20 (0.10-0.30)"));
        }
    }

    #[test]
    fn the_page_links_two_plots_and_the_headline_has_five_figures() {
        let session = session(|plan| plan);
        let (page, mut plots) = (render(&session), plots(&session));
        let (name, headline) = plots.pop().unwrap();
        assert_eq!(
            (name, headline.matches("is better").count()),
            ("headline.svg", 5)
        );
        assert!(headline.contains(">Quoin 1<") && headline.contains(">10.0 MiB<"));
        assert!(plots.iter().all(|(name, _)| page.contains(name)) && plots.len() == 2);
    }

    #[test]
    fn flags_that_choose_works_choose_their_targets() {
        let mut session = session(|plan| plan);
        session.flags.only = vec!["secure".to_owned()];
        assert_eq!(render(&session).matches("| <= ").count(), 4);
        session.flags.skip = vec!["secure-token".to_owned()];
        assert_eq!(render(&session).matches("| <= 0.3 |").count(), 2);
        session.flags.baseline = Some("old".into());
        assert!(!render(&session).contains("| target"));
    }

    #[test]
    fn growth_is_held_against_its_own_beginning() {
        let mut session = session(|_| Vec::new());
        session.flags.growth = Some(10);
        assert!(render(&session).contains("own | throughput | - | not measured |"));
        let sample = sample(Duration::from_millis(1), 1);
        session.growth = Some(Growth {
            keys_count: 7,
            folder_bytes: 2_000_000_000,
            empty: sample.clone(),
            fill: sample.clone(),
            full: sample.clone(),
            compacting: sample.clone(),
            reads: [sample.clone(), sample],
            restart: Duration::from_secs(3),
            restarted_bytes: 700,
            join: None,
        });
        let page = render(&session);
        assert!(page.contains("own | throughput | 1.000 | met |"));
        assert!(page.contains("2.0 GB") && page.contains("100 bytes for each key"));
        assert!(page.contains("answers: 3.00 s") && page.contains("after -."));
    }

    #[test]
    fn a_part_of_the_plan_leaves_the_rest_unmeasured() {
        let session = session(|plan| plan.into_iter().take(1).collect());
        let page = render(&session);
        assert!(page.contains("per second | - | not measured |"));
        assert!(!page.contains("Offered load"));
        assert!(plots(&session).iter().all(|(name, _)| *name != "load.svg"));
    }
}
