//! Proofs in words.

use tribunal_results::verdict::proof::{Fact, FactKind, KeptOrder, Proof, Quantity};
use tribunal_results::{Answer, Call, OperationKind, Outcome, Scalar};

use super::explain::{ended, invoked, lasted, name, returned, seconds, whose};

/// More facts than this are no explanation.
const FACTS_MAX: usize = 24;
/// The most calls that a number is said to follow from.
const OTHERS_MAX: usize = 8;

/// What calls did and when: all that can be said without a proof.
pub(crate) fn describe_calls(calls: &[&Call]) -> Vec<String> {
    let mut calls = calls.to_vec();
    calls.sort_by_key(|call| call.invoked.index);
    calls.dedup_by_key(|call| call.invoked.index);
    let more = calls.len().saturating_sub(FACTS_MAX);
    let told = calls
        .iter()
        .take(FACTS_MAX)
        .map(|call| match call.is_info() {
            _ if !call.is_recorded() => format!("Before the history began: {}.", call.operation),
            true => format!(
                "{}; it may have taken effect at any time after that.",
                invoked(call)
            ),
            false => format!("{}.", lasted(call)),
        });
    let more = (more > 0).then(|| format!("And {more} more."));
    told.chain(more).collect()
}

/// What each transaction did, then a sentence for each fact. `find` gives the call of an event.
pub(crate) fn sentences<'a>(proof: &Proof, find: impl Fn(u64) -> Option<&'a Call>) -> Vec<String> {
    let (mut steps, mut facts): (Vec<String>, Vec<String>) = (Vec::new(), Vec::new());
    for fact in &proof.facts {
        let calls = fact.calls.iter().map(|event| find(*event));
        let Some(calls) = calls.collect::<Option<Vec<&Call>>>() else {
            continue;
        };
        let transactions = calls.iter().filter(|call| is_transaction(call));
        steps.extend(transactions.map(|call| format!("{}.", returned(call))));
        facts.extend(describe_fact(fact, &calls));
    }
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

const fn is_transaction(call: &Call) -> bool {
    call.operation.kind().is_transaction()
}

/// The call with its answer, unless that may be long; a read also with its time.
fn call_label(call: &Call) -> String {
    match call.operation.kind() {
        OperationKind::Txn | OperationKind::TableTxn => name(call),
        OperationKind::Read => format!("{} ({})", whose(call), seconds(ended(call))),
        OperationKind::Members | OperationKind::Elements | OperationKind::Rows => {
            format!("p{}'s {}", call.process, call.operation)
        }
        _ => whose(call),
    }
}

/// What a call shows of a quantity, and the limit.
fn describe_amount(fact: &Fact, shown: &Scalar, limit: &Scalar) -> String {
    let most = match fact.fact {
        FactKind::TooMuch => "most",
        _ => "least",
    };
    let what = match fact.quantity {
        Some(Quantity::Total) => {
            return format!("the balances add up to {shown}, but must add up to exactly {limit}");
        }
        Some(Quantity::Balance) => "an account is worth",
        Some(Quantity::Permits) => "permits held, at least:",
        Some(Quantity::Releases) => "released",
        Some(Quantity::Entries) => "entered at once",
        Some(Quantity::FreePermits) => "permits that earlier requests left free:",
        Some(Quantity::LostElements) => "elements that never came out:",
        Some(Quantity::Rows) => "rows of unknown origin:",
        Some(Quantity::Age) => "milliseconds since the value was written:",
        Some(Quantity::Staleness) => "milliseconds since the answer was outdated:",
        Some(Quantity::Count | Quantity::Reported) | None => "it shows",
    };
    format!("{what} {shown}, and {limit} is the {most} that is possible")
}

/// The fact in words; `None` if it has not the calls and values that it needs.
fn describe_fact(fact: &Fact, calls: &[&Call]) -> Option<String> {
    let names: Vec<String> = calls.iter().map(|call| call_label(call)).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let key = fact.key.as_ref().map_or(String::new(), Scalar::to_string);
    Some(
        match (fact.fact, names.as_slice(), fact.values.as_slice()) {
            (FactKind::RealTime, [first, then], _) => {
                let (end, begin) = (ended(calls[0]), calls[1].invoked.time);
                let (end, begin) = (seconds(end), seconds(begin));
                format!("{first} had returned at {end}, before {then} was invoked at {begin}.")
            }
            (FactKind::SameClient, [first, then], _) => {
                format!("{first} came before {then} in the same session.")
            }
            (FactKind::ReadFrom, [first, then], [value]) => match is_transaction(calls[1]) {
                true => format!("{then} read {value} from {key}, which {first} wrote."),
                false => format!("{then} returned what {first} wrote."),
            },
            (FactKind::Replaced, [first, then, by], [old, new]) if then == by => {
                format!(
                    "{then} read {old} from {key}, which {first} wrote, and replaced it by {new}."
                )
            }
            (FactKind::Replaced, [first, then, by], [old, new]) => format!(
                "{by} shows {old} before {new} in {key}: so {first}, which wrote the one, came before \
                 {then}, which wrote the other."
            ),
            (FactKind::Missed, [first, then, ..], [value]) => match calls[0].operation.kind() {
                OperationKind::Read | OperationKind::Cas => {
                    format!("{first} did not see {then}, so it came first.")
                }
                _ => format!("{first} lacks {value} in {key}, which {then} wrote."),
            },
            (FactKind::Overwritten, [first, then, read], _) => format!(
                "{read} came after {first} but returned what {then} wrote, so {first} would have to precede {then}."
            ),
            (FactKind::Older, [first, then, ..], [value]) => {
                format!("{first} does not show {value} in {key}, which {then} does.")
            }
            (FactKind::Older, [first, then], _) => {
                format!("{first} has a smaller token than {then}.")
            }
            (FactKind::Newer, [first, then], [value]) => format!(
                "{then} returned {value}, which nobody had begun to write when {first} returned."
            ),
            (FactKind::NoOrder | FactKind::NoSnapshots, ..) => {
                let kept = match fact.keeps? {
                    KeptOrder::Nothing => "",
                    KeptOrder::Clients => " that keeps the order of each client",
                    KeptOrder::RealTime => " that keeps the order of real time",
                };
                format!("No order of these operations{kept} explains their answers.")
            }
            _ => return describe_impossible(fact, calls),
        },
    )
}

/// `p3 held a (token 7) from 1.200 s, when its acquire was answered (n2)`
fn held_since(grant: &Call) -> String {
    let token = match &grant.outcome {
        Outcome::Ok(Answer::Grant(grant)) => grant.fencing(),
        _ => None,
    };
    let token = token.map_or_else(String::new, |token| format!(" (token {token})"));
    let node = grant.node.as_ref().map(|node| format!(" ({node})"));
    format!(
        "p{} held {}{token} from {}, when its {} was answered{}",
        grant.process,
        grant
            .operation
            .key()
            .map_or_else(String::new, Scalar::to_string),
        seconds(ended(grant)),
        grant.operation.kind().name(),
        node.unwrap_or_default()
    )
}

/// The same of facts that cannot be, and of locks.
fn describe_impossible(fact: &Fact, calls: &[&Call]) -> Option<String> {
    let names: Vec<String> = calls.iter().map(|call| call_label(call)).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let key = fact.key.as_ref().map_or(String::new(), Scalar::to_string);
    let all = || calls.iter().map(|call| returned(call)).collect::<Vec<_>>();
    Some(
        match (fact.fact, names.as_slice(), fact.values.as_slice()) {
            (FactKind::Granted, [first, then, ..], _) => format!(
                "{first} was granted before {then}, which still held {key} when it returned at {}.",
                seconds(ended(calls[1]))
            ),
            (FactKind::Queued, [_, _, request, asked], _) => format!(
                "{request} was in the queue of {key} from {} on, before {asked} at {}.",
                seconds(ended(calls[2])),
                seconds(calls[3].invoked.time)
            ),
            (FactKind::Unwritten, [read], [value]) => {
                format!("Nobody had begun to write {value} when {read} returned.")
            }
            (FactKind::Unwritten, [_, _], [value]) => format!(
                "{} and was refused at {}, and nobody else had begun to write {value}.",
                invoked(calls[1]),
                seconds(ended(calls[1]))
            ),
            (FactKind::Repeated, _, [value]) => {
                format!(
                    "{value} was returned more often than it was there: {}.",
                    all().join("; ")
                )
            }
            (FactKind::Repeated, ..) => format!("{}: the same token.", all().join("; ")),
            (FactKind::Differ, [_], _) => {
                format!(
                    "{}: a correct system cannot give this answer.",
                    all().join("")
                )
            }
            // The steps of transactions are listed before the facts.
            (FactKind::Differ, ..) if calls.iter().all(|call| is_transaction(call)) => {
                "These answers contradict each other.".to_owned()
            }
            (FactKind::Differ, ..) => {
                format!("{}: these answers contradict each other.", all().join("; "))
            }
            (FactKind::TooMuch | FactKind::TooLittle, [_, others @ ..], [shown, limit]) => {
                let more = others.len().saturating_sub(OTHERS_MAX);
                let others = others.get(..others.len() - more).unwrap_or_default();
                let others = match (others.join("; "), more) {
                    (none, _) if none.is_empty() => none,
                    (others, 0) => format!(" It follows from {others}."),
                    (others, more) => format!(" It follows from {others}; and {more} more calls."),
                };
                let amount = describe_amount(fact, shown, limit);
                format!("{}: {amount}.{others}", returned(calls[0]))
            }
            (FactKind::Held, [_, kept @ ..], [Scalar::Int(time)]) => {
                let kept = kept.iter().map(|by| format!(", prolonged by {by}"));
                // The proof is about the instant at which the overlap began, not about its end.
                let instant = seconds(u64::try_from(*time).unwrap_or_default());
                let still = if instant == seconds(ended(calls[0])) {
                    String::new()
                } else {
                    format!(", and still at {instant}")
                };
                format!(
                    "{}{still}{}.",
                    held_since(calls[0]),
                    kept.collect::<String>()
                )
            }
            _ => return None,
        },
    )
}
