//! How a run uses its clients, among the ways that they support.

use tribunal_nemesis::RegisteredFault;
use tribunal_nemesis::faults::find;
use tribunal_results::OperationKind;
use tribunal_targets::target::shape::Hosting;
use tribunal_targets::target::uses::{ClientUse, ClientUses};

use super::plan::{Plan, WorkloadType};

/// Cancelling these would end a hold or a subscription in a way that says nothing about the library.
pub(crate) const NEVER_CANCELLED: [&str; 5] = [
    "acquire",
    "renew",
    "guarded-write",
    "release-permits",
    "receive",
];

impl Plan {
    /// The ways in which the run uses its client: those that the client supports and that make sense for
    /// the workload, limited by the option `client_uses`.
    pub(crate) fn client_uses(&self) -> ClientUses {
        let supports = self.shape().client.supports;
        if supports.is_empty() {
            return supports;
        }
        let possible = supports.filter(|usage| match usage {
            ClientUse::Wait => self.takes_locks(),
            ClientUse::Readers => self.workload.kind() == WorkloadType::Mutex,
            ClientUse::Reuse | ClientUse::Share | ClientUse::Cancel => true,
        });
        let Some(limit) = &self.workload.common.client_uses else {
            return possible;
        };
        let uses = possible.intersection(limit);
        if self.hosting() != Hosting::Embedded {
            return uses;
        }
        // With embedded hosting, the clients of a script always share it, and one that waits must not block
        // the others. So the option cannot turn off `Reuse` and `Share`.
        let unavoidable =
            possible.filter(|usage| matches!(usage, ClientUse::Reuse | ClientUse::Share));
        unavoidable.union(&uses)
    }

    /// Whether the client of an adapter serves one process after another.
    pub(crate) fn keeps_adapters(&self) -> bool {
        self.client_uses().has(ClientUse::Reuse) && self.hosting() != Hosting::Embedded
    }

    /// Makes one call at a time, which neither waits nor is cancelled.
    pub(crate) fn use_clients_plainly(&mut self) {
        if !self.client_uses().is_empty() {
            self.workload.limit_client_uses(&ClientUses::default());
        }
    }

    /// The listed operations that its runs may cancel.
    pub(crate) fn list_cancelled_operations(&self) -> Vec<String> {
        let (uses, mut names) = (self.client_uses(), self.shape().client.operations);
        let has_reentry = names.iter().any(|it| it == OperationKind::Acquire.name());
        names.retain(|it| {
            uses.cancels(it)
                && !NEVER_CANCELLED.contains(&&**it)
                && !(has_reentry && it == "release")
        });
        names
    }

    /// What a bug needs if it occurs with these uses, but with no fewer.
    pub(crate) fn describe_client_uses(&self) -> Vec<String> {
        let uses = self.client_uses();
        let is_implied = uses.has(ClientUse::Share) || uses.has(ClientUse::Cancel);
        let describe = |word| match word {
            ClientUse::Reuse | ClientUse::Share if self.hosting() == Hosting::Embedded => None,
            ClientUse::Reuse => {
                (!is_implied).then(|| "a client that is reused after an error".into())
            }
            ClientUse::Share => Some("a shared client".into()),
            ClientUse::Cancel => Some(match &self.list_cancelled_operations()[..] {
                [name] => format!("a cancelled {}", name.trim_start_matches("try-")),
                _ => "a cancelled call".into(),
            }),
            ClientUse::Wait => Some("a request that waits".into()),
            ClientUse::Readers => Some("a reader".into()),
        };
        uses.words().filter_map(describe).collect()
    }

    pub(crate) fn strikes_waiters(&self) -> bool {
        self.nemesis
            .clone()
            .entries_mut()
            .any(|it| it.strikes_waiter())
    }

    /// Whether a fault may strike the adapter of a single process. The faults that wait for their effect
    /// are those that strike the holder of a lock, and so its adapter.
    pub(crate) fn strikes_adapters(&self) -> bool {
        self.nemesis
            .kinds()
            .any(|name| find(name).is_some_and(RegisteredFault::waits_for_effect))
    }
}
