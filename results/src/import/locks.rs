//! Interprets Jepsen's `:acquire` and `:release` as operations of locks with owners.
//!
//! Jepsen uses these names for mutexes, reentrant locks and semaphores alike, so the imported history
//! has permits. The lock checkers get a second history, in which each release names the token of its
//! grant. If the file has no fences, holds are numbered, since the checkers count entries by token.
//!
//! After an indeterminate call, a client continues as a new process, but may still hold its lock.
//! Its calls on that hold are attributed to the process that began the hold.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashMap;

use super::edn::EdnValue;
use super::event::{ClientId, ImportedEvent};
use super::permits::find_peak_holds;
use super::times::NewIndexes;
use super::value::{as_pair, get_field};
use crate::history::event::EventType;
use crate::{Answer, Call, History, LockGrant, Operation, OperationKind, Outcome, Scalar};

/// An imported history for the lock checkers. A process may continue after an indeterminate call.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct LockHistory {
    /// The history, with operations of locks instead of permits.
    pub history: History,
    /// Whether the tokens come from the file. Otherwise, they only number the holds.
    pub has_fences: bool,
    /// Whether the file names the owners of locks.
    pub has_owners: bool,
    /// Whether a client acquired a lock that it had not released.
    pub has_reentries: bool,
    /// The number of successful calls that could be checked only in part.
    pub uncertain_calls: u64,
    /// The successful releases of permits by named clients that cannot have held one.
    pub foreign_releases: History,
    /// The largest set of grants of one semaphore that named clients certainly held together.
    pub peak_holds: History,
}

/// The parts of completions that operations on permits cannot store.
#[derive(Clone, Debug, Default)]
pub(super) struct LockAnswers {
    /// By the index of the completion.
    owners: FxHashMap<u64, Owner>,
    /// By the index of the completion.
    fences: FxHashMap<u64, u64>,
    has_names: bool,
    ignored: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Named(EdnValue),
    Process(Option<ClientId>),
}

impl LockAnswers {
    pub(super) fn record_completion(&mut self, index: u64, event: &ImportedEvent) {
        if event.f != "acquire" && event.f != "release" {
            return;
        }
        let value = as_pair(&event.value).map_or(&event.value, |(_, value)| value);
        let (name, fence, parts) = match value {
            EdnValue::Map(map) => (get_field(map, "client"), get_field(map, "fence"), map.len()),
            other => (None, None, usize::from(*other != EdnValue::Nil)),
        };
        let name = name.filter(|name| **name != EdnValue::Nil);
        let fence = match fence {
            // Hazelcast writes 0 or -1 if there is no fence.
            Some(EdnValue::Int(fence)) if *fence > 0 && event.f == "acquire" => {
                Some(fence.unsigned_abs())
            }
            _ => None,
        };
        if event.kind == EventType::Ok {
            self.fences.extend(fence.map(|fence| (index, fence)));
            let used = usize::from(name.is_some()) + usize::from(fence.is_some());
            self.ignored += u64::from(parts > used);
        }
        self.has_names |= name.is_some();
        let owner = match name {
            Some(name) => Owner::Named(name.clone()),
            None => Owner::Process(event.client.clone()),
        };
        self.owners.insert(index, owner);
    }

    pub(super) fn renumber_events(&mut self, new_indexes: &NewIndexes) {
        let renumber = |index: u64| new_indexes.get(&index).copied().unwrap_or(index);
        let owners = std::mem::take(&mut self.owners).into_iter();
        self.owners = owners.map(|(at, owner)| (renumber(at), owner)).collect();
        let fences = std::mem::take(&mut self.fences).into_iter();
        self.fences = fences.map(|(at, fence)| (renumber(at), fence)).collect();
    }

