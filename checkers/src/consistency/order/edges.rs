//! The graph of required orderings between operations, with a reason for each edge.

use super::{DifferentiatedHistory, OpId};
use crate::graph::{self, Graph, ShortestPaths};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PrecedenceReason {
    Session,
    ReadsFrom,
    /// The order of two writes was inferred from the read `by`. The write at the start of the edge
    /// precedes that read, yet the read returned the write at the end of the edge, which must
    /// therefore be ordered after it.
    Inferred {
        by: OpId,
        /// The operations that show that the first write precedes `by`. If this is empty, any path
        /// over edges that were added earlier shows it.
        path: Vec<OpId>,
    },
    /// The edge is a writes-follow-reads dependency: a session read the write at the start of the
    /// edge, and later made the write at the end of the edge. The field is that read.
    Follows(OpId),
}

#[derive(Clone, Debug)]
pub(crate) struct PrecedenceEdge {
    pub(crate) from: OpId,
    pub(crate) to: OpId,
    pub(crate) reason: PrecedenceReason,
}

/// The ordering edges between operations, in insertion order. To avoid circular proofs, an inferred
/// edge may only be justified by edges that were added before it.
#[derive(Clone, Debug)]
pub(crate) struct PrecedenceEdges {
    nodes: usize,
    edges: Vec<PrecedenceEdge>,
}

impl PrecedenceEdges {
    pub(crate) const fn new(nodes: usize) -> Self {
        Self {
            nodes,
            edges: Vec::new(),
        }
    }

    pub(crate) fn from_session_order(sessions: &DifferentiatedHistory<'_>) -> Self {
        let mut edges = Self::new(sessions.ops.len());
        for session in &sessions.sessions {
            for pair in session.windows(2) {
                edges.add(pair[0], pair[1], PrecedenceReason::Session);
            }
        }
        edges
    }

    /// The causal order: session order plus reads-from.
    pub(crate) fn from_causal_order(sessions: &DifferentiatedHistory<'_>) -> Self {
        let mut edges = Self::from_session_order(sessions);
        for (id, _, source) in sessions.reads() {
            if let Some(source) = source {
                edges.add(source, id, PrecedenceReason::ReadsFrom);
            }
        }
        edges
    }

    pub(crate) fn add(&mut self, from: OpId, to: OpId, reason: PrecedenceReason) {
        self.edges.push(PrecedenceEdge { from, to, reason });
    }

    pub(crate) const fn len(&self) -> usize {
        self.edges.len()
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        self.edges.truncate(len);
    }

    pub(crate) fn edge(&self, edge_index: usize) -> &PrecedenceEdge {
        &self.edges[edge_index]
    }
}

#[derive(Debug)]
pub(crate) struct PrecedenceGraph<'e> {
    edges: &'e [PrecedenceEdge],
    /// Each edge is labelled with its index in `edges`.
    graph: Graph<u32>,
}

impl<'e> PrecedenceGraph<'e> {
    pub(crate) fn new(edges: &'e PrecedenceEdges) -> Self {
        let numbered = (0..).zip(&edges.edges).map(|(number, edge)| {
            let (from, to) = (edge.from as u32, edge.to as u32);
            graph::Edge::new(from, to, number)
        });
        Self {
            graph: Graph::new(edges.nodes as u32, numbered),
            edges: &edges.edges,
        }
    }

    pub(crate) fn edge(&self, edge_index: usize) -> &'e PrecedenceEdge {
        &self.edges[edge_index]
    }

    pub(crate) fn successors(&self, op: OpId) -> impl Iterator<Item = OpId> {
        self.graph
            .out_edges(op as u32)
            .iter()
            .map(|edge| edge.0 as OpId)
    }

    /// All operations in topological order.
    ///
    /// # Errors
    /// If the graph has a cycle. The error holds the edge indices of a cycle with few cross-session
    /// edges.
    pub(crate) fn topological_order(&self) -> Result<Vec<u32>, Vec<usize>> {
        let order = self.graph.topological_order();
        // The topological order is incomplete exactly if there is a cycle.
        if order.len() == self.graph.node_count() as usize {
            return Ok(order);
        }
        let (cycles, _) = self
            .graph
            .find_short_cycles(|edge| self.is_cross_session(edge), u64::MAX);
        Err(edge_indices(cycles.first().map_or(&[], Vec::as_slice)))
    }

    /// The edge indices of the path from `from` to `to` that has the fewest cross-session edges.
    /// Only edges with an index below `limit` are used.
    pub(crate) fn shortest_path(&self, from: OpId, to: OpId, limit: usize) -> Option<Vec<usize>> {
        let after = |op| {
            let edges = self.graph.out_edges(op).iter();
            let earlier = edges.filter(|(_, edge)| (*edge as usize) < limit);
            earlier.map(|&(to, edge)| (to, edge, self.is_cross_session(edge)))
        };
        let path = ShortestPaths::new(self.graph.node_count()).find_shortest_path(
            from as u32,
            to as u32,
            after,
        );
        path.map(|path| edge_indices(&path))
    }

    fn is_cross_session(&self, edge: u32) -> bool {
        self.edge(edge as usize).reason != PrecedenceReason::Session
    }
}

fn edge_indices(edges: &[graph::Edge<u32>]) -> Vec<usize> {
    edges.iter().map(|edge| edge.reason as usize).collect()
}
