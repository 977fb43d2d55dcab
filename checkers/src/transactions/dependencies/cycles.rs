//! Finds dependency cycles, classifies them by Adya's names, and gives each a short witness.
//!
//! Snapshot isolation forbids *G-nonadjacent*: a cycle in which no two anti-dependencies are
//! consecutive (Cerone & Gotsman, *Analysing snapshot isolation*, 2018). To find such a cycle in
//! linear time, the search uses a *layered graph* with two copies of each transaction. An
//! anti-dependency leads from the first layer to the second, and any other dependency leads from
//! either layer to the first. The cycle that is reported may therefore visit a transaction twice.

use rustc_hash::FxHashSet;

use super::DependencySet;
use super::models::ruled_out_models;
use crate::graph::{Edge, Graph, ShortestPaths, is_cyclic, shortest_cycles, strong_components};

/// The anomaly names of cycles. Row 0 is for cycles of data dependencies alone, row 1 for cycles
/// that need process order, and row 2 for cycles that need real-time order.
const NAMES: [[&str; 5]; 3] = [
    ["G0", "G1c", "G-single", "G-nonadjacent", "G2-item"],
    [
        "G0-process",
        "G1c-process",
        "G-single-process",
        "G-nonadjacent-process",
        "G2-item-process",
    ],
    [
        "G0-realtime",
        "G1c-realtime",
        "G-single-realtime",
        "G-nonadjacent-realtime",
        "G2-item-realtime",
    ],
];

