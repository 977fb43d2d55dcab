//! The operations that are pending between two events, and the transitions that they allow.

use super::configuration::{Configuration, LinearizationTree};
use super::transitions::{StepClass, TransitionCache};

#[derive(Clone, Copy)]
pub(super) struct PendingOperation {
    /// The bit that stands for this operation in the bit sets of a [`Configuration`]. It is 0 for
    /// an indeterminate operation, which never returns.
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

/// The operations that are pending between two events.
pub(super) struct PendingOperations<'o> {
    pub(super) transitions: TransitionCache<'o>,
    pub(super) log: LinearizationTree,
    /// Pending operations that change the state and will return, sorted by their return.
    mutators: Vec<PendingOperation>,
    observers: Vec<PendingOperation>,
    free_bits: u128,
    /// Pending operations that overwrite the state with a value that is never read: see
    /// [`TimedStep::unobserved`].
    unobserved: Vec<PendingOperation>,
    indeterminate: Vec<IndeterminateOperations>,
}

impl<'o> PendingOperations<'o> {
    pub(super) fn new(transitions: TransitionCache<'o>) -> Self {
        Self {
            transitions,
            log: LinearizationTree::new(),
            mutators: Vec::new(),
            observers: Vec::new(),
            free_bits: u128::MAX,
            unobserved: Vec::new(),
            indeterminate: Vec::new(),
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.log.memory_bytes() + self.transitions.memory_bytes()
    }

    /// Returns the number of state-changing operations that the search tries on each configuration.
    pub(super) const fn mutator_count(&self) -> usize {
        self.mutators.len() + self.indeterminate.len()
    }

    /// Assigns a bit to the operation at `index`, and makes it pending. Returns `None` if no bit is
    /// free.
    pub(super) fn register_call(&mut self, index: usize) -> Option<PendingOperation> {
        let op = self.transitions.classified_operation(index)?;
        let class = op.step;
        let bit = match op.ret {
            // Give indeterminate operations no bit, because they stay pending forever and would use
            // up all bits. Indeterminate operations with equal steps are interchangeable, so it is
            // enough to count them.
            None => 0,
            Some(_) if self.free_bits == 0 => return None,
            Some(_) => 1 << self.free_bits.trailing_zeros(),
        };
        let operation = PendingOperation {
            bit,
            class,
            ret: op.ret.unwrap_or(u64::MAX),
            op: index as u32,
            unobserved: op.unobserved && class.overwrites,
        };
        self.insert(operation);
        Some(operation)
    }

    pub(super) fn insert(&mut self, operation: PendingOperation) {
        self.free_bits &= !operation.bit;
        if operation.class.observes {
            // Ignore a read-only operation that never returns: it has no result, so it constrains
            // nothing.
            if operation.bit != 0 {
                self.observers.push(operation);
            }
            return;
        }
        if operation.bit == 0 {
            return self.add_indeterminate(operation.class, operation.op);
        }
        if operation.unobserved {
            self.unobserved.push(operation);
        }
        // Keep the mutators sorted by return time, because `is_redundant` relies on that order.
        let position = self.mutators.partition_point(|m| m.ret < operation.ret);
        self.mutators.insert(position, operation);
    }

    fn add_indeterminate(&mut self, class: StepClass, index: u32) {
        match self
            .indeterminate
            .iter_mut()
            .find(|o| o.class.id == class.id)
        {
            Some(indeterminate) => indeterminate.ops.push(index),
            None => self.indeterminate.push(IndeterminateOperations {
                class,
                ops: vec![index],
            }),
        }
    }

    /// Removes the returning operation that has this bit, and frees the bit.
    pub(super) fn remove(&mut self, bit: u128) {
        for list in [
            &mut self.mutators,
            &mut self.observers,
            &mut self.unobserved,
        ] {
            list.retain(|operation| operation.bit != bit);
        }
        self.free_bits |= bit;
    }

    pub(super) fn undo_call(&mut self, operation: &PendingOperation) {
        if operation.bit != 0 {
            self.remove(operation.bit);
        } else if let Some(indeterminate) = self
            .indeterminate
            .iter_mut()
            .find(|o| o.class.id == operation.class.id)
        {
            indeterminate.ops.pop();
        }
    }

    /// Applies a newly called read-only operation immediately, if the configuration's state allows
    /// it.
    pub(super) fn apply_observer(
        &mut self,
        config: &mut Configuration,
        operation: &PendingOperation,
    ) {
        if self
            .transitions
            .apply(config.state, operation.class.id)
            .is_some()
        {
            config.observed |= operation.bit;
            config.past = self.log.append(config.past, operation.op);
        }
    }

    /// Appends to `successors` every configuration that results from applying one more pending
    /// state-changing operation to `config`.
    pub(super) fn collect_successors(
        &mut self,
        config: &Configuration,
        successors: &mut Vec<Configuration>,
    ) {
        for index in 0..self.mutators.len() {
            let Some(&operation) = self.mutators.get(index) else {
                continue;
            };
            // Skip operations that already took effect. If the last step was an indeterminate
            // operation that the next step must depend on, also skip overwrites, since they do not
            // depend on the previous state.
            if config.mutated & operation.bit != 0
                || (config.awaits_mutator && operation.class.overwrites)
            {
                continue;
            }
            let state = self.transitions.apply(config.state, operation.class.id);
            if let Some(state) = state
                && !self.is_redundant(config, operation.class, index)
            {
                let mut successor = self.apply_step(config, state, operation.class, operation.op);
                successor.mutated |= operation.bit;
                self.apply_observers(&mut successor);
                successors.push(successor);
            }
        }
        // An indeterminate operation never has to take effect. Apply one only if it changes the
        // state to one that some other pending operation accepts.
        for index in 0..self.indeterminate.len() {
            let Some(indeterminate) = self.indeterminate.get(index) else {
                continue;
            };
            let class = indeterminate.class;
            if config.awaits_mutator && class.overwrites {
                continue;
            }
            let state = self.transitions.apply(config.state, class.id);
            let Some(state) = state.filter(|state| *state != config.state) else {
                continue;
            };
            // Indeterminate operations with the same effect are linearized in invocation order, so
            // the number already linearized is the index of the next one.
            let used = config.used.use_count(class) as usize;
            let Some(&op) = indeterminate.ops.get(used) else {
                continue;
            };
            let observed = self.enables_observer(config, state);
            if (observed || self.enables_mutator(config, state, class))
                && !self.is_redundant(config, class, self.mutators.len())
            {
                let mut successor = self.apply_step(config, state, class, op);
                successor.used = successor.used.with_extra_use(class);
                // If this step let no pending read take effect, it is only useful if the next step
                // is a state change that depends on it.
                successor.awaits_mutator = !self.apply_observers(&mut successor);
                successors.push(successor);
            }
        }
    }

    /// Whether the search can skip a step of `class`, because one of the first `mutator_count`
    /// pending state-changing operations has the same effect and can be applied instead.
    fn is_redundant(
        &mut self,
        config: &Configuration,
        class: StepClass,
        mutator_count: usize,
    ) -> bool {
        // Skipping the step loses no linearization, because the two operations can swap places: the
        // other operation has the earlier deadline, and the step of `class` can substitute for it
        // later.
        let transitions = &mut self.transitions;
        self.mutators.iter().take(mutator_count).any(|other| {
            class.can_substitute_for(&other.class)
                && config.mutated & other.bit == 0
                && !(config.awaits_mutator && other.class.overwrites)
                && transitions.apply(config.state, other.class.id).is_some()
        })
    }

    /// Returns the configuration that results when the operation `op` changes the model's state to
    /// `state`. If `op` is an overwrite, all pending writes whose values are never read take effect
    /// just before it, where no operation can see them.
    fn apply_step(
        &mut self,
        config: &Configuration,
        state: u32,
        class: StepClass,
        op: u32,
    ) -> Configuration {
        let mut successor = config.clone();
        successor.state = state;
        successor.awaits_mutator = false;
        if class.overwrites {
            for hidden in &self.unobserved {
                if successor.mutated & hidden.bit == 0 && hidden.op != op {
                    successor.mutated |= hidden.bit;
                    successor.past = self.log.append(successor.past, hidden.op);
                }
            }
        }
        successor.past = self.log.append(successor.past, op);
        successor
    }

    /// Applies every pending read-only operation whose result matches the configuration's state.
    /// Returns whether any was applied.
    fn apply_observers(&mut self, config: &mut Configuration) -> bool {
        let before = config.observed;
        for operation in &self.observers {
            if config.observed & operation.bit == 0
                && self
                    .transitions
                    .apply(config.state, operation.class.id)
                    .is_some()
            {
                config.observed |= operation.bit;
                config.past = self.log.append(config.past, operation.op);
            }
        }
        config.observed != before
    }

    fn enables_observer(&mut self, config: &Configuration, state: u32) -> bool {
        let transitions = &mut self.transitions;
        self.observers
            .iter()
            .filter(|operation| config.observed & operation.bit == 0)
            .any(|operation| transitions.apply(state, operation.class.id).is_some())
    }

    /// Whether reaching `state` would allow some pending state-changing operation to take effect.
    /// Overwrites do not count, since they are possible in every state. `class` identifies the
    /// indeterminate operation that would lead to `state`.
    fn enables_mutator(&mut self, config: &Configuration, state: u32, class: StepClass) -> bool {
        let transitions = &mut self.transitions;
        let completing = self
            .mutators
            .iter()
            .filter(|operation| !operation.class.overwrites && config.mutated & operation.bit == 0)
            .map(|operation| operation.class);
        let used = |c: StepClass| config.used.use_count(c) as usize + usize::from(c.id == class.id);
        let indeterminate = self
            .indeterminate
            .iter()
            .filter(|o| !o.class.overwrites && used(o.class) < o.ops.len())
            .map(|o| o.class);
        completing
            .chain(indeterminate)
            .any(|class| transitions.apply(state, class.id).is_some())
    }
}
