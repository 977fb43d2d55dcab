//! Renders proofs as sentences.

use tribunal_results::verdict::proof::{Fact, FactKind, KeptOrder, Proof, Quantity};
use tribunal_results::{Answer, Call, OperationKind, Outcome, Scalar};

use super::explain::{
    call_name, call_with_result, describe_interval, describe_invoke, describe_return, end_time,
    format_seconds,
};

/// The maximum number of facts in an explanation; more would be unreadable.
const FACTS_MAX: usize = 24;
/// The maximum number of other calls that a sentence lists to show how a quantity, such as a number
/// of held permits, was computed.
const SUPPORTING_CALLS_MAX: usize = 8;

/// Describes each call and its timing. Used when there is no proof.
pub(crate) fn describe_calls(calls: &[&Call]) -> Vec<String> {
    let mut calls = calls.to_vec();
    calls.sort_by_key(|call| call.invoked.index);
    calls.dedup_by_key(|call| call.invoked.index);
    let more = calls.len().saturating_sub(FACTS_MAX);
    let sentences = calls
        .iter()
        .take(FACTS_MAX)
        .map(|call| match call.is_info() {
            _ if !call.is_recorded() => format!("Before the history began: {}.", call.operation),
            true => {
                let call_was_invoked = describe_invoke(call);
                format!("{call_was_invoked}; it may have taken effect at any time after that.")
            }
            false => format!("{}.", describe_interval(call)),
        });
    let more = (more > 0).then(|| format!("{more} more calls are not listed."));
    sentences.chain(more).collect()
}

/// Describes each transaction of a proof, then each fact. `find_call` looks up the call of an event.
pub(crate) fn describe_proof<'a>(
    proof: &Proof,
    find_call: impl Fn(u64) -> Option<&'a Call>,
) -> Vec<String> {
    let (mut steps, mut facts): (Vec<String>, Vec<String>) = (Vec::new(), Vec::new());
    for fact in &proof.facts {
        let calls = fact.calls.iter().map(|event| find_call(*event));
        let Some(calls) = calls.collect::<Option<Vec<&Call>>>() else {
            continue;
        };
        let transactions = calls.iter().filter(|call| is_transaction(call));
        steps.extend(transactions.map(|call| format!("{}.", describe_return(call))));
        facts.extend(describe_fact(fact, &calls));
    }
    // A transaction can take part in several facts; describe it only once.
    let mut sentences: Vec<String> = Vec::new();
    for sentence in steps.into_iter().chain(facts) {
        if !sentences.contains(&sentence) {
            sentences.push(sentence);
        }
    }
    let more = sentences.len().saturating_sub(FACTS_MAX);
    sentences.truncate(FACTS_MAX);
    sentences.extend((more > 0).then(|| format!("{more} more steps are not listed.")));
    sentences
}

fn describe_conflict(calls: &[&Call]) -> String {
    let answers: Vec<String> = calls.iter().map(|call| describe_return(call)).collect();
    match answers.as_slice() {
        [answer] => format!("{answer}: a correct system cannot return this result."),
        // Do not repeat the results of transactions: `describe_proof` has already listed them.
        _ if calls.iter().all(|call| is_transaction(call)) => {
            "These results contradict each other.".to_owned()
        }
        _ => format!(
            "{}: these results contradict each other.",
            answers.join("; ")
        ),
    }
}

const fn is_transaction(call: &Call) -> bool {
    call.operation.kind().is_transaction()
}

/// Returns a short name for a call, for use in a sentence. It includes the call's result, except
/// for operations whose results can be long. The name of a read also includes its completion time.
fn call_label(call: &Call) -> String {
    match call.operation.kind() {
        OperationKind::Txn | OperationKind::TableTxn => call_name(call),
        OperationKind::Read => format!(
            "{} ({})",
            call_with_result(call),
            format_seconds(end_time(call))
        ),
        OperationKind::Members | OperationKind::Elements | OperationKind::Rows => {
            format!("p{}'s {}", call.process, call.operation)
        }
        _ => call_with_result(call),
    }
}