/// Appends the names of all cycles to a checker's own anomaly names.
pub(crate) const fn with_cycle_names<const OWN: usize, const ALL: usize>(
    own: [&'static str; OWN],
) -> [&'static str; ALL] {
    let mut names = [""; ALL];
    let mut at = 0;
    while at < ALL {
        names[at] = if at < OWN {
            own[at]
        } else {
            NAMES.as_flattened()[at - OWN]
        };
        at += 1;
    }
    names
}

/// A cycle of transactions, each of which must precede the next.
#[derive(Clone, Debug)]
pub(crate) struct Cycle {
    /// Adya's name for the cycle.
    pub(crate) name: &'static str,
    /// The edges of the cycle, each labelled with a single kind of dependency. The auxiliary
    /// barrier nodes that encode real-time order are omitted.
    pub(crate) steps: Vec<Edge<DependencySet>>,
}

#[derive(Debug, Default)]
pub(crate) struct CycleSearchResult {
    /// The cycles, the most serious first.
    pub(crate) cycles: Vec<Cycle>,
    /// The number of edges followed.
    pub(crate) steps: u64,
    /// Whether the budget ran out, so that more serious cycles may have been missed.
    pub(crate) exhausted: bool,
}

#[derive(Clone, Copy)]
struct CyclePattern {
    name: &'static str,
    /// A cycle matches this pattern only if it has an edge of one of these kinds.
    required: DependencySet,
    /// The kinds of edges that the cycle may use without restriction. In the layered graph (see the
    /// module documentation), they lead to the first layer.
    dependencies: DependencySet,
    /// The kinds of edges that count as anti-dependencies. In the layered graph (see the module
    /// documentation), they lead from the first layer to the last, so with two layers they cannot
    /// be consecutive.
    anti: DependencySet,
    layers: u32,
}

fn cycle_patterns(
    names: [&'static str; 5],
    writes: DependencySet,
    order: DependencySet,
    anti: DependencySet,
) -> [CyclePattern; 5] {
    let pattern = |name, required, dependencies: DependencySet, anti, layers| CyclePattern {
        name,
        required,
        dependencies: dependencies.union(order),
        anti,
        layers,
    };
    let [g0, g1c, single, nonadjacent, item] = names;
    let reads = writes.union(DependencySet::WR);
    // A G-single cycle has exactly one anti-dependency. That is its required edge, so its pattern
    // allows no further ones. G-nonadjacent uses two layers to keep anti-dependencies apart.
    // G2-item allows consecutive anti-dependencies, so it needs only one layer.
    [
        pattern(g0, writes, writes, DependencySet::default(), 1),
        pattern(g1c, DependencySet::WR, reads, DependencySet::default(), 1),
        pattern(single, anti, reads, DependencySet::default(), 1),
        pattern(nonadjacent, anti, reads, anti, 2),
        pattern(item, anti, reads, anti, 1),
    ]
}

/// Returns the patterns for cycles that may use edges of both process order and real-time order.
fn real_time_patterns() -> [CyclePattern; 5] {
    let order = DependencySet::PROCESS.union(DependencySet::REALTIME);
    let [.., real_time] = NAMES;
    cycle_patterns(real_time, DependencySet::WRITES, order, DependencySet::ANTI)
}

impl CyclePattern {
    /// Follows an edge from `layer` of the layered graph. Returns the layer that the edge leads to,
    /// and those of its `reasons` that the pattern uses. Returns `None` if the pattern does not
    /// allow the edge here.
    fn follow_edge(&self, layer: u32, reasons: DependencySet) -> Option<(u32, DependencySet)> {
        // If the edge is both a dependency and an anti-dependency, treat it as a dependency. It
        // then leads to the first layer, which places no restriction on the next edge.
        if reasons.intersects(self.dependencies) {
            return Some((0, reasons.intersection(self.dependencies)));
        }
        let is_allowed = layer == 0 && reasons.intersects(self.anti);
        is_allowed.then_some((self.layers - 1, reasons.intersection(self.anti)))
    }

    /// Computes the strongly connected component of each node of the layered graph. The copy of
    /// `node` in `layer` has the index `node * layers + layer`.
    fn layered_components(&self, graph: &Graph<DependencySet>) -> Vec<u32> {
        let layers = self.layers;
        strong_components(graph.node_count() * layers, |state, nth| {
            let (to, reasons) = *graph.out_edges(state / layers).get(nth)?;
            let next = self.follow_edge(state % layers, reasons);
            Some(next.map_or(state, |(layer, _)| to * layers + layer))
        })
    }
}

/// Searches for cycles of every kind. Stops after about `steps_max` steps.
pub(crate) fn search_cycles(
    graph: &Graph<DependencySet>,
    transaction_count: u32,
    steps_max: u64,
) -> CycleSearchResult {
    let mut result = CycleSearchResult {
        steps: graph.edge_count() as u64,
        ..CycleSearchResult::default()
    };
    let strongest = real_time_patterns();
    let [.., any] = &strongest;
    // The most permissive pattern follows every edge. If it has no cycle, no pattern does.
    let components = any.layered_components(graph);
    if !is_cyclic(&components) {
        return result;
    }
    let mut search = CycleSearch {
        graph,
        transactions: transaction_count,
        paths: ShortestPaths::new(graph.node_count() * 2),
        steps_max: steps_max.saturating_sub(result.steps),
        result: &mut result,
    };
    let [plain, process, _] = NAMES;
    // Search without process order and real-time order first, since a cycle that needs neither
    // rules out more consistency models.
    for patterns in [
        cycle_patterns(
            plain,
            DependencySet::WW,
            DependencySet::default(),
            DependencySet::RW,
        ),
        cycle_patterns(
            process,
            DependencySet::WW.union(DependencySet::WW_PROCESS),
            DependencySet::PROCESS,
            DependencySet::RW.union(DependencySet::RW_PROCESS),
        ),
        strongest,
    ] {
        let [.., any] = &patterns;
        let components = any.layered_components(graph);
        for pattern in &patterns {
            search.find_cycles(pattern, &components);
        }
    }
    if search.result.cycles.is_empty() {
        search.find_any_cycle(&components);
    }
    let spent = search.paths.steps;
    result.steps += spent;
    result
}

struct CycleSearch<'g> {
    graph: &'g Graph<DependencySet>,
    /// The number of graph nodes that are transactions. The remaining nodes are auxiliary barriers
    /// that encode real-time order.
    transactions: u32,
    paths: ShortestPaths<DependencySet>,
    steps_max: u64,
    result: &'g mut CycleSearchResult,
}

impl<'g> CycleSearch<'g> {
    /// Returns the edges that start at a transaction and have one of the `required` kinds of
    /// dependency.
    fn edges_with_reason(
        &self,
        required: DependencySet,
    ) -> impl Iterator<Item = Edge<DependencySet>> + use<'g> {
        let transactions = self.transactions;
        let edges = self.graph.edges();
        let edges = edges.take_while(move |edge| edge.from < transactions);
        edges.filter(move |edge| edge.reason.intersects(required))
    }

    /// Finds cycles that match `pattern`. Skips each strongly connected component in which an
    /// equally or more serious cycle was already found.
    fn find_cycles(&mut self, pattern: &CyclePattern, components: &[u32]) {
        let component = |node: u32| components.get(node as usize).copied();
        let models = ruled_out_models(pattern.name);
        let mut settled: FxHashSet<Option<u32>> = FxHashSet::default();
        for cycle in &self.result.cycles {
            // Skip a component if a cycle already found in it rules out all models that this
            // pattern would.
            if ruled_out_models(cycle.name) & models == models {
                settled.extend(cycle.steps.iter().map(|step| component(step.from)));
            }
        }
        let pattern_components = pattern.layered_components(self.graph);
        let edges = self.edges_with_reason(pattern.required);
        let edges = edges.filter(|edge| !settled.contains(&component(edge.from)));
        let cycles = shortest_cycles(edges, components, |edge| {
            if self.paths.steps > self.steps_max {
                self.result.exhausted = true;
                return None;
            }
            let cycle = self.shortest_cycle_through(pattern, &pattern_components, edge)?;
            Some((cycle.steps.len(), cycle))
        });
        self.result.cycles.extend(cycles);
    }

    /// Finds the shortest cycle of the pattern through an edge. The barrier nodes of the real-time
    /// order do not count toward the length.
    fn shortest_cycle_through(
        &mut self,
        pattern: &CyclePattern,
        pattern_components: &[u32],
        edge: Edge<DependencySet>,
    ) -> Option<Cycle> {
        let (graph, transactions, layers) = (self.graph, self.transactions, pattern.layers);
        // To close the cycle, find a path from the edge's target back to its source. The path
        // starts in the last layer, where the edge arrives, and must end in the first layer.
        let (start, goal) = (edge.to * layers + layers - 1, edge.from * layers);
        let component_of = |state: u32| pattern_components.get(state as usize).copied();
        // No path exists if the goal's component has a higher number than the start's, because
        // components are numbered in reverse topological order. The search below skips nodes by the
        // same test.
        if component_of(start) < component_of(goal) {
            return None;
        }
        let after = |state: u32| {
            let edges = graph.out_edges(state / layers).iter();
            edges.filter_map(move |&(to, reasons)| {
                let (layer, used) = pattern.follow_edge(state % layers, reasons)?;
                let next = to * layers + layer;
                (component_of(next) >= component_of(goal)).then_some((
                    next,
                    clearest_reason(used),
                    to < transactions,
                ))
            })
        };
        let path = self.paths.find_shortest_path(start, goal, after)?;
        let back = path
            .iter()
            .map(|step| Edge::new(step.from / layers, step.to / layers, step.reason));
        let reasons = clearest_reason(edge.reason.intersection(pattern.required));
        let steps = std::iter::once(Edge {
            reason: reasons,
            ..edge
        })
        .chain(back);
        Some(classify_cycle(steps, transactions))
    }

    /// Records one cycle of any kind. This is the fallback if the budget was too small to search
    /// for the most serious ones.
    fn find_any_cycle(&mut self, components: &[u32]) {
        let [.., pattern] = real_time_patterns();
        let pattern = CyclePattern {
            required: DependencySet(u16::MAX),
            ..pattern
        };
        let component_of = |node: u32| components.get(node as usize);
        let mut edges = self.edges_with_reason(
            DependencySet::ANTI
                .union(DependencySet::WR)
                .union(DependencySet::WRITES),
        );
        let edge = edges.find(|edge| component_of(edge.from) == component_of(edge.to));
        let cycle = edge.and_then(|edge| self.shortest_cycle_through(&pattern, components, edge));
        self.result.cycles.extend(cycle);
    }
}

