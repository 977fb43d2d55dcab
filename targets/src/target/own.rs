//! Presents a user's [`Target`] to the harness.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use serde_json::Value as Json;
use tribunal_results::options::OptionError;
use tribunal_results::{Assumptions, NodeId, OperationKind, Reason};

use super::interface::Target;
use super::system::{RegisteredTarget, System, TargetFacts};
use super::{Client, ClientSpec, Pending};
use crate::node::{Launch, NodeSpec, Status};

/// Registers a user's [`Target`]. It gets the defaults for all that only built-in targets can do.
#[derive(Debug)]
pub struct OwnTarget<T>(pub T);

impl<T: Target + 'static> RegisteredTarget for OwnTarget<T> {
    fn facts(&self) -> TargetFacts {
        let Self(target) = self;
        TargetFacts {
            name: target.name(),
            about: target.about(),
            claims: target.claims(),
            operations: target.operations(),
            survives: target.survives(),
            ..TargetFacts::DEFAULT
        }
    }

    fn with_options(&'static self, options: &Json) -> Arc<dyn System> {
        let Self(target) = self;
        Arc::new(OwnSystem {
            registered: self,
            target,
            options: options.clone(),
        })
    }
}

struct OwnSystem {
    registered: &'static dyn RegisteredTarget,
    target: &'static dyn Target,
    options: Json,
}

impl System for OwnSystem {
    fn target(&self) -> &'static dyn RegisteredTarget {
        self.registered
    }

    fn understands(&self, _: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        self.target.check_options(&self.options)?;
        Ok(self.target.operations().to_vec())
    }

    fn assume(&self, assume: &mut Assumptions) {
        self.target.assume(&self.options, assume);
    }

    fn advertises_one_address(&self) -> bool {
        self.target.advertises_one_address(&self.options)
    }

    fn starts_empty(&self) -> bool {
        self.target.starts_empty(&self.options)
    }

    fn knows_holders(&self) -> bool {
        self.target.knows_holders(&self.options)
    }

    fn names_leader(&self) -> bool {
        self.target.names_leader(&self.options)
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        self.target.launch(spec)
    }

    fn status<'a>(&'a self, _: &'a NodeId, address: SocketAddr) -> Pending<'a, io::Result<Status>> {
        self.target.status(address)
    }

    fn has_cheap_status(&self) -> bool {
        true
    }

    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        self.target.open(spec)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Has the one property that its options name.
    struct OneProperty;

    impl Target for OneProperty {
        fn name(&self) -> &'static str {
            "one-property"
        }

        fn about(&self) -> &'static str {
            ""
        }

        fn claims(&self) -> &'static str {
            ""
        }

        fn operations(&self) -> &'static [OperationKind] {
            &[OperationKind::Read]
        }

        fn check_options(&self, options: &Json) -> Result<(), OptionError> {
            if options.is_string() {
                Ok(())
            } else {
                Err(OptionError::new("property", "must be a name"))
            }
        }

        fn launch(&self, _: &NodeSpec) -> Launch {
            Launch::default()
        }

        fn status(&self, _: SocketAddr) -> Pending<'_, io::Result<Status>> {
            unreachable!("no node is started")
        }

        fn open<'a>(&'a self, _: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
            unreachable!("no node is started")
        }

        fn assume(&self, options: &Json, assume: &mut Assumptions) {
            assume.monotone = options == "monotone";
        }

        fn names_leader(&self, options: &Json) -> bool {
            options == "leader"
        }

        fn advertises_one_address(&self, options: &Json) -> bool {
            options == "address"
        }

        fn starts_empty(&self, options: &Json) -> bool {
            options == "empty"
        }

        fn knows_holders(&self, options: &Json) -> bool {
            options == "holders"
        }
    }

    #[test]
    fn each_question_reaches_the_target_with_its_options() {
        let properties = ["monotone", "leader", "address", "empty", "holders"];
        for property in properties {
            let system = OwnTarget(OneProperty).with_options(&json!(property));
            let mut assume = Assumptions::default();
            system.assume(&mut assume);
            let answers = [
                assume.monotone,
                system.names_leader(),
                system.advertises_one_address(),
                system.starts_empty(),
                system.knows_holders(),
            ];
            assert_eq!(answers, properties.map(|other| other == property));
            assert_eq!(system.understands(&[]), Ok(vec![OperationKind::Read]));
        }
        let invalid = OwnTarget(OneProperty).with_options(&json!(7));
        assert_eq!(invalid.understands(&[]).unwrap_err().path, "property");
    }
}
