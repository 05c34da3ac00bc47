//! What members, and clients, hear of each other.

use std::time::Duration;

use quoin_tests::wires::{End, Line, Trouble, Way, between};

use super::{Begun, Nemesis, Open, Remedy, member};
use crate::{
    Result,
    soak::{fault::Fault, plan::Planned},
};

impl Nemesis {
    pub(super) fn begin_network(
        &mut self,
        planned: &Planned,
        target: usize,
        running: &[usize],
    ) -> Result<Begun> {
        let all = self.all_ways();
        let own = between(target, self.positions());
        let one = || format!("m{target}");
        // By choice the links of one member, or all of them.
        let (some, whose) = match planned.choice % 2 {
            0 => (own.clone(), one()),
            _ => (all.clone(), "all".to_owned()),
        };
        let clients = End::Clients;
        let (whom, ways, trouble) = match planned.fault {
            Fault::Bridge => {
                let other = running.iter().copied().find(|other| *other != target);
                let other = other.unwrap_or(target);
                let whom = format!("m{target} and m{other}");
                (whom, between(target, [other]), Trouble::Hold)
            }
            Fault::Deaf => {
                let hears = own.into_iter().filter(|(_, to)| *to == member(target));
                (one(), hears.collect(), Trouble::Hold)
            }
            Fault::Mute => {
                let says = own.into_iter().filter(|(from, _)| *from == member(target));
                (one(), says.collect(), Trouble::Hold)
            }
            Fault::OneWayDial => one_way_dial(planned.choice, target, own),
            Fault::Halves => {
                let (few, rest) = halves(planned.choice, running);
                let ways = few.iter().flat_map(|one| between(*one, rest.clone()));
                (
                    format!("m{few:?} from m{rest:?}"),
                    ways.collect(),
                    Trouble::Hold,
                )
            }
            Fault::Ring => {
                let ways = ring(running);
                ("all".to_owned(), ways, Trouble::Hold)
            }
            Fault::Loss | Fault::Delay | Fault::Throttle => {
                let line = line(planned);
                (
                    format!("{whose}: {}", describe(line)),
                    some,
                    Trouble::Line(line),
                )
            }
            Fault::CutFrames => (whose, some, Trouble::Cut(2 + percent(planned, 10))),
            Fault::FlipBytes => (whose, some, Trouble::Flip(1 + percent(planned, 10))),
            Fault::Discard => discard(planned.choice, target, own),
            Fault::CutClients => {
                let ways = vec![(clients, member(target)), (member(target), clients)];
                (one(), ways, Trouble::Hold)
            }
            Fault::LoseAnswers => {
                let answers = running.iter().map(|one| (member(*one), clients));
                let percent = 2 + percent(planned, 20);
                (
                    "all".to_owned(),
                    answers.collect(),
                    Trouble::Swallow(percent),
                )
            }
            _ => (one(), own, Trouble::Hold),
        };
        Ok(Begun {
            whom,
            remedies: vec![self.trouble(ways, trouble)?],
            proofs: Vec::new(),
        })
    }

    /// Cuts a member off, or lets it hear the others again.
    pub(super) fn toggle(&mut self, open: &mut Open) -> Result<()> {
        match open.remedies.pop() {
            Some(Remedy::Lift(laid)) => open.proofs.extend(self.lift(&laid)?),
            other => {
                open.remedies.extend(other);
                let own = between(open.member, self.positions());
                open.remedies
                    .push(self.trouble(own, away(open.planned.fault))?);
            }
        }
        Ok(())
    }

    /// All positions that members have or had.
    pub(super) fn positions(&self) -> std::ops::Range<usize> {
        0..self.cluster.members_count()
    }

    /// All ways between members.
    fn all_ways(&self) -> Vec<Way> {
        let positions = self.positions();
        let ways = positions.flat_map(|one| between(one, self.positions()));
        ways.collect()
    }
}