    pub(super) fn warning_notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.ignored > 0 {
            notes.push(format!(
                "ignored values in answers of :acquire and :release: {} (only :client and the \
                 positive :fence of a grant are read)",
                self.ignored
            ));
        }
        if self.has_names || !self.fences.is_empty() {
            notes.push(
                "with --model, only mutual-exclusion, fencing and reentrancy use :fence and :client"
                    .to_owned(),
            );
        }
        notes
    }

    pub(super) fn lock_history(&self, history: &History) -> Option<LockHistory> {
        if self.owners.is_empty() {
            return None;
        }
        let mut result = LockHistory {
            has_fences: !self.fences.is_empty(),
            has_owners: self.has_names,
            ..LockHistory::default()
        };
        let processes = self.describe_processes(history);
        if self.has_names {
            result.peak_holds = find_peak_holds(history, |call| self.find_name(call, &processes));
        }
        result.foreign_releases = self.find_foreign_releases(history, &processes);
        let mut locks: FxHashMap<Scalar, LockState<'_>> = FxHashMap::default();
        let mut history = history.clone();
        history.finalize_calls(true, |call| {
            let (Operation::AcquirePermits { key, .. } | Operation::ReleasePermits { key, .. }) =
                &call.operation
            else {
                return;
            };
            let lock = key.clone();
            let state = locks.entry(lock.clone()).or_default();
            let fence = call
                .completed
                .and_then(|end| self.fences.get(&end.index).copied());
            let holder = state.find_earlier_process(call, fence, &processes);
            let Some(own) = processes.get(&call.process) else {
                return;
            };
            call.process = holder.unwrap_or(call.process);
            for key in state.hold_keys(call.process, &processes) {
                state.continuable.remove(&key);
            }
            if call.operation.kind() == OperationKind::AcquirePermits {
                // An `Acquire` without a ticket is a re-entry.
                call.operation = if state.is_held_by(call.process) {
                    Operation::Acquire { lock, ticket: None }
                } else {
                    Operation::TryAcquire { lock }
                };
                if call.is_ok() {
                    call.outcome = Outcome::Ok(state.grant(call.process, own, fence, &mut result));
                }
            } else {
                let token = state.release(call, own, &mut result);
                call.operation = Operation::Release { lock, token };
            }
            if matches!(call.outcome, Outcome::Info(_)) {
                state
                    .holds
                    .entry(call.process)
                    .and_modify(|hold| hold.is_uncounted = true);
                let entries = state.uncertain_entries.entry(own.name());
                entries.or_insert((0, call.invoked.index)).0 += 1;
            }
            let keys = state.hold_keys(call.process, &processes);
            state.continuable.extend(keys);
        });
        result.history = history;
        Some(result)
    }

    /// An acquire may take effect from its invocation on, and for any client if it names none.
    fn find_foreign_releases(
        &self,
        history: &History,
        processes: &FxHashMap<u64, ProcessSpan<'_>>,
    ) -> History {
        let events = history
            .calls()
            .iter()
            .filter_map(|call| match call.operation {
                Operation::AcquirePermits { .. } if !call.is_fail() => {
                    Some((call.invoked.index, call))
                }
                Operation::ReleasePermits { .. } if call.is_ok() => Some((call.returned()?, call)),
                _ => None,
            });
        let (mut held, mut foreign) = (BTreeMap::<_, u64>::new(), BTreeSet::new());
        for call in BTreeMap::from_iter(events).into_values() {
            let key = call.operation.key();
            let name = self.find_name(call, processes);
            if call.operation.kind() == OperationKind::AcquirePermits {
                *held.entry((key, name)).or_default() += 1;
            } else if name.is_some() {
                let source = name.filter(|_| held.get(&(key, name)) > Some(&0));
                match held.entry((key, source)).or_default() {
                    0 => _ = foreign.insert(call.invoked.index),
                    count => *count -= 1,
                }
            }
        }
        history.only(|call| foreign.contains(&call.invoked.index))
    }

    fn find_name<'a>(
        &'a self,
        call: &Call,
        processes: &FxHashMap<u64, ProcessSpan<'a>>,
    ) -> OwnerName<'a> {
        let owner = call.completed.and_then(|end| self.owners.get(&end.index));
        owner
            .filter(|it| matches!(it, Owner::Named(_)))
            .or_else(|| processes.get(&call.process)?.name())
    }

    fn describe_processes(&self, history: &History) -> FxHashMap<u64, ProcessSpan<'_>> {
        let mut processes: FxHashMap<u64, ProcessSpan<'_>> = FxHashMap::default();
        for call in history.calls() {
            let process = processes.entry(call.process).or_insert(ProcessSpan {
                owner: None,
                started: call.invoked.index,
                ended: 0,
                has_crashed: false,
            });
            process.ended = call.completed.map_or(u64::MAX, |end| end.index);
            process.has_crashed = matches!(call.outcome, Outcome::Info(_));
            if !process.is_named() {
                process.owner = self.owners.get(&process.ended).or(process.owner);
            }
        }
        processes
    }
}

/// `None` if the file does not name the client.
type OwnerName<'a> = Option<&'a Owner>;

/// A process, with the indexes of its first and last events.
struct ProcessSpan<'a> {
    owner: Option<&'a Owner>,
    started: u64,
    ended: u64,
    has_crashed: bool,
}

impl<'a> ProcessSpan<'a> {
    fn name(&self) -> OwnerName<'a> {
        self.owner.filter(|_| self.is_named())
    }

    const fn is_named(&self) -> bool {
        matches!(self.owner, Some(Owner::Named(_)))
    }
}

