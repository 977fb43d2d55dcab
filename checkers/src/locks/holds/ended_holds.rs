//! Finds, among the lock holds that have ended, the one with the highest rank, such as the largest
//! fencing token.

use std::collections::BTreeSet;

use super::{HistoryPoint, HoldChange, LockHold, LockHolds};

/// Tracks the highest-ranked hold among those that were certainly held and have ended. The caller
/// defines the rank, for example as the fencing token. Of holds with equal rank, the first to end
/// is kept.
///
/// A hold counts as ended once its lease has run out according to the events so far. A late answer
/// may then show that the lease was renewed. That causes no false violation, because the client
/// still held the lock before any hold that began later.
#[derive(Debug, Default)]
pub(crate) struct EndedHolds {
    /// The end and the index of each hold that has not ended yet, sorted by end. Only holds in
    /// which the client certainly held the lock at some instant are included.
    live: BTreeSet<(HistoryPoint, usize)>,
    largest: Option<(u64, usize)>,
}

impl EndedHolds {
    /// The rank and the index of the highest-ranked hold that had ended by `now`. `now` must not
    /// decrease between calls.
    pub(crate) fn highest_ranked_at(
        &mut self,
        lock: &LockHolds,
        now: HistoryPoint,
        rank: impl Fn(&LockHold) -> Option<u64>,
    ) -> Option<(u64, usize)> {
        while let Some((until, hold)) = self.live.first().copied().filter(|live| live.0 <= now) {
            self.live.remove(&(until, hold));
            let rank = lock.holds.get(hold).and_then(&rank);
            if let Some(rank) = rank
                && self.largest.is_none_or(|(largest, _)| largest < rank)
            {
                self.largest = Some((rank, hold));
            }
        }
        self.largest
    }

    /// Updates the set of holds that have not ended, after a hold changed at `now`. Call
    /// [`highest_ranked_at`](Self::highest_ranked_at) with the same `now` first.
    pub(crate) fn apply_change(&mut self, lock: &LockHolds, change: HoldChange, now: HistoryPoint) {
        let (at, before) = match change {
            HoldChange::Began(at) => (at, None),
            HoldChange::Extended { hold, before } => (hold, Some(before)),
            HoldChange::ReleaseInvoked(at) => {
                let leased = lock.holds.get(at).map(|hold| (hold.leased_until, 0));
                (at, leased)
            }
            HoldChange::ReleaseCompleted(_) => return,
        };
        let Some(hold) = lock.holds.get(at) else {
            return;
        };
        let was_live = before.is_some_and(|before| self.live.remove(&(before, at)));
        // Decide whether to start tracking this hold, which happens only once. Besides a new hold,
        // that applies to one whose lease might have expired before its grant arrived, until this
        // renewal proved that the client held the lock.
        let begins = before.is_none_or(|before| before <= hold.from);
        if hold.is_certain() && (was_live || (begins && now < hold.certain_until())) {
            self.live.insert((hold.certain_until(), at));
        }
    }
}
