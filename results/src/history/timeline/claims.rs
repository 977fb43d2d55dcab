//! Which nodes claimed to lead, according to their own status.

use crate::history::endpoint::group_name;
use crate::{History, LeaderEvent, Nanos, NodeId};

/// The time for which a node claimed to lead. The terms of several nodes may overlap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Term {
    pub node: NodeId,
    pub from: Nanos,
    /// `None` if it has not stepped down.
    pub to: Option<Nanos>,
}

#[derive(Debug, Default)]
pub struct LeaderClaims {
    /// In the order of their starts.
    pub terms: Vec<Term>,
    /// The time of each event, and the positions of the terms that were open from then on.
    open: Vec<(Nanos, Vec<usize>)>,
}

impl LeaderClaims {
    pub fn of(history: &History) -> Self {
        let mut claims = Self::default();
        for (time, event) in history.leader_events() {
            claims.observe(*time, event);
        }
        claims
    }

    pub(super) fn observe(&mut self, time: Nanos, event: &LeaderEvent) {
        let mut open = self.open_at(Nanos::MAX).to_vec();
        if let Some(at) = open
            .iter()
            .position(|it| self.terms[*it].node == event.node)
        {
            self.terms[open.remove(at)].to = Some(time);
        }
        if event.leads {
            open.push(self.terms.len());
            self.terms.push(Term {
                node: event.node.clone(),
                from: time,
                to: None,
            });
        }
        self.open.push((time, open));
    }

    fn open_at(&self, time: Nanos) -> &[usize] {
        let past = self.open.partition_point(|(since, _)| *since <= time);
        self.open[..past].last().map_or(&[], |(_, open)| open)
    }

    /// The terms that include this time, the oldest first.
    pub fn at(&self, time: Nanos) -> impl Iterator<Item = &Term> {
        self.open_at(time).iter().map(|at| &self.terms[*at])
    }

    /// Whether another node of its group claimed to lead at this time, and this one did not.
    pub fn is_follower(&self, node: &NodeId, time: Nanos) -> bool {
        self.at(time).all(|it| it.node != *node)
            && self
                .at(time)
                .any(|it| group_name(&it.node) == group_name(node))
    }

    pub fn terms_of(&self, node: &str) -> Vec<&Term> {
        self.terms.iter().filter(|it| *it.node == *node).collect()
    }
}

impl LeaderEvent {
    /// What the node does, as a verb phrase.
    pub const fn describe(&self) -> &'static str {
        if self.leads {
            "becomes leader"
        } else {
            "no longer claims to lead"
        }
    }
}
