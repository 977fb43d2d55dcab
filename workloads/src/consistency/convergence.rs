//! Write everywhere, settle, read everywhere: do all replicas agree in the end?
//!
//! Registers, sets and counters, as far as the target has them, are updated and read through all
//! nodes, a few at a time, while some threads only read. Every other set and counter only grows, so
//! that a replica that goes back is noticed. At the end, after a pause, every object is read at
//! every node.

use tribunal_results::{Assumptions, OperationKind};

use crate::ReadBackGoal;
use crate::collections::objects::{ObjectLoad, ObjectLoadKind, Options, has_operation};
use crate::generator::Seed;
use crate::workload::{LoadSetting, TypedWorkload, WorkloadGenerators};

earlier_names!(consistency::convergence);

/// The convergence workload.
pub struct ConvergenceWorkload;

impl TypedWorkload for ConvergenceWorkload {
    type Options = Options;

    const NAME: &'static str = "convergence";
    const ABOUT: &'static str = "updates of registers, sets and counters at all nodes; when all is \
                                 settled, reads of each at each node";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Read, OperationKind::Write];
    const USES: &'static [OperationKind] = &[
        OperationKind::Add,
        OperationKind::Remove,
        OperationKind::Members,
        OperationKind::Increment,
        OperationKind::Count,
    ];
    const CHECKERS: &'static [&'static str] = &["convergence", "staleness"];

    /// Replicas may order writes by any clock, but on a single node a client's later write must win.
    fn read_back(_: &Assumptions, nodes: usize) -> Option<ReadBackGoal> {
        Some(if nodes == 1 {
            ReadBackGoal::Visible
        } else {
            ReadBackGoal::Readable
        })
    }

    fn program(options: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        let mut families = vec![ObjectLoadKind::Register];
        if has_operation(setting, OperationKind::Add)
            && has_operation(setting, OperationKind::Members)
        {
            let removes = has_operation(setting, OperationKind::Remove);
            families.push(ObjectLoadKind::Set { removes });
        }
        if has_operation(setting, OperationKind::Increment)
            && has_operation(setting, OperationKind::Count)
        {
            families.push(ObjectLoadKind::Counter { falls: true });
        }
        let seed = Seed::new(setting.seed).named("convergence");
        ObjectLoad::program(families, seed, &options, setting)
    }
}