/// Describes an observed quantity and the limit that it violates.
fn describe_amount(fact: &Fact, shown: &Scalar, limit: &Scalar) -> String {
    let extreme = match fact.fact {
        FactKind::TooMuch => "maximum",
        _ => "minimum",
    };
    let label = match fact.quantity {
        Some(Quantity::Total) => {
            return format!("the balances add up to {shown}, but must add up to exactly {limit}");
        }
        Some(Quantity::Balance) => "an account has a balance of",
        Some(Quantity::Permits) => "the number of permits held is at least",
        Some(Quantity::Releases) => "the number of locks or permits that the client released is",
        Some(Quantity::Entries) => "the re-entry depth is",
        Some(Quantity::FreePermits) => "the number of permits that earlier requests left free is",
        Some(Quantity::LostElements) => "the number of elements that were never dequeued is",
        Some(Quantity::Rows) => "the number of rows that no acknowledged insert explains is",
        Some(Quantity::Age) => "the age of the value in milliseconds is",
        Some(Quantity::Staleness) => "the staleness of the result in milliseconds is",
        Some(Quantity::Count | Quantity::Reported) | None => "the value is",
    };
    format!("{label} {shown}, but the {extreme} possible is {limit}")
}

/// Describes a fact in one sentence; `None` if it lacks the calls or values that its kind needs.
fn describe_fact(fact: &Fact, calls: &[&Call]) -> Option<String> {
    let names: Vec<String> = calls.iter().map(|call| call_label(call)).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let key = fact.key.as_ref().map_or(String::new(), Scalar::to_string);
    Some(
        match (fact.fact, names.as_slice(), fact.values.as_slice()) {
            (FactKind::RealTime, [first, second], _) => {
                let (end, begin) = (end_time(calls[0]), calls[1].invoked.time);
                let (end, begin) = (format_seconds(end), format_seconds(begin));
                format!("{first} had returned at {end}, before {second} was invoked at {begin}.")
            }
            (FactKind::SameClient, [first, second], _) => {
                format!("{first} came before {second} in the same session.")
            }
            (FactKind::ReadFrom, [first, second], [value]) => match is_transaction(calls[1]) {
                true => format!("{second} read {value} from {key}, which {first} wrote."),
                false => format!("{second} returned what {first} wrote."),
            },
            (FactKind::Replaced, [first, second, by], [old, new]) if second == by => {
                format!(
                    "{second} read {old} from {key}, which {first} wrote, and replaced it by {new}."
                )
            }
            (FactKind::Replaced, [first, second, by], [old, new]) => format!(
                "{by} shows {old} before {new} in {key}, so {first}, which wrote {old}, came before \
                 {second}, which wrote {new}."
            ),
            (FactKind::Missed, [first, second, ..], [value]) => match calls[0].operation.kind() {
                OperationKind::Read | OperationKind::Cas => {
                    format!("{first} did not see {second}, so the former call must come first.")
                }
                _ => format!("{first} did not see {value} in {key}, which {second} wrote."),
            },
            (FactKind::Overwritten, [first, second, read], _) => format!(
                "{read} came after {first} but returned what {second} wrote, so {first} would have to precede {second}."
            ),
            (FactKind::Older, [first, second, ..], [value]) => {
                format!("{first} does not show {value} in {key}, although {second} shows it.")
            }
            (FactKind::Older, [first, second], _) => {
                format!("{first} has a smaller token than {second}.")
            }
            (FactKind::Newer, [first, second], [value]) => format!(
                "{second} returned {value}, which no client had begun to write when {first} returned."
            ),
            (FactKind::NoOrder | FactKind::NoSnapshots, ..) => {
                let kept = match fact.keeps? {
                    KeptOrder::Nothing => "",
                    KeptOrder::Clients => " that respects each client's order",
                    KeptOrder::RealTime => " that respects real time",
                };
                format!("No order of these operations{kept} explains their results.")
            }
            _ => return describe_other_fact(fact, calls),
        },
    )
}

