//! Increments and reads of counters: does each acknowledged increment count at once, and only once?
//!
//! Every other counter is decremented too. At the end, after a pause, every counter is read at
//! every node. With the option `eventual` an increment need not count at once, only in the end.

use tribunal_results::{Nanos, OperationKind};

use crate::collections::objects::{ObjectLoad, ObjectLoadKind, Options};
use crate::generator::Seed;
use crate::workload::{LoadSetting, TypedWorkload, WorkloadGenerators};

earlier_names!(collections::counter);

/// The counter workload.
pub struct CounterWorkload;

impl TypedWorkload for CounterWorkload {
    type Options = Options;

    const NAME: &'static str = "counter";
    const ABOUT: &'static str = "increments of counters, and reads of what they stand at";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Increment, OperationKind::Count];
    const CHECKERS: &'static [&'static str] = &["counter", "convergence"];

    fn judges(options: &Options) -> &'static [&'static str] {
        if options.eventual() {
            &["convergence"]
        } else {
            &["counter"]
        }
    }

    fn extra_finale_time(options: &Options) -> Nanos {
        options.catch_up_time()
    }

    fn program(options: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        let seed = Seed::new(setting.seed).named("counter");
        let families = vec![ObjectLoadKind::Counter { falls: true }];
        ObjectLoad::program(families, seed, &options, setting)
    }
}
