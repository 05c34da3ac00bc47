//! The sites, their rows, and each row's target.

use std::time::Duration;

use crate::{Error, Result};

/// Calls per second, unless a row has its own rate.
pub(super) const RATE: f64 = 500.0;

/// A cluster's size and delays, and the rows that share it.
#[derive(Debug)]
pub(super) struct Site {
    /// The start of its rows' full names.
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    pub(super) members_count: usize,
    /// Between any two members; for [`Load::FarPut`], between the client and the member.
    pub(super) round_trip: Duration,
    /// Added to every sync.
    pub(super) sync: Duration,
    pub(super) rows: Vec<Row>,
}

/// One measured load.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) load: Load,
    /// The members that the measured clients call.
    pub(super) at: At,
    /// Highest median, in floors. Without it, the median must be at most etcd's.
    pub(super) floors_max: Option<f64>,
}

/// What the measured clients do.
#[derive(Clone, Copy, Debug)]
pub(super) enum Load {
    Put,
    /// Puts at this rate, whose CPU is judged too.
    PutCost(f64),
    /// Linearizable gets on a cluster without writes.
    Get,
    /// Linearizable gets, beside as many puts at all members.
    BusyGet,
    /// A watcher of a key that other clients put at these members.
    Watch(At),
    /// Large puts, one after another, through a relay.
    FarPut,
}

/// A choice of members.
#[derive(Clone, Copy, Debug)]
pub(super) enum At {
    Leader,
    /// Always the same follower.
    Follower,
    All,
}

impl Site {
    /// The name that `--only` and the report use.
    pub(super) fn name_of(&self, row: &Row) -> String {
        format!("{}-{}", self.name, row.name)
    }
}

/// The rows whose names start with an element of `only`, or all if it is empty.
pub(super) fn chosen(only: &[String]) -> Result<Vec<Site>> {
    let mut sites = sites();
    let names = sites
        .iter()
        .flat_map(|site| site.rows.iter().map(|row| site.name_of(row)));
    let names: Vec<String> = names.collect();
    let is_unknown = |start: &&String| !names.iter().any(|name| name.starts_with(*start));
    if let Some(start) = only.iter().find(is_unknown) {
        let problem = format!("no row starts with {start}; rows are {}", names.join(", "));
        return Err(Error::Flags(problem));
    }
    let is_chosen = |name: String| only.is_empty() || only.iter().any(|it| name.starts_with(it));
    for site in &mut sites {
        let rows = site.rows.iter().filter(|row| is_chosen(site.name_of(row)));
        site.rows = rows.copied().collect();
    }
    sites.retain(|site| !site.rows.is_empty());
    Ok(sites)
}

fn sites() -> Vec<Site> {
    let row = |name, load, at| Row {
        name,
        load,
        at,
        floors_max: None,
    };
    let within = |floors, row| Row {
        floors_max: Some(floors),
        ..row
    };
    let calls = [
        row("put-leader", Load::Put, At::Leader),
        row("put-follower", Load::Put, At::Follower),
        row("get-leader", Load::Get, At::Leader),
        row("get-follower", Load::Get, At::Follower),
        row("busy-get-leader", Load::BusyGet, At::Leader),
        row("busy-get-follower", Load::BusyGet, At::Follower),
        row("watch-leader", Load::Watch(At::Leader), At::Leader),
        row("watch-follower", Load::Watch(At::Follower), At::Follower),
        row("watch-across", Load::Watch(At::Leader), At::Follower),
    ];
    let regions = calls.map(|row| match row.at {
        At::Leader => within(1.15, row),
        At::Follower | At::All => within(1.3, row),
    });
    let zones = [
        row("put-100", Load::PutCost(100.0), At::All),
        row("put-200", Load::PutCost(200.0), At::All),
        row("put-500", Load::PutCost(500.0), At::All),
    ];
    let far = [within(2.0, row("put", Load::FarPut, At::Leader))];
    let site = |name, title, members_count, [round_trip, sync]: [u64; 2], rows: &[Row]| Site {
        name,
        title,
        members_count,
        round_trip: Duration::from_millis(round_trip),
        sync: Duration::from_millis(sync),
        rows: rows.to_vec(),
    };
    vec![
        site("regions", "Three regions", 3, [60, 2], &regions),
        site("five", "Five regions", 5, [60, 2], &calls),
        site("zones", "Three zones", 3, [2, 2], &zones),
        site("disk", "Three zones, slow disks", 3, [2, 15], &calls[..2]),
        site("far", "A far client puts 1.4 MB", 1, [200, 2], &far),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_chosen_by_the_start_of_their_names() {
        let sites = chosen(&["regions-get".into(), "far".into()]).unwrap();
        let counts: Vec<_> = sites.iter().map(|it| (it.name, it.rows.len())).collect();
        assert_eq!(counts, [("regions", 2), ("far", 1)]);
        assert_eq!(chosen(&[]).unwrap().len(), 5);
        let error = chosen(&["far".into(), "moon".into()]).unwrap_err();
        assert!(error.to_string().contains("zones-put-100"), "{error}");
    }
}
