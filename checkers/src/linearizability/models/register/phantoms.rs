//! Finds reads of values that the register cannot have held.

use rustc_hash::FxHashMap;
use tribunal_results::Call;

use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain;
use crate::history::normal::{OPEN, ObjectHistory, ObjectOperation};
use crate::linearizability::exact::register::{ABSENT, RegisterStep, ValueId};

/// Finds reads of values that had not been written, and returns each with its row index. This gives
/// a clearer report than a search, which could only say that no linearization exists.
pub(crate) fn find_phantoms<'a>(
    register: &ObjectHistory,
    calls: &'a [Call],
) -> Vec<(usize, AnomalyFinding<'a>)> {
    let call = |place: u32| calls.get(place as usize);
    // The first write of each value.
    let mut writers: Vec<Option<ObjectOperation>> = vec![None; register.numbers()];
    for row in register.rows() {
        let value = RegisterStep::from_operation(&row).and_then(RegisterStep::introduced_value);
        if let Some(writer) = value.and_then(|value| writers.get_mut(value as usize)) {
            writer.get_or_insert(row);
        }
    }
    let refused = register.refused().iter().rev();
    let refused: FxHashMap<ValueId, u32> = refused
        .map(|refusal| (refusal.value, refusal.place))
        .collect();
    let phantom = |(at, row): (usize, ObjectOperation)| {
        let value = RegisterStep::from_operation(&row)?
            .required_value()
            .filter(|value| *value != ABSENT)?;
        let writer = writers.get(value as usize).copied().flatten();
        // This is no phantom read if the operation never returned, or if a write of the value was
        // called before it returned.
        if row.ret == OPEN || writer.is_some_and(|writer| writer.call < row.ret) {
            return None;
        }
        let failed = refused.get(&value).and_then(|place| call(*place));
        let failed = failed.filter(|call| call.invoked.index < u64::from(row.ret));
        let later = writer.and_then(|writer| call(writer.place));
        let finding = describe_phantom(&register.show(value), call(row.place)?, failed, later);
        Some((at, finding))
    };
    register.rows().enumerate().filter_map(phantom).collect()
}

fn describe_phantom<'a>(
    value: &str,
    observer: &'a Call,
    failed_write: Option<&'a Call>,
    later_write: Option<&'a Call>,
) -> AnomalyFinding<'a> {
    let observation = explain::describe_result(observer);
    let (name, reason) = match (failed_write, later_write) {
        (Some(failed_write), _) => {
            let failed_write = format!("p{}'s {}", failed_write.process, failed_write.operation);
            (
                "aborted-read",
                format!("although {failed_write} had failed"),
            )
        }
        (None, Some(_)) => (
            "phantom-read",
            format!("before any client had written {value}"),
        ),
        (None, None) => ("phantom-read", format!("but {value} was never written")),
    };
    let calls = [Some(observer), failed_write, later_write];
    AnomalyFinding {
        name,
        sentence: format!("{observation}, {reason}"),
        calls: calls.into_iter().flatten().collect(),
        remarks: Vec::new(),
    }
}
