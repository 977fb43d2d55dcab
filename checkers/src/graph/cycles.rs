//! Strongly connected components, shortest paths and short cycles.

use std::collections::VecDeque;

use super::{Edge, Graph, set_at};

/// Returns the number of each node's strongly connected component (Tarjan, *Depth-first search and
/// linear graph algorithms*, 1972). The search is iterative.
///
/// Components are numbered in reverse topological order.
///
/// `successor(node, n)` must return the target of the node's nth edge, or `None` if the node has no
/// more edges. To have an edge ignored, it can return `node` itself.
pub(crate) fn strong_components(
    nodes: u32,
    successor: impl Fn(u32, usize) -> Option<u32>,
) -> Vec<u32> {
    let mut tarjan = Tarjan {
        index: vec![UNSEEN; nodes as usize],
        low: vec![0; nodes as usize],
        component: vec![UNSEEN; nodes as usize],
        stack: Vec::new(),
        next: 0,
        components: 0,
    };
    // An explicit stack of (node, next edge): a long history would overflow the call stack.
    let mut path: Vec<(u32, usize)> = Vec::new();
    for root in 0..nodes {
        if get_or_unseen(&tarjan.index, root) != UNSEEN {
            continue;
        }
        tarjan.enter_node(root);
        path.push((root, 0));
        while let Some((node, nth)) = path.last_mut() {
            let node = *node;
            if let Some(to) = successor(node, *nth) {
                *nth += 1;
                if get_or_unseen(&tarjan.index, to) == UNSEEN {
                    tarjan.enter_node(to);
                    path.push((to, 0));
                } else if get_or_unseen(&tarjan.component, to) == UNSEEN {
                    // Visited but in no component yet: the target is still on Tarjan's stack.
                    let index = get_or_unseen(&tarjan.index, to);
                    tarjan.update_low_link(node, index);
                }
                continue;
            }
            path.pop();
            tarjan.finish_node(node);
            if let Some((parent, _)) = path.last() {
                let low = get_or_unseen(&tarjan.low, node);
                // Propagate the low-link value, since the parent reaches every node that its child
                // reaches.
                tarjan.update_low_link(*parent, low);
            }
        }
    }
    tarjan.component
}

/// Whether a graph has a cycle, given the component of each node. Self-loops do not count.
pub(crate) fn is_cyclic(components: &[u32]) -> bool {
    let count = components.iter().max().map_or(0, |max| *max as usize + 1);
    count < components.len()
}

const UNSEEN: u32 = u32::MAX;

struct Tarjan {
    index: Vec<u32>,
    low: Vec<u32>,
    component: Vec<u32>,
    stack: Vec<u32>,
    next: u32,
    components: u32,
}

fn get_or_unseen(values: &[u32], node: u32) -> u32 {
    values.get(node as usize).copied().unwrap_or(UNSEEN)
}

impl Tarjan {
    fn enter_node(&mut self, node: u32) {
        set_at(&mut self.index, node, self.next);
        set_at(&mut self.low, node, self.next);
        self.next += 1;
        self.stack.push(node);
    }

    fn update_low_link(&mut self, node: u32, candidate: u32) {
        let low = get_or_unseen(&self.low, node).min(candidate);
        set_at(&mut self.low, node, low);
    }

    /// Finishes a node. If it is the root of a component, pops that component off the stack.
    fn finish_node(&mut self, node: u32) {
        // A node that reaches an earlier node on the stack belongs to that node's component.
        if get_or_unseen(&self.low, node) != get_or_unseen(&self.index, node) {
            return;
        }
        while let Some(member) = self.stack.pop() {
            set_at(&mut self.component, member, self.components);
            if member == node {
                break;
            }
        }
        self.components += 1;
    }
}

/// Records how a search reached a node: the distance from the source, the previous node on the
/// path, and the label (`reason`) of the edge between them.
type PathPredecessor<E> = (u32, u32, E);

/// A shortest-path finder that reuses its buffers from one search to the next.
pub(crate) struct ShortestPaths<E> {
    reached: Vec<Option<PathPredecessor<E>>>,
    touched: Vec<u32>,
    /// The number of edges followed in all searches.
    pub(crate) steps: u64,
}

