//! Presents a user's [`Fault`] to the schedule.

use std::sync::Arc;

use serde_json::Value as Json;
use tribunal_results::NodeId;
use tribunal_results::options::OptionError;
use tribunal_targets::Pending;

use super::aim::NodeSelector;
use crate::context::FaultContext;
use crate::fault::{
    Fault, HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault,
};

/// Registers a user's [`Fault`]. It gets the defaults for all that only built-in faults can do.
#[derive(Debug)]
pub struct OwnFault<F>(pub F);

impl<F: Fault + 'static> RegisteredFault for OwnFault<F> {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn about(&self) -> &'static str {
        self.0.about()
    }

    fn colour(&self) -> &'static str {
        self.0.colour()
    }

    fn configure(&'static self, options: &Json) -> Result<InjectionChooser, OptionError> {
        let Self(fault) = self;
        fault.check_options(options)?;
        let options = options.clone();
        Ok(Arc::new(move |context, rng| {
            let injection = fault.resolve(&options, context, rng);
            // A user's fault gives no reason for choosing nothing, so report the generic one.
            injection.ok_or_else(|| NodeSelector::Random.no_eligible_node(context))
        }))
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        self.0.inject(injection, context)
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        self.0.heal(injection, context)
    }

    fn disables(&self, injection: &Injection, context: &FaultContext) -> Vec<NodeId> {
        self.0.disables(injection, context)
    }
}
