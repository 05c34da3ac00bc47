//! Cuts the collector's candidates into runs of neighbours, until a checkpoint's budget is spent.

use quoin_base::revision::Revision;

use super::block_life::BlockLife;
use super::collect::{Effort, VICTIMS_MAX, Victim};
use crate::backend::format::block::BLOCK_BYTES_MAX;

/// So many small neighbours are merged even if they do not fill a block: each
/// record is copied at most once per factor of 16.
const SMALL_RUN_BLOCKS: usize = 16;

pub(super) struct Runs {
    effort: Effort,
    left_bytes: u64,
    run: Run,
    pub(super) done: Vec<Vec<Victim>>,
    /// Victims in `done`.
    done_count: usize,
    /// The first block for which the budget did not suffice.
    pub(super) left_out: Option<Revision>,
}

#[derive(Default)]
struct Run {
    victims: Vec<Victim>,
    live_bytes: u64,
    has_sparse: bool,
}

impl Runs {
    pub(super) fn new(effort: Effort) -> Self {
        Self {
            effort,
            left_bytes: effort.budget_bytes,
            run: Run::default(),
            done: Vec::new(),
            done_count: 0,
            left_out: None,
        }
    }

    /// Takes the next block of the run; `None` ends the run.
    pub(super) fn visit(&mut self, life: Option<&BlockLife>) {
        let victims_count = self.run.victims.len() + self.done_count;
        let Some(life) = life else {
            return self.end_run();
        };
        if life.live_bytes() > self.left_bytes || victims_count >= VICTIMS_MAX {
            self.left_out.get_or_insert(life.entry.first);
            return self.end_run();
        }
        self.left_bytes -= life.live_bytes();
        self.run.live_bytes += life.live_bytes();
        self.run.has_sparse |= life.is_sparse(self.effort.live_percent_min);
        self.run.victims.push(Victim {
            entry: life.entry,
            dead: life.dead.clone(),
        });
    }

    fn end_run(&mut self) {
        let run = std::mem::take(&mut self.run);
        let is_enough = self.effort.is_full()
            || run.live_bytes >= BLOCK_BYTES_MAX as u64
            || run.victims.len() >= SMALL_RUN_BLOCKS;
        if run.has_sparse || (run.victims.len() > 1 && is_enough) {
            self.done_count += run.victims.len();
            self.done.push(run.victims);
        } else {
            self.left_bytes += run.live_bytes;
        }
    }
}
