//! How far a long piece of work has come.

/// One step of the work; told often, shown as often as the caller likes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// What is done, with its object: `copying /data/m1`.
    pub step: String,
    /// How much of it is done.
    pub done: u64,
    /// Of how much; 0 if that is not known.
    pub total: u64,
    /// What is counted.
    pub unit: &'static str,
}

/// Where progress goes.
pub type Told<'a> = &'a mut dyn FnMut(&Progress);

impl Progress {
    /// The beginning of a step.
    pub(crate) fn new(step: String, total: u64, unit: &'static str) -> Self {
        Self {
            step,
            done: 0,
            total,
            unit,
        }
    }

    /// Adds to what is done and tells.
    pub(crate) fn advance(&mut self, amount: u64, told: Told<'_>) {
        self.done += amount;
        // Totals of bytes are estimates, which leave out framing, small tables or holes.
        if self.total > 0 {
            self.total = self.total.max(self.done);
        }
        told(self);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimated_total_is_never_below_what_is_done() {
        for (total, expected) in [(274, 1264), (2000, 2000), (0, 0)] {
            let mut seen = (0, 0);
            let mut progress = Progress::new(String::new(), total, "bytes");
            progress.advance(1264, &mut |it| seen = (it.done, it.total));
            assert_eq!(seen, (1264, expected));
        }
    }
}