/// The processes among which a call looks for a hold to continue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ProcessGroup<'a> {
    Owner(Option<&'a Owner>),
    Crashed,
    CrashedUnnamed,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum HoldClass {
    Held,
    HeldWithoutToken,
    /// The hold has this token, and may not have ended.
    Token(u64),
}

/// The numbers are the index of the holder's last event, and the holder.
type HoldKey<'a> = (ProcessGroup<'a>, HoldClass, u64, u64);

#[derive(Default)]
struct LockState<'a> {
    /// The latest hold of each process.
    holds: FxHashMap<u64, ImportedHold>,
    /// An index of the holds that a later process may continue. Crashed processes can leave any
    /// number of them, so a scan for each call would take quadratic time.
    continuable: BTreeSet<HoldKey<'a>>,
    last_token: u64,
    /// The entries that indeterminate calls may have left, and the index of the first such call.
    uncertain_entries: BTreeMap<OwnerName<'a>, (u64, u64)>,
}

#[derive(Default)]
struct ImportedHold {
    token: Option<u64>,
    /// Successful entries, minus the releases that may have succeeded.
    depth: u64,
    /// Whether the checkers cannot count this process's entries, because a call was
    /// indeterminate or a grant had no fence.
    is_uncounted: bool,
}

impl<'a> LockState<'a> {
    fn is_held_by(&self, process: u64) -> bool {
        self.holds.get(&process).is_some_and(|hold| hold.depth > 0)
    }

    /// The client whose indeterminate call may have left an entry to this process.
    fn find_inherited_entry(&self, own: &ProcessSpan<'a>) -> Option<OwnerName<'a>> {
        let entries = &self.uncertain_entries;
        let is_open = |name: &OwnerName<'a>| {
            entries
                .get(name)
                .is_some_and(|&(count, since)| count > 0 && since < own.started)
        };
        match own.name() {
            None => entries.keys().copied().find(is_open),
            name => [name, None].into_iter().find(is_open),
        }
    }

