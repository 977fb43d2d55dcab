//! Random histories of one register, for tests.

use crate::linearizability::engine::TimedStep;
use crate::linearizability::exact::register::{ABSENT, RegisterStep, ValueId};

/// A linear congruential generator (Knuth's MMIX constants).
struct Lcg(u64);

impl Lcg {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

/// Generates a history with unique values, in which about `wrong_percent` of the results are wrong.
pub(crate) fn random_history(
    seed: u64,
    op_count: u64,
    time_spread: u64,
    wrong_percent: u64,
) -> Vec<TimedStep<RegisterStep>> {
    let mut lcg = Lcg(seed);
    let (indeterminate_percent, cas) = ([0, 10, 40][lcg.below(3) as usize], lcg.below(80));
    let mut drafts = Vec::new();
    for id in 0..op_count {
        let instant = id * 4 + lcg.below(4);
        let call = instant.saturating_sub(lcg.below(time_spread));
        let ret = instant + 1 + lcg.below(time_spread);
        let is_indeterminate = lcg.below(100) < indeterminate_percent;
        drafts.push((instant, call, (!is_indeterminate).then_some(ret)));
    }
    drafts.sort_unstable();
    let (mut state, mut values, mut ops) = (ABSENT, 0, Vec::new());
    for (id, (_, call, ret)) in drafts.into_iter().enumerate() {
        let any = lcg.below(values + 1) as ValueId;
        let seen = if lcg.below(100) < wrong_percent {
            any
        } else {
            state
        };
        let (is_read, is_cas) = (lcg.below(100) < 55, lcg.below(100) < cas);
        let step = match (is_read, is_cas && seen != ABSENT) {
            (true, _) => RegisterStep::Read(seen),
            (false, is_cas) => {
                values += 1;
                let value = values as ValueId;
                if is_cas {
                    RegisterStep::Cas(seen, value)
                } else {
                    RegisterStep::Write(value)
                }
            }
        };
        if ret.is_some() || lcg.below(2) == 0 {
            state = step.value_after();
        }
        let stamp = |time: u64| time * 100 + id as u64;
        let ret = ret.map(|ret| stamp(ret) + 50);
        if ret.is_some() || step.written_value().is_some() {
            let call = stamp(call);
            ops.push(TimedStep {
                call,
                ret,
                step,
                unobserved: false,
            });
        }
    }
    ops.sort_by_key(|op| op.call);
    ops
}

/// Maps the values of a history onto only `value_count` distinct ones.
pub(crate) fn with_repeated_values(
    ops: Vec<TimedStep<RegisterStep>>,
    value_count: ValueId,
) -> Vec<TimedStep<RegisterStep>> {
    let fold = |value: ValueId| {
        if value == ABSENT {
            ABSENT
        } else {
            1 + value % value_count
        }
    };
    ops.into_iter()
        .map(|op| TimedStep {
            step: match op.step {
                RegisterStep::Read(value) => RegisterStep::Read(fold(value)),
                RegisterStep::Write(value) => RegisterStep::Write(fold(value)),
                RegisterStep::Cas(from, to) => RegisterStep::Cas(fold(from), fold(to)),
                RegisterStep::Not(value) => RegisterStep::Not(fold(value)),
            },
            ..op
        })
        .collect()
}