/// Returns a clause that says which client held a lock and since when, such as `p3 held a (token 7)
/// from 1.200 s, when its acquire was answered (n2)` for the lock `a`.
fn describe_hold(grant: &Call) -> String {
    let token = match &grant.outcome {
        Outcome::Ok(Answer::Grant(grant)) => grant.fencing(),
        _ => None,
    };
    let token = token.map_or_else(String::new, |token| format!(" (token {token})"));
    let node = grant.node.as_ref().map(|node| format!(" ({node})"));
    let node = node.unwrap_or_default();
    let lock = grant
        .operation
        .key()
        .map_or_else(String::new, Scalar::to_string);
    let (process, operation) = (grant.process, grant.operation.kind().name());
    let time = format_seconds(end_time(grant));
    format!("p{process} held {lock}{token} from {time}, when its {operation} was answered{node}")
}

/// Describes the facts that [`describe_fact`] does not cover: impossible results, and facts about
/// locks.
fn describe_other_fact(fact: &Fact, calls: &[&Call]) -> Option<String> {
    let names: Vec<String> = calls.iter().map(|call| call_label(call)).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let key = fact.key.as_ref().map_or(String::new(), Scalar::to_string);
    let answers = || {
        calls
            .iter()
            .map(|call| describe_return(call))
            .collect::<Vec<_>>()
    };
    Some(
        match (fact.fact, names.as_slice(), fact.values.as_slice()) {
            (FactKind::Granted, [first, second, ..], _) => format!(
                "{first} was granted before {second}, which still held {key} when it returned at {time}.",
                time = format_seconds(end_time(calls[1]))
            ),
            (FactKind::Queued, [_, _, request, overtaker], _) => format!(
                "{request} was already in the queue of {key} at {queued}, before {overtaker} was invoked at {invoked}.",
                queued = format_seconds(end_time(calls[2])),
                invoked = format_seconds(calls[3].invoked.time)
            ),
            (FactKind::Unwritten, [read], [value]) => {
                format!("No client had begun to write {value} when {read} returned.")
            }
            (FactKind::Unwritten, [_, _], [value]) => format!(
                "{write_was_invoked} and was refused at {time}, and no other client had begun to write {value}.",
                write_was_invoked = describe_invoke(calls[1]),
                time = format_seconds(end_time(calls[1]))
            ),
            (FactKind::Repeated, _, [value]) => format!(
                "{value} was returned more often than it was added or issued: {}.",
                answers().join("; ")
            ),
            (FactKind::Repeated, ..) => {
                format!("{}: both got the same token.", answers().join("; "))
            }
            (FactKind::Differ, ..) => describe_conflict(calls),
            (FactKind::TooMuch | FactKind::TooLittle, [_, others @ ..], [shown, limit]) => {
                let more = others.len().saturating_sub(SUPPORTING_CALLS_MAX);
                let others = others.get(..others.len() - more).unwrap_or_default();
                let others = match (others.join("; "), more) {
                    (none, _) if none.is_empty() => none,
                    (others, 0) => format!(" The other calls involved are: {others}."),
                    (others, more) => {
                        format!(" The other calls involved are: {others} (and {more} more).")
                    }
                };
                let amount = describe_amount(fact, shown, limit);
                format!("{}: {amount}.{others}", describe_return(calls[0]))
            }
            (FactKind::Held, [_, renewals @ ..], [Scalar::Int(time)]) => {
                let renewals = renewals.iter().map(|by| format!(", renewed by {by}"));
                // The fact's time is the instant at which two holds began to overlap, not the end
                // of this hold. Mention it only if it differs from the time of the grant.
                let instant = format_seconds(u64::try_from(*time).unwrap_or_default());
                let still = if instant == format_seconds(end_time(calls[0])) {
                    String::new()
                } else {
                    format!(", and still at {instant}")
                };
                let (hold, renewals) = (describe_hold(calls[0]), renewals.collect::<String>());
                format!("{hold}{still}{renewals}.")
            }
            _ => return None,
        },
    )
}