    /// The finished process whose hold this call continues.
    fn find_earlier_process(
        &self,
        call: &Call,
        fence: Option<u64>,
        processes: &FxHashMap<u64, ProcessSpan<'a>>,
    ) -> Option<u64> {
        if self.is_held_by(call.process) {
            return None;
        }
        let own = processes.get(&call.process)?;
        let is_release = call.operation.kind() == OperationKind::ReleasePermits;
        let classes = match fence {
            Some(fence) => [HoldClass::Token(fence), HoldClass::HeldWithoutToken],
            None => [HoldClass::Held; 2],
        };
        let find_latest = |group: ProcessGroup<'a>| {
            let latest = classes.into_iter().filter_map(|class| {
                let earlier = (group, class, 0, 0)..(group, class, own.started, 0);
                let &(_, _, ended, process) = self.continuable.range(earlier).next_back()?;
                Some((ended, process))
            });
            latest.max().map(|(_, process)| process)
        };
        // Without names, any later process may be the client that crashed.
        let crashed = if own.is_named() {
            ProcessGroup::CrashedUnnamed
        } else {
            ProcessGroup::Crashed
        };
        find_latest(ProcessGroup::Owner(own.owner))
            .or_else(|| find_latest(crashed).filter(|_| is_release))
    }

    /// The entries of `continuable` for the current hold of a process.
    fn hold_keys(
        &self,
        process: u64,
        processes: &FxHashMap<u64, ProcessSpan<'a>>,
    ) -> Vec<HoldKey<'a>> {
        let (Some(hold), Some(span)) = (self.holds.get(&process), processes.get(&process)) else {
            return Vec::new();
        };
        let is_held = hold.depth > 0;
        let groups = [
            Some(ProcessGroup::Owner(span.owner)),
            span.has_crashed.then_some(ProcessGroup::Crashed),
            (span.has_crashed && !span.is_named()).then_some(ProcessGroup::CrashedUnnamed),
        ];
        let classes = [
            is_held.then_some(HoldClass::Held),
            match hold.token {
                Some(token) => (is_held || hold.is_uncounted).then_some(HoldClass::Token(token)),
                None => is_held.then_some(HoldClass::HeldWithoutToken),
            },
        ];
        let mut keys = Vec::new();
        for group in groups.into_iter().flatten() {
            for class in classes.into_iter().flatten() {
                keys.push((group, class, span.ended, process));
            }
        }
        keys
    }

    fn grant(
        &mut self,
        process: u64,
        own: &ProcessSpan<'a>,
        fence: Option<u64>,
        result: &mut LockHistory,
    ) -> Answer {
        let may_inherit = self.find_inherited_entry(own).is_some();
        let hold = self.holds.entry(process).or_default();
        let is_reentry = hold.depth > 0;
        let is_same_fence = fence.is_some() && fence == hold.token;
        hold.is_uncounted |= may_inherit && is_same_fence && !is_reentry;
        // After an indeterminate call, only the fence shows that the hold continued.
        result.has_reentries |= is_reentry || hold.is_uncounted && is_same_fence;
        let token = if is_reentry {
            fence.or(hold.token)
        } else if result.has_fences {
            fence
        } else {
            Some(self.last_token + 1)
        };
        let is_repeated = token == hold.token;
        if !is_repeated {
            self.last_token = token.unwrap_or(self.last_token);
            if hold.token.is_some() {
                hold.depth = 0;
            }
        }
        hold.token = token;
        hold.depth += 1;
        hold.is_uncounted |= token.is_none();
        result.uncertain_calls += u64::from(hold.is_uncounted);
        match token {
            Some(token) if !(hold.is_uncounted && is_repeated) => Answer::Grant(LockGrant {
                token,
                lease_ms: LockGrant::UNLIMITED,
            }),
            _ => Answer::Done,
        }
    }

    /// Returns the token of a release. The checkers accept any release without a token.
    fn release(&mut self, call: &Call, own: &ProcessSpan<'a>, result: &mut LockHistory) -> u64 {
        if let Some(hold) = self.holds.get_mut(&call.process)
            && hold.depth > 0
        {
            hold.depth -= u64::from(!call.is_fail());
            return hold.token.unwrap_or(LockGrant::NO_TOKEN);
        }
        if !call.is_ok() {
            return LockGrant::NO_TOKEN;
        }
        if let Some(name) = self.find_inherited_entry(own) {
            self.uncertain_entries
                .entry(name)
                .and_modify(|it| it.0 -= 1);
            result.uncertain_calls += 1;
            return LockGrant::NO_TOKEN;
        }
        let released = self.holds.get(&call.process).and_then(|hold| hold.token);
        released.unwrap_or(self.last_token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::EventStamp;
    use crate::text::tokenizer::testing::Mutator;

    fn scan_holds(
        state: &LockState<'_>,
        call: &Call,
        fence: Option<u64>,
        processes: &FxHashMap<u64, ProcessSpan<'_>>,
    ) -> Option<u64> {
        let own = processes.get(&call.process)?;
        let is_release = call.operation.kind() == OperationKind::ReleasePermits;
        let candidates = state.holds.iter().filter_map(|(process, hold)| {
            let is_same_hold = match fence.zip(hold.token) {
                Some((new, old)) => new == old && (hold.depth > 0 || hold.is_uncounted),
                None => hold.depth > 0,
            };
            let other = is_same_hold.then(|| processes.get(process))??;
            let is_owner = own.owner == other.owner;
            // Without names, any later process may be the client that crashed.
            let may_be_owner = other.has_crashed && !(own.is_named() && other.is_named());
            let fits = other.ended < own.started && (is_owner || is_release && may_be_owner);
            fits.then_some((is_owner, other.ended, *process))
        });
        candidates.max().map(|(_, _, process)| process)
    }

    #[test]
    fn the_index_finds_the_same_process_as_a_scan() {
        let owners = [
            Owner::Named(EdnValue::Int(1)),
            Owner::Named(EdnValue::Int(2)),
            Owner::Process(None),
        ];
        let tokens = [None, Some(1), Some(2)];
        let mut rng = Mutator::new(b"");
        for _ in 0..5_000 {
            let mut state = LockState::default();
            let mut processes = FxHashMap::default();
            for process in 0..6 {
                let started = rng.random_below(10) as u64;
                let span = ProcessSpan {
                    owner: owners.get(rng.random_below(4)),
                    started,
                    ended: started + 1,
                    has_crashed: rng.random_below(2) == 0,
                };
                let hold = ImportedHold {
                    token: tokens[rng.random_below(3)],
                    depth: u64::from(process > 0 && rng.random_below(2) == 0),
                    is_uncounted: rng.random_below(2) == 0,
                };
                processes.insert(process, span);
                state.holds.insert(process, hold);
                let keys = state.hold_keys(process, &processes);
                state.continuable.extend(keys);
            }
            let (key, permits) = (Scalar::Int(0), 1);
            let call = Call {
                process: 0,
                node: None,
                operation: match rng.random_below(2) {
                    0 => Operation::AcquirePermits { key, permits },
                    _ => Operation::ReleasePermits {
                        key,
                        permits,
                        token: None,
                    },
                },
                invoked: EventStamp { index: 0, time: 0 },
                completed: None,
                outcome: Outcome::Ok(Answer::Done),
                moved: 0,
            };
            for fence in tokens {
                assert_eq!(
                    state.find_earlier_process(&call, fence, &processes),
                    scan_holds(&state, &call, fence, &processes)
                );
            }
        }
    }
}
