//! Which nodes claimed to lead, according to their own status.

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
        if let Some(last) = self.terms.iter_mut().rfind(|it| it.node == event.node) {
            last.to.get_or_insert(time);
        }
        self.terms.extend(event.leads.then(|| Term {
            node: event.node.clone(),
            from: time,
            to: None,
        }));
    }

    /// The terms that include this time, the oldest first.
    pub fn at(&self, time: Nanos) -> impl Iterator<Item = &Term> {
        let begun = self.terms.iter().take_while(move |it| it.from <= time);
        begun.filter(move |it| it.to.is_none_or(|to| time < to))
    }

    pub fn terms_of(&self, node: &str) -> Vec<&Term> {
        self.terms.iter().filter(|it| *it.node == *node).collect()
    }
}

impl LeaderEvent {
    /// What the node does, as a verb phrase.
    #[doc(hidden)]
    pub const fn describe(&self) -> &'static str {
        if self.leads {
            "becomes leader"
        } else {
            "no longer claims to lead"
        }
    }
}
