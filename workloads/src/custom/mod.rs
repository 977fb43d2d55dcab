//! The user's own operations, judged by the user's model or rules (`docs/how-to/models.md`).
//!
//! | module | what it does |
//! |---|---|
//! | `argument` | the ways to generate an argument |
//! | `bursts` | the main phase: clients race for the same objects |
//! | `finals` | the final operations, once for each object |
//! | `operation` | the declaration of one operation |
//! | `options` | the options, and their validation |
//! | `overtaking` | steers clients to the object of a delayed call |
//! | `reads` | which read-only operations show the objects that a call has written |

mod argument;
mod bursts;
mod finals;
mod operation;
mod options;
mod overtaking;
mod reads;

use std::sync::{Arc, Mutex};

use tribunal_checkers::custom::{MODEL, RETENTION, RULES};
use tribunal_results::{Assumptions, Nanos, OperationKind};

use self::bursts::BurstGenerator;
use self::finals::{FinalGenerator, FinalOperations};
pub use self::options::CustomOptions;
use crate::ReadBackGoal;
use crate::generator::{Generator, Limit, Seed, StartDelay};
use crate::workload::{LoadContext, TypedWorkload, WorkloadGenerators};

/// The workload's name in suites.
pub const NAME: &str = "custom";

/// The time limit of the final operations. They stop much earlier if the system does not answer.
const FINALS_TIME_MAX: Nanos = 600_000_000_000;
/// If the suite declares no final operation, this many ordinary ones show that the system answers
/// again.
const LAST_OPERATIONS: u64 = 40;

/// The workload of the user's own operations.
pub struct CustomWorkload;

impl TypedWorkload for CustomWorkload {
    type Options = CustomOptions;

    const NAME: &'static str = "custom";
    const ABOUT: &'static str = "your own operations, with or without your own model or rules";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Custom];
    const CHECKERS: &'static [&'static str] = &[MODEL, RULES, RETENTION];
    const CROSS_OBSERVATIONS: u64 = 0;

    fn judges(options: &CustomOptions) -> &'static [&'static str] {
        match (options.model(), options.rules()) {
            (Some(_), None) => &[MODEL],
            (None, Some(_)) => &[RULES],
            (Some(_), Some(_)) => &[MODEL, RULES],
            (None, None) => &[RETENTION],
        }
    }

    fn extra_finale_time(options: &CustomOptions) -> Nanos {
        options.settle_time().saturating_add(FINALS_TIME_MAX)
    }

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        None
    }

    fn program(mut options: CustomOptions, context: &LoadContext<'_>) -> WorkloadGenerators {
        options.bind_nodes(&context.system.nodes, &context.system.client_nodes);
        let settle_time = options.settle_time();
        let finals = Arc::new(Mutex::new(FinalOperations::new(
            options.complete_operations(),
        )));
        let has_finals = options.has_finals();
        let seed = Seed::new(context.seed).named(NAME);
        let main = BurstGenerator::new(options, context, seed, Arc::clone(&finals));
        let finale: Box<dyn Generator> = match has_finals {
            true => Box::new(FinalGenerator::new(finals)),
            false => Box::new(Limit::new(LAST_OPERATIONS, main.continuation())),
        };
        WorkloadGenerators {
            main: Box::new(context.limit_main_phase(main)),
            finale: Box::new(StartDelay::new(settle_time, finale)),
        }
    }
}