/// How a member is cut off that is joined again soon.
pub(super) fn away(fault: Fault) -> Trouble {
    match fault {
        // What waits on a wire would arrive in the end, and no snapshot be needed.
        Fault::SnapshotStorm => Trouble::Swallow(100),
        _ => Trouble::Hold,
    }
}

/// Refuses the connections that a member dials, or those that its peers dial to it.
fn one_way_dial(choice: usize, target: usize, mut ways: Vec<Way>) -> (String, Vec<Way>, Trouble) {
    let is_outgoing = choice.is_multiple_of(2);
    ways.retain(|(from, _)| (*from == member(target)) == is_outgoing);
    let verb = if is_outgoing { "dial" } else { "be dialled" };
    (format!("m{target} cannot {verb}"), ways, Trouble::Refuse)
}

/// Discards what a member is sent, what it sends, or both; whole pieces, or half of each.
fn discard(choice: usize, target: usize, mut ways: Vec<Way>) -> (String, Vec<Way>, Trouble) {
    let direction = match choice % 3 {
        0 => {
            ways.retain(|(_, to)| *to == member(target));
            "to"
        }
        1 => {
            ways.retain(|(from, _)| *from == member(target));
            "from"
        }
        _ => "to and from",
    };
    let percent = if choice / 3 % 4 == 3 { 50 } else { 100 };
    let whom = format!("{percent}% {direction} m{target}");
    (whom, ways, Trouble::Discard(percent))
}

/// A minority and the others.
fn halves(choice: usize, running: &[usize]) -> (Vec<usize>, Vec<usize>) {
    let mut members = running.to_vec();
    members.rotate_left(choice % running.len().max(1));
    let rest = members.split_off(running.len().saturating_sub(1) / 2);
    (members, rest)
}

/// The links of those that are no neighbours: each hears a majority, and no two hear
/// the same one.
fn ring(running: &[usize]) -> Vec<Way> {
    let count = running.len();
    let mut ways = Vec::new();
    for (place, one) in running.iter().enumerate() {
        for (other_place, other) in running.iter().enumerate().skip(place + 2) {
            let are_neighbours = place == 0 && other_place + 1 == count;
            if !are_neighbours {
                ways.extend(between(*one, [*other]));
            }
        }
    }
    ways
}

/// A number below `bound` that the choice decides.
fn percent(planned: &Planned, bound: usize) -> u32 {
    u32::try_from(planned.choice / 2 % bound).unwrap_or(0)
}

fn line(planned: &Planned) -> Line {
    let none = Line {
        delay: Duration::ZERO,
        jitter: Duration::ZERO,
        loss_percent: 0,
        rate: None,
    };
    let millis = |bound| Duration::from_millis(u64::from(percent(planned, bound)));
    match planned.fault {
        Fault::Loss => Line {
            loss_percent: 5 + percent(planned, 30),
            ..none
        },
        Fault::Delay => Line {
            delay: Duration::from_millis(10) + millis(140),
            jitter: millis(90),
            ..none
        },
        _ => Line {
            rate: Some(4096 * u64::from(1 + percent(planned, 16))),
            ..none
        },
    }
}

fn describe(line: Line) -> String {
    match line.rate {
        Some(rate) => format!("{rate} bytes a second"),
        None if line.loss_percent > 0 => format!("{}% lost", line.loss_percent),
        None => format!("{:?} and up to {:?}", line.delay, line.jitter),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_a_ring_of_five_each_loses_two_and_halves_are_a_minority() {
        let ways = ring(&[0, 1, 2, 3, 7]);
        for one in [0, 1, 2, 3, 7] {
            let lost = ways.iter().filter(|(from, _)| *from == member(one));
            assert_eq!(lost.count(), 2, "{ways:?}");
        }
        let (few, rest) = halves(3, &[0, 1, 2, 3, 4]);
        assert_eq!((few, rest), (vec![3, 4], vec![0, 1, 2]));
        assert_eq!(halves(0, &[0, 1, 2]).0, [0]);
    }
}
