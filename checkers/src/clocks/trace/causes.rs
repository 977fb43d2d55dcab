//! Vector clocks computed from the journal itself (Fidge 1988, Mattern 1989).

use super::{CausalTrace, EventIndex};

/// The vector clocks that the events should have, computed from the message journal. For each event
/// and node, it stores how many of that node's events are in the event's causal past, including the
/// event itself.
pub(crate) struct TrueVectorClocks {
    nodes: usize,
    counts: Vec<u32>,
}

impl TrueVectorClocks {
    /// Computes all clocks in one pass in causal order.
    pub(crate) fn new(trace: &CausalTrace<'_>) -> Self {
        let nodes = trace.by_node.len();
        let mut clocks = Self {
            nodes,
            counts: vec![0; nodes * trace.messages.events.len()],
        };
        for &index in &trace.order {
            // In causal order, the clocks of both direct causes are already final.
            let before = [trace.previous_event(index), trace.send_event(index)];
            for before in before.into_iter().flatten() {
                clocks.merge_cause_clock(index, before);
            }
            if let Some(event) = trace.event(index) {
                let slot = index as usize * nodes + event.node as usize;
                if let Some(count) = clocks.counts.get_mut(slot) {
                    *count += 1;
                }
            }
        }
        clocks
    }

    /// The clock of an event, with one entry per node.
    pub(crate) fn event_clock(&self, index: EventIndex) -> &[u32] {
        let from = index as usize * self.nodes;
        self.counts.get(from..from + self.nodes).unwrap_or_default()
    }

    /// Raises the clock of `index` to the element-wise maximum with that of `cause`.
    fn merge_cause_clock(&mut self, index: EventIndex, cause: EventIndex) {
        let (into, from) = (index as usize * self.nodes, cause as usize * self.nodes);
        for node in 0..self.nodes {
            let inherited = self.counts.get(from + node).copied().unwrap_or(0);
            if let Some(count) = self.counts.get_mut(into + node) {
                *count = inherited.max(*count);
            }
        }
    }
}
