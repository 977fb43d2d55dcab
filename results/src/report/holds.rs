//! The *holds* of an anomaly: the periods in which clients held its lock or its permits, and when
//! those periods conflicted.

use std::fmt::Write as _;

use super::scale::TimeAxis;
use crate::verdict::held::HoldTimes;
use crate::{Call, Nanos, Verdict};

/// The height of the permit curve and the space above it, in pixels.
const HEIGHT: f64 = 34.0;
const TOP_MARGIN: f64 = 20.0;
/// A step of the permit curve is labelled with its number of permits only if it is at least this
/// many pixels wide.
const NUMBER_WIDTH_MIN: f64 = 12.0;

/// The holds that the checker recorded for the calls of one anomaly.
pub(super) struct AnomalyHolds {
    held: HoldTimes,
    limit: u64,
    /// Each change in the number of permits held, as its time and the new number. Empty for a lock.
    steps: Vec<(Nanos, u64)>,
}

impl AnomalyHolds {
    /// Selects from a checker's verdict the holds that `calls` acquired, and the permit curve that goes
    /// with them.
    pub(super) fn new(verdict: &Verdict, calls: &[&Call]) -> Self {
        let mut held = verdict.held.clone();
        held.retain(|index, _| calls.iter().any(|call| call.invoked.index == *index));
        let permits = &verdict.permits;
        // The permit curve belongs to the grant that exceeded the limit, which completed last.
        let last_call = calls.iter().max_by_key(|call| call.completed);
        let steps = last_call.and_then(|call| permits.steps.get(&call.invoked.index));
        Self {
            held,
            limit: permits.limit,
            steps: steps.cloned().unwrap_or_default(),
        }
    }

    /// The start and end of the hold that `call` acquired.
    pub(super) fn hold_interval(&self, call: &Call) -> Option<(Nanos, Nanos)> {
        self.held.get(&call.invoked.index).copied()
    }

    /// Iterates over all holds, each as the index of the acquiring call, the start time and the end
    /// time.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, Nanos, Nanos)> {
        let holds = self.held.iter();
        holds.map(|(index, (from, until))| (*index, *from, *until))
    }

    /// The interval in which several clients held the lock, or more permits were held than exist.
    pub(super) fn violation_span(&self) -> Option<(Nanos, Nanos)> {
        // Intersect all holds: from the latest start to the earliest end.
        let holds = self.held.values().copied();
        let overlap = holds.reduce(|a, b| (a.0.max(b.0), a.1.min(b.1)))?;
        if self.steps.is_empty() {
            return (overlap.0 < overlap.1).then_some(overlap);
        }
        // The most recent grant made the number of held permits exceed the limit. The violation
        // lasts until that number is within the limit again.
        let since = self.steps.partition_point(|(time, _)| *time < overlap.0);
        let rest = self.steps.get(since..)?;
        let (from, _) = rest.first().filter(|(_, held)| *held > self.limit)?;
        let until = rest.iter().find(|(_, held)| *held <= self.limit);
        Some((*from, until.map_or(Nanos::MAX, |(time, _)| *time)))
    }
}

pub(super) struct PermitCurve {
    pub path: String,
    /// The y position and the label of the permit limit.
    pub limit: (f64, String),
    /// The position and value of each step's label, and whether the value exceeds the limit.
    pub numbers: Vec<(f64, f64, u64, bool)>,
}

impl PermitCurve {
    /// Draws the curve below the lanes, and moves `bottom` down to make room for it.
    pub(super) fn draw_below_lanes(
        bottom: &mut f64,
        holds: &AnomalyHolds,
        scale: &TimeAxis,
    ) -> Option<Self> {
        let peak = holds.steps.iter().map(|(_, held)| *held).max()?;
        let baseline = *bottom + TOP_MARGIN + HEIGHT;
        #[expect(
            clippy::cast_precision_loss,
            reason = "precision loss is harmless: the result is a pixel position"
        )]
        let y = |held: u64| baseline - HEIGHT * (held as f64 / peak.max(holds.limit).max(1) as f64);
        let mut curve = Self {
            path: String::new(),
            limit: (y(holds.limit), holds.limit.to_string()),
            numbers: Vec::new(),
        };
        let ends = holds
            .steps
            .iter()
            .skip(1)
            .map(|(time, _)| scale.time_to_x(*time));
        for ((time, held), end) in holds.steps.iter().zip(ends.chain([scale.right_edge()])) {
            let (x, y) = (scale.time_to_x(*time), y(*held));
            let command = if curve.path.is_empty() { 'M' } else { 'L' };
            let _infallible = write!(curve.path, "{command}{x:.1} {y:.1}H{end:.1}");
            if end - x >= NUMBER_WIDTH_MIN {
                let middle = f64::midpoint(x, end);
                let too_many = *held > holds.limit;
                curve.numbers.push((middle, y - 4.0, *held, too_many));
            }
        }
        *bottom = baseline + 6.0;
        Some(curve)
    }
}
