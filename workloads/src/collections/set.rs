//! Adds elements to sets, and reads whole sets. An element whose addition was acknowledged must
//! never be lost.
//!
//! Each element is added once. At the end, after a pause, every set is read at every node.

use tribunal_results::OperationKind;

use crate::collections::objects::{ObjectLoad, ObjectLoadKind, Options};
use crate::generator::Seed;
use crate::workload::{LoadContext, TypedWorkload, WorkloadGenerators};

earlier_names!(collections::set);

/// The set workload.
pub struct SetWorkload;

impl TypedWorkload for SetWorkload {
    type Options = Options;

    const NAME: &'static str = "set";
    const ABOUT: &'static str = "additions of unique elements to sets, and reads of all elements";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Add, OperationKind::Members];
    const CHECKERS: &'static [&'static str] = &["set", "set-full", "convergence"];

    fn program(options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        let seed = Seed::new(context.seed).named("set");
        let families = vec![ObjectLoadKind::Set { removes: false }];
        ObjectLoad::build_generators(families, seed, &options, context)
    }
}