impl<E: Copy> ShortestPaths<E> {
    pub(crate) fn new(nodes: u32) -> Self {
        Self {
            reached: vec![None; nodes as usize],
            touched: Vec::new(),
            steps: 0,
        }
    }

    /// Finds a shortest path of at least one edge from `from` to `to`, by 0-1 breadth-first search.
    /// `out_edges` must yield each edge of a node as its target, its label, and a flag that is true
    /// if the edge has length 1 and false if it has length 0.
    pub(crate) fn find_shortest_path<I: Iterator<Item = (u32, E, bool)>>(
        &mut self,
        from: u32,
        to: u32,
        out_edges: impl Fn(u32) -> I,
    ) -> Option<Vec<Edge<E>>> {
        // Reset only the visited nodes, so that a search costs nothing for the rest of the graph.
        for node in self.touched.drain(..) {
            set_at(&mut self.reached, node, None);
        }
        // The source is not marked as reached, so a search with `from == to` finds a cycle.
        let mut queue = VecDeque::from([(from, 0)]);
        while let Some((node, distance)) = queue.pop_front() {
            let reached = self.reached.get(node as usize).copied().flatten();
            if node == to && reached.is_some() {
                return Some(self.reconstruct_path(from, to));
            }
            // Skip a stale queue entry: a shorter path to the node was found since.
            if reached.is_none_or(|(best, ..)| distance <= best) {
                for (next, reason, counts) in out_edges(node) {
                    self.steps += 1;
                    let distance = distance + u32::from(counts);
                    if !self.relax_edge(next, (distance, node, reason)) {
                        continue;
                    }
                    // Edges of length 0 go to the front, which keeps the queue sorted by distance.
                    if counts {
                        queue.push_back((next, distance));
                    } else {
                        queue.push_front((next, distance));
                    }
                }
            }
        }
        None
    }

    /// Records how a node was reached. Returns false if a path at least as short is known.
    fn relax_edge(&mut self, node: u32, predecessor: PathPredecessor<E>) -> bool {
        let Some(reached) = self.reached.get_mut(node as usize) else {
            return false;
        };
        match reached {
            Some((distance, ..)) if *distance <= predecessor.0 => return false,
            Some(_) => {}
            None => self.touched.push(node),
        }
        *reached = Some(predecessor);
        true
    }

    fn reconstruct_path(&self, from: u32, mut to: u32) -> Vec<Edge<E>> {
        let mut path = Vec::new();
        while let Some(&Some((_, previous, reason))) = self.reached.get(to as usize) {
            path.push(Edge::new(previous, to, reason));
            to = previous;
            if to == from {
                break;
            }
        }
        path.reverse();
        path
    }
}

/// The maximum number of components for which a cycle is reported.
const COMPONENTS_MAX: usize = 8;
/// The maximum number of cycles per component that are compared to find the shortest.
const COMPARED_MAX: u32 = 16;
struct ShortestCycle<C> {
    component: Option<u32>,
    compared: u32,
    length: usize,
    cycle: C,
}

/// Finds a short cycle in each of up to [`COMPONENTS_MAX`] strongly connected components. Given an
/// edge, `cycle_through` must return the length of the shortest cycle through it, and that cycle.
pub(crate) fn shortest_cycles<E, C>(
    edges: impl Iterator<Item = Edge<E>>,
    components: &[u32],
    mut cycle_through: impl FnMut(Edge<E>) -> Option<(usize, C)>,
) -> Vec<C> {
    let component_of = |node: u32| components.get(node as usize).copied();
    let mut cycles: Vec<ShortestCycle<C>> = Vec::new();
    // An edge lies on a cycle if and only if both of its ends are in the same component.
    for edge in edges.filter(|edge| component_of(edge.from) == component_of(edge.to)) {
        let component = component_of(edge.from);
        let existing = cycles.iter().position(|best| best.component == component);
        // Without self-loops, no cycle is shorter than two edges.
        let is_enough = match existing.and_then(|index| cycles.get(index)) {
            Some(best) => best.compared >= COMPARED_MAX || best.length <= 2,
            None => cycles.len() >= COMPONENTS_MAX,
        };
        if is_enough {
            continue;
        }
        let Some((length, cycle)) = cycle_through(edge) else {
            continue;
        };
        let Some(best) = existing.and_then(|index| cycles.get_mut(index)) else {
            cycles.push(ShortestCycle {
                component,
                compared: 1,
                length,
                cycle,
            });
            continue;
        };
        best.compared += 1;
        if length < best.length {
            (best.length, best.cycle) = (length, cycle);
        }
    }
    cycles.into_iter().map(|best| best.cycle).collect()
}

