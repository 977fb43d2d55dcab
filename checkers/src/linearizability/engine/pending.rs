//! The operations that are open between two events, and the transitions that they allow.

use super::configuration::{Configuration, LinearizationTree};
use super::transitions::{StepClass, TransitionCache};

#[derive(Clone, Copy)]
pub(super) struct PendingOperation {
    /// The operation's bit in a [`Configuration`]; 0 if it never returns.
    pub(super) bit: u128,
    pub(super) class: StepClass,
    ret: u64,
    op: u32,
    unobserved: bool,
}

/// Indeterminate operations of one class, in the order of their calls.
struct IndeterminateOperations {
    class: StepClass,
    ops: Vec<u32>,
}

/// The operations that are open between two events, and the transitions that they allow.
pub(super) struct PendingOperations<'o> {
    pub(super) transitions: TransitionCache<'o>,
    pub(super) log: LinearizationTree,
    /// Completed operations that change the state, sorted by their return.
    mutators: Vec<PendingOperation>,
    observers: Vec<PendingOperation>,
    free: u128,
    /// Mutators that overwrite the state, and whose effect nobody needs: [`TimedStep::unobserved`].
    unobserved: Vec<PendingOperation>,
    optional: Vec<IndeterminateOperations>,
}

impl<'o> PendingOperations<'o> {
    pub(super) fn new(transitions: TransitionCache<'o>) -> Self {
        Self {
            transitions,
            log: LinearizationTree::new(),
            mutators: Vec::new(),
            observers: Vec::new(),
            free: u128::MAX,
            unobserved: Vec::new(),
            optional: Vec::new(),
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.log.bytes() + self.transitions.bytes()
    }

    /// How many mutators are tried on each configuration.
    pub(super) const fn choices(&self) -> usize {
        self.mutators.len() + self.optional.len()
    }

    /// Adds operation number `at`, which is called. `None` if too many are open.
    pub(super) fn call(&mut self, at: usize) -> Option<PendingOperation> {
        let op = self.transitions.operation(at)?;
        let class = op.step;
        let bit = match op.ret {
            None => 0,
            Some(_) if self.free == 0 => return None,
            Some(_) => 1 << self.free.trailing_zeros(),
        };
        let open = PendingOperation {
            bit,
            class,
            ret: op.ret.unwrap_or(u64::MAX),
            op: at as u32,
            unobserved: op.unobserved && class.overwrites,
        };
        self.open(open);
        Some(open)
    }

    pub(super) fn open(&mut self, open: PendingOperation) {
        self.free &= !open.bit;
        if open.class.observes {
            // The answer of an observer that never returned is unknown.
            if open.bit != 0 {
                self.observers.push(open);
            }
            return;
        }
        if open.bit == 0 {
            return self.add_indeterminate(open.class, open.op);
        }
        if open.unobserved {
            self.unobserved.push(open);
        }
        let place = self.mutators.partition_point(|m| m.ret < open.ret);
        self.mutators.insert(place, open);
    }

    fn add_indeterminate(&mut self, class: StepClass, at: u32) {
        match self.optional.iter_mut().find(|o| o.class.id == class.id) {
            Some(optional) => optional.ops.push(at),
            None => self.optional.push(IndeterminateOperations {
                class,
                ops: vec![at],
            }),
        }
    }

    /// Removes the operation that has this bit, since it returns.
    pub(super) fn close(&mut self, bit: u128) {
        for list in [
            &mut self.mutators,
            &mut self.observers,
            &mut self.unobserved,
        ] {
            list.retain(|open| open.bit != bit);
        }
        self.free |= bit;
    }

    pub(super) fn undo_call(&mut self, open: &PendingOperation) {
        if open.bit != 0 {
            self.close(open.bit);
        } else if let Some(optional) = self
            .optional
            .iter_mut()
            .find(|o| o.class.id == open.class.id)
        {
            optional.ops.pop();
        }
    }

    /// Lets an observer that was just called take effect at once, if the state allows it.
    pub(super) fn apply_observer(&mut self, config: &mut Configuration, open: &PendingOperation) {
        if self
            .transitions
            .apply(config.state, open.class.id)
            .is_some()
        {
            config.observed |= open.bit;
            config.past = self.log.append(config.past, open.op);
        }
    }

    /// Adds to `reached` each configuration to which one more mutator leads.
    pub(super) fn successors(&mut self, config: &Configuration, reached: &mut Vec<Configuration>) {
        for at in 0..self.mutators.len() {
            let Some(&open) = self.mutators.get(at) else {
                continue;
            };
            if config.mutated & open.bit != 0 || (config.awaits_mutator && open.class.overwrites) {
                continue;
            }
            let state = self.transitions.apply(config.state, open.class.id);
            if let Some(state) = state
                && !self.is_redundant(config, open.class, at)
            {
                let mut after = self.after(config, state, open.class, open.op);
                after.mutated |= open.bit;
                self.apply_observers(&mut after);
                reached.push(after);
            }
        }
        for at in 0..self.optional.len() {
            let Some(optional) = self.optional.get(at) else {
                continue;
            };
            let class = optional.class;
            if config.awaits_mutator && class.overwrites {
                continue;
            }
            let state = self.transitions.apply(config.state, class.id);
            let Some(state) = state.filter(|state| *state != config.state) else {
                continue;
            };
            let used = config.used.of(class) as usize;
            let Some(&op) = optional.ops.get(used) else {
                continue;
            };
            let observed = self.enables_observer(config, state);
            if (observed || self.enables_mutator(config, state, class))
                && !self.is_redundant(config, class, self.mutators.len())
            {
                let mut after = self.after(config, state, class, op);
                after.used = after.used.with(class);
                after.awaits_mutator = !self.apply_observers(&mut after);
                reached.push(after);
            }
        }
    }

    /// Whether one of the first `before` open mutators can take effect instead of one of `class`,
    /// with the same effect, and nothing is lost for later.
    fn is_redundant(&mut self, config: &Configuration, class: StepClass, before: usize) -> bool {
        let transitions = &mut self.transitions;
        self.mutators.iter().take(before).any(|other| {
            class.covers(&other.class)
                && config.mutated & other.bit == 0
                && !(config.awaits_mutator && other.class.overwrites)
                && transitions.apply(config.state, other.class.id).is_some()
        })
    }

    /// The configuration after a step to `state`. If the step overwrites the state, open operations
    /// whose effect nobody needs take effect just before it.
    fn after(
        &mut self,
        config: &Configuration,
        state: u32,
        class: StepClass,
        op: u32,
    ) -> Configuration {
        let mut after = config.clone();
        after.state = state;
        after.awaits_mutator = false;
        if class.overwrites {
            for hidden in &self.unobserved {
                if after.mutated & hidden.bit == 0 && hidden.op != op {
                    after.mutated |= hidden.bit;
                    after.past = self.log.append(after.past, hidden.op);
                }
            }
        }
        after.past = self.log.append(after.past, op);
        after
    }

    /// Lets all open observers take effect that can. Returns whether there was one.
    fn apply_observers(&mut self, config: &mut Configuration) -> bool {
        let before = config.observed;
        for open in &self.observers {
            if config.observed & open.bit == 0
                && self
                    .transitions
                    .apply(config.state, open.class.id)
                    .is_some()
            {
                config.observed |= open.bit;
                config.past = self.log.append(config.past, open.op);
            }
        }
        config.observed != before
    }

    fn enables_observer(&mut self, config: &Configuration, state: u32) -> bool {
        let transitions = &mut self.transitions;
        self.observers
            .iter()
            .filter(|open| config.observed & open.bit == 0)
            .any(|open| transitions.apply(state, open.class.id).is_some())
    }

    /// Whether one more operation of `class` leads to a state that an available mutator needs.
    fn enables_mutator(&mut self, config: &Configuration, state: u32, class: StepClass) -> bool {
        let transitions = &mut self.transitions;
        let open = self
            .mutators
            .iter()
            .filter(|open| !open.class.overwrites && config.mutated & open.bit == 0)
            .map(|open| open.class);
        let used = |of: StepClass| config.used.of(of) as usize + usize::from(of.id == class.id);
        let optional = self
            .optional
            .iter()
            .filter(|o| !o.class.overwrites && used(o.class) < o.ops.len())
            .map(|o| o.class);
        open.chain(optional)
            .any(|class| transitions.apply(state, class.id).is_some())
    }
}
