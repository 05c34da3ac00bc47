//! What a round that goes on looks like from outside.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::{plan::Planned, recorder::Recorder, workloads::Workload};

/// A round, for whoever shows progress. Clones are the same.
#[derive(Clone, Debug, Default)]
pub struct Live(Arc<Mutex<Option<Going>>>);

#[derive(Clone, Debug)]
struct Going {
    workload: Workload,
    recorder: Arc<Recorder>,
    plan: Vec<Planned>,
    began: Instant,
    length: Duration,
}

impl Live {
    pub(super) fn begin(
        &self,
        workload: Workload,
        recorder: &Arc<Recorder>,
        plan: &[Planned],
        length: Duration,
    ) {
        *self.0.lock() = Some(Going {
            workload,
            recorder: Arc::clone(recorder),
            plan: plan.to_vec(),
            began: Instant::now(),
            length,
        });
    }

    pub(super) fn end(&self) {
        *self.0.lock() = None;
    }

    /// A line about it; nothing is under way if there is none.
    #[must_use]
    pub fn line(&self) -> Option<String> {
        let going = self.0.lock().clone()?;
        let (passed, length) = (going.began.elapsed(), going.length);
        let (answered, open) = going.recorder.counts();
        let now = going.plan.iter();
        let now = now.filter(|planned| planned.from <= passed && passed < planned.to);
        let now: Vec<_> = now.map(|planned| planned.fault.name()).collect();
        let what = match (now.is_empty(), passed > length) {
            (false, _) => now.join(", "),
            (true, false) => "no fault".to_owned(),
            (true, true) => "healing, then judging".to_owned(),
        };
        Some(format!(
            "{} {:.0} of {:.0} s, {answered} answered, {open} not: {what}",
            going.workload,
            passed.as_secs_f64(),
            length.as_secs_f64(),
        ))
    }
}