impl<E: Copy> Graph<E> {
    /// Returns a shortest nonempty path that uses only edges whose reason satisfies `is_allowed`.
    pub(crate) fn shortest_path(
        &self,
        from: u32,
        to: u32,
        is_allowed: impl Fn(E) -> bool,
    ) -> Option<Vec<Edge<E>>> {
        ShortestPaths::new(self.node_count()).find_shortest_path(from, to, |node| {
            let edges = self
                .out_edges(node)
                .iter()
                .filter(|(_, reason)| is_allowed(*reason));
            edges.map(|(to, reason)| (*to, *reason, true))
        })
    }

    /// Finds a short cycle in each of several strongly connected components. Returns the cycles,
    /// and the number of edges that the search followed.
    ///
    /// The length of a cycle is the number of its edges that satisfy `adds_to_length`, and cycles
    /// of length 0 are ignored. Once the search has found a cycle, it stops if it has followed more
    /// than `steps_max` edges.
    pub(crate) fn find_short_cycles(
        &self,
        adds_to_length: impl Fn(E) -> bool,
        steps_max: u64,
    ) -> (Vec<Vec<Edge<E>>>, u64) {
        let components = self.component_ids();
        if !is_cyclic(&components) {
            return (Vec::new(), 0);
        }
        let component_of = |node: u32| components.get(node as usize);
        let mut paths = ShortestPaths::new(self.node_count());
        let mut found_any = false;
        let edges = self.edges().filter(|edge| adds_to_length(edge.reason));
        let cycles = shortest_cycles(edges, &components, |edge| {
            if found_any && paths.steps > steps_max {
                return None;
            }
            let back = paths.find_shortest_path(edge.to, edge.from, |node| {
                let edges = self.out_edges(node).iter();
                // A cycle never leaves its component, so the search need not either.
                let within = edges.filter(|(to, _)| component_of(*to) == component_of(edge.from));
                within.map(|&(to, reason)| (to, reason, adds_to_length(reason)))
            })?;
            found_any = true;
            let cycle = [vec![edge], back].concat();
            let length = cycle
                .iter()
                .filter(|edge| adds_to_length(edge.reason))
                .count();
            Some((length, cycle))
        });
        (cycles, paths.steps)
    }
}

#[cfg(test)]
mod tests {
    use super::ShortestPaths;
    use super::{is_cyclic, strong_components};

    #[test]
    fn nodes_on_a_common_cycle_share_a_component() {
        let edges: [&[u32]; 6] = [&[1], &[2], &[0, 3], &[4], &[3], &[]];
        let component = strong_components(6, |node, nth| edges[node as usize].get(nth).copied());
        assert!(component[0] == component[1] && component[1] == component[2]);
        assert_eq!(component[3], component[4]);
        assert!(
            component[0] > component[3],
            "later components have smaller numbers"
        );
        assert!(component[5] != component[0] && component[5] != component[3]);
        assert!(is_cyclic(&component) && !is_cyclic(&[1, 0]));
    }

    #[test]
    fn edges_that_do_not_count_make_a_path_no_longer() {
        // 0 → 1 → 2 → 3 → 0, all free but the last; and 0 → 3 directly.
        let edges: [&[(u32, char, bool)]; 4] = [
            &[(3, 'd', true), (1, 'a', false)],
            &[(2, 'b', false)],
            &[(3, 'c', false)],
            &[(0, 'e', true)],
        ];
        let mut paths = ShortestPaths::new(4);
        let mut reasons = |from, to| {
            let path =
                paths.find_shortest_path(from, to, |node| edges[node as usize].iter().copied());
            path.map(|path| path.iter().map(|edge| edge.reason).collect::<String>())
        };
        assert_eq!(reasons(0, 3).as_deref(), Some("abc"));
        assert_eq!(reasons(3, 3).as_deref(), Some("eabc"));
        assert_eq!(reasons(1, 0).as_deref(), Some("bce"));
    }
}