/// Of the reasons for an edge, selects the one that is easiest to understand in a report.
fn clearest_reason(reasons: DependencySet) -> DependencySet {
    let order = [
        DependencySet::WW,
        DependencySet::WR,
        DependencySet::PROCESS,
        DependencySet::REALTIME,
        DependencySet::WW_PROCESS,
        DependencySet::WW_REALTIME,
        DependencySet::RW,
        DependencySet::RW_PROCESS,
    ];
    let clearest = order.into_iter().find(|kind| reasons.intersects(*kind));
    clearest.unwrap_or(DependencySet::RW_REALTIME)
}

/// Determines the anomaly name of a cycle. Also replaces each path through the auxiliary barrier
/// nodes by a single real-time edge.
fn classify_cycle(
    steps: impl Iterator<Item = Edge<DependencySet>>,
    transaction_count: u32,
) -> Cycle {
    let mut merged: Vec<Edge<DependencySet>> = Vec::new();
    for step in steps {
        match merged.last_mut() {
            Some(last) if step.from >= transaction_count => last.to = step.to,
            _ => merged.push(step),
        }
    }
    let anti: Vec<bool> = merged
        .iter()
        .map(|s| s.reason.intersects(DependencySet::ANTI))
        .collect();
    let next = anti.iter().cycle().skip(1);
    let has_adjacent = anti.iter().zip(next).any(|(kind, next)| *kind && *next);
    let has = |reasons: DependencySet| merged.iter().any(|step| step.reason.intersects(reasons));
    // `class` is the position of the cycle's name within a row of `NAMES`. The positions are G0,
    // G1c, G-single, G-nonadjacent and G2-item.
    let class = match anti.iter().filter(|anti| **anti).count() {
        0 if has(DependencySet::WR) => 1,
        0 => 0,
        1 => 2,
        _ if !has_adjacent => 3,
        _ => 4,
    };
    let [plain, process, real_time] = NAMES;
    let names = if has(DependencySet::OF_REALTIME) {
        real_time
    } else if has(DependencySet::OF_PROCESS) {
        process
    } else {
        plain
    };
    Cycle {
        name: names.get(class).copied().unwrap_or("G2-item"),
        steps: merged,
    }
}
