//! Follows the counters of all of etcd's voters through one cut, up to its fence.

use std::collections::BTreeMap;

use futures_util::future::{OptionFuture, join_all};
use quoin_proto::etcdserverpb::Member;

use super::{Link, census::Census, lull::Lull};
use crate::error::{Error, Result};

/// A voter of etcd, with its position in `--follow` if it answers there.
pub(crate) type Voter = (Member, Option<usize>);

/// A voter's counters; `None` if it has no position.
pub(crate) type Reading = Option<Result<Census>>;

/// Knows no client from before its first readings, because that one may have been moved.
#[derive(Clone, Debug)]
pub(crate) struct Lookout {
    pub(crate) voters: Vec<Voter>,
    /// By member id.
    lulls: BTreeMap<u64, Lull>,
}

impl Lookout {
    pub(crate) fn new(voters: Vec<Voter>) -> Self {
        let lulls = BTreeMap::new();
        Self { voters, lulls }
    }

    /// Reads all voters at once. Each reading comes with whether it rules another client out.
    pub(crate) async fn read(&mut self, link: &Link) -> Vec<(Reading, bool)> {
        let take = |position: Option<usize>| position.map(|it| Census::take(link, it));
        let readings = join_all(self.voters.iter().map(|it| OptionFuture::from(take(it.1)))).await;
        let judge = |(reading, (member, _)): (Reading, &Voter)| match reading {
            Some(Ok(census)) => (reading, Lull::extend_in(&mut self.lulls, member.id, census)),
            _ => (reading, false),
        };
        readings.into_iter().zip(&self.voters).map(judge).collect()
    }

    /// The last reading. etcd grants no lease behind the fence, so this one leaves no gap.
    pub(crate) async fn confirm(mut self, link: &Link) -> Result<()> {
        for (reading, is_quiet) in self.read(link).await {
            reading.transpose()?;
            if !is_quiet {
                return Err(Error::Fence(
                    "another client has just granted or renewed a lease at etcd",
                ));
            }
        }
        Ok(())
    }
}
