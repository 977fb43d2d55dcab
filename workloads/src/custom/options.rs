//! The options of the workload `custom`, and their validation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::seq::SliceRandom as _;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};
use serde_json::{Value as Json, json};
use tribunal_checkers::custom::CustomSpec;
use tribunal_checkers::run::obligations::ObjectReads;
use tribunal_results::history::endpoint::group_name;
use tribunal_results::operation::test_command::TestCommand;
use tribunal_results::options::OptionError;
use tribunal_results::{History, Nanos, NodeId, Operation};

use super::argument::{Argument, CallPart, Reference};
use super::finals::{self, FinalGenerator, FinalOperations};
use super::operation::OperationSpec;
use super::reads::CustomReads;
use crate::generator::{Generator, Seed};
use crate::option_checks::check_in_range;
use crate::workload::{Variation, VariationContext, WorkloadContext, WorkloadOptions};

/// The default of `catch_up_ms`.
const CATCH_UP_MS: u64 = 30_000;

/// The option `favor` multiplies weights by this.
const FAVOR_FACTOR: f64 = 5.0;

/// The options of the workload `custom`.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CustomOptions {
    /// The operations that clients invoke, by name.
    #[serde(deserialize_with = "deserialize_operations")]
    #[schemars(with = "BTreeMap<String, Option<OperationSpec>>")]
    operations: BTreeMap<String, OperationSpec>,
    /// Operations whose weight counts five times.
    favor: BTreeSet<String>,
    /// The command that runs the model: a sequential specification of the operations.
    model: Option<Vec<String>>,
    /// The command that runs the rules.
    rules: Option<Vec<String>>,
    /// The argument that identifies an object. Each object is checked separately.
    key: Option<String>,
    /// The number of values of `$key` that are in use at once.
    pub(super) keys: usize,
    /// The approximate number of operations after which a value of `$key` is replaced.
    pub(super) operations_per_key: u64,
    /// The pause before the final operations, in milliseconds. With `rules`, it defaults to
    /// `catch_up_ms` if that is set. Otherwise there is no pause.
    settle_ms: Option<u64>,
    /// With `rules`: how long background work may take, in milliseconds. The default is 30000.
    catch_up_ms: Option<u64>,
}

impl Default for CustomOptions {
    fn default() -> Self {
        Self {
            operations: BTreeMap::new(),
            favor: BTreeSet::new(),
            model: None,
            rules: None,
            key: None,
            keys: 4,
            operations_per_key: 20,
            settle_ms: None,
            catch_up_ms: None,
        }
    }
}

/// Accepts an operation without a value, such as `list:`.
fn deserialize_operations<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, OperationSpec>, D::Error> {
    let given = BTreeMap::<String, Option<OperationSpec>>::deserialize(deserializer)?;
    let given = given.into_iter();
    Ok(given
        .map(|(name, spec)| (name, spec.unwrap_or_default()))
        .collect())
}

impl CustomOptions {
    /// The command that runs the model, if there is one.
    pub fn model(&self) -> Option<&[String]> {
        self.model.as_deref()
    }

    /// The command that runs the rules, if there are any.
    pub fn rules(&self) -> Option<&[String]> {
        self.rules.as_deref()
    }

    /// Whether a model or rules judge the results.
    pub const fn has_programs(&self) -> bool {
        self.model.is_some() || self.rules.is_some()
    }

    /// The name of each operation, with those of its arguments.
    pub fn signatures(&self) -> BTreeMap<String, Vec<String>> {
        let operations = self.complete_operations().into_iter();
        let signatures = operations.map(|(name, spec)| (name, spec.args.into_keys().collect()));
        signatures.collect()
    }

    /// The operations that go to another group of nodes than the others, each with that group.
    pub fn groups(&self) -> impl Iterator<Item = (&str, &str)> {
        let operations = self.operations.iter();
        operations.filter_map(|(name, spec)| Some((name.as_str(), spec.group.as_deref()?)))
    }

    /// Whether only objects that no earlier run can have used are judged.
    pub fn uses_only_new_objects(&self) -> bool {
        let is_new = |(name, argument): (&String, &Argument)| match argument {
            Argument::Key | Argument::Earlier(_) => self.key.as_ref().is_none_or(|key| key == name),
            Argument::Id | Argument::Client => self.key.as_ref() == Some(name),
            _ => false,
        };
        let creators = self.key_pointers();
        // Without a model or rules, nothing depends on the initial state.
        !self.has_programs()
            || self
                .complete_operations()
                .iter()
                .all(|(name, spec)| creators.contains_key(name) || spec.args.iter().any(is_new))
    }

    /// Whether any operation has the argument `$client`.
    pub fn has_objects_per_client(&self) -> bool {
        let arguments = self.operations.values().flat_map(|it| it.args.values());
        (arguments.flat_map(Argument::alternatives)).any(|it| *it == Argument::Client)
    }

    /// How clients read back the objects that they write.
    pub fn object_reads(&self) -> Arc<dyn ObjectReads> {
        let may_miss_late_effects =
            self.rules.is_some() && self.settle_ms.or(self.catch_up_ms).is_none();
        Arc::new(CustomReads::new(
            self.complete_operations(),
            may_miss_late_effects,
        ))
    }

    /// For each operation that goes to every node: the argument that names the node.
    pub fn node_arguments(&self) -> BTreeMap<String, String> {
        let operations = self.operations.iter();
        operations
            .filter_map(|(name, spec)| Some((name.clone(), spec.node_argument()?.to_owned())))
            .collect()
    }

    /// Sets the values of `$node`, given all nodes and those that clients use.
    pub fn bind_nodes(&mut self, nodes: &[NodeId], client_nodes: &[NodeId]) {
        for spec in self.operations.values_mut() {
            spec.nodes = match spec.group.as_deref() {
                Some(group) => nodes
                    .iter()
                    .filter(|node| group_name(node) == group)
                    .cloned()
                    .collect(),
                None => client_nodes.to_vec(),
            };
        }
    }

    /// What the checkers must know about the operations of a run with this history.
    pub fn spec(&self, history: &History) -> CustomSpec {
        let names = |is_wanted: fn(&OperationSpec) -> bool| {
            let wanted = self.operations.iter().filter(|(_, spec)| is_wanted(spec));
            wanted.map(|(name, _)| name.clone()).collect()
        };
        let mut spec = CustomSpec::default();
        spec.key.clone_from(&self.key);
        spec.key_pointers = self.key_pointers();
        spec.creators = self.creators();
        spec.keyless = self.keyless_operations();
        spec.declared = names(|spec| spec.weight > 0.0);
        spec.read_only = names(OperationSpec::is_read_only);
        spec.finals = names(|spec| spec.is_final);
        spec.mutating_finals = names(|spec| spec.is_final && !spec.is_repeatable_final());
        if self.has_finals() {
            let finals = FinalOperations::from_history(self.complete_operations(), history);
            spec.unanswered = finals.find_unanswered(history);
        }
        spec
    }

    /// For how long to repeat the final operations while a rule is broken; `None` if they run once.
    pub fn catch_up_time(&self) -> Option<Duration> {
        let can_repeat = self
            .operations
            .values()
            .any(OperationSpec::is_repeatable_final);
        let time = Duration::from_millis(self.catch_up_ms.unwrap_or(CATCH_UP_MS));
        (can_repeat && !time.is_zero()).then_some(time)
    }

    /// A generator that invokes the final reads of a run with this history once more; `None` if it
    /// has none.
    pub fn repeat_finals(&self, history: &History) -> Option<Box<dyn Generator>> {
        let mut operations = self.complete_operations();
        operations.retain(|_, spec| !spec.is_final || spec.is_repeatable_final());
        let finals = FinalOperations::from_history(operations, history);
        if finals.list_due().is_empty() {
            return None;
        }
        Some(Box::new(FinalGenerator::new(Arc::new(Mutex::new(finals)))))
    }

    pub(super) fn has_finals(&self) -> bool {
        self.operations.values().any(|spec| spec.is_final)
    }

    /// Rules that hold now may be broken later, as when an expired lease repeats a job. So the final
    /// operations wait for as long as the suite says that background work may take.
    pub(super) fn settle_time(&self) -> Nanos {
        let background = self.catch_up_ms.filter(|_| self.rules.is_some());
        self.settle_ms
            .or(background)
            .unwrap_or(0)
            .saturating_mul(1_000_000)
    }

    /// The operations from which reads take the name of their object.
    fn creators(&self) -> BTreeSet<String> {
        let reads = self.operations.values().filter(|spec| spec.is_read_only());
        let references = reads
            .flat_map(|spec| spec.args.values())
            .filter_map(Argument::as_reference);
        references
            .flat_map(|reference| reference.from.clone())
            .collect()
    }

    /// For each operation that creates an object: where its result has the object's key.
    fn key_pointers(&self) -> BTreeMap<String, String> {
        let Some(key) = &self.key else {
            return BTreeMap::new();
        };
        let keys = self
            .operations
            .values()
            .filter_map(|spec| spec.args.get(key));
        let references = keys
            .flat_map(Argument::alternatives)
            .filter_map(Argument::as_reference);
        let mut pointers = BTreeMap::new();
        for Reference { from, part } in references {
            let lacks_key = |name: &&String| {
                let spec = self.operations.get(*name);
                spec.is_some_and(|spec| !spec.args.contains_key(key))
            };
            if let CallPart::Result(pointer) = part {
                let creators = from.iter().filter(lacks_key);
                pointers.extend(creators.map(|name| (name.clone(), pointer.clone())));
            }
        }
        pointers
    }

    /// The operations that concern no object: they neither have nor return the key, and take no value
    /// from an operation that concerns one.
    fn keyless_operations(&self) -> BTreeSet<String> {
        let Some(key) = &self.key else {
            return BTreeSet::new();
        };
        let pointers = self.key_pointers();
        let mut keyless: BTreeSet<String> = self.operations.keys().cloned().collect();
        loop {
            let count = keyless.len();
            for (name, spec) in &self.operations {
                let has_keyed_source = spec
                    .args
                    .values()
                    .flat_map(Argument::alternatives)
                    .filter_map(Argument::as_reference)
                    .any(|reference| !reference.is_only_from(&keyless));
                if has_keyed_source || spec.args.contains_key(key) || pointers.contains_key(name) {
                    keyless.remove(name);
                }
            }
            if keyless.len() == count {
                return keyless;
            }
        }
    }

    /// The operations. Each that lacks the key gets that of the earlier call to which it refers.
    pub(super) fn complete_operations(&self) -> BTreeMap<String, OperationSpec> {
        let (mut operations, pointers) = (self.operations.clone(), self.key_pointers());
        for (_, spec) in operations
            .iter_mut()
            .filter(|(name, _)| self.favor.contains(*name))
        {
            spec.weight *= FAVOR_FACTOR;
        }
        let Some(key) = &self.key else {
            return operations;
        };
        let keyless = self.keyless_operations();
        for (_, spec) in operations
            .iter_mut()
            .filter(|(name, _)| !pointers.contains_key(*name))
        {
            let mut references = spec.args.values().filter_map(Argument::as_reference);
            let keyed = references.find(|reference| !reference.is_only_from(&keyless));
            let Some(from) = keyed.map(|reference| reference.from.clone()) else {
                continue;
            };
            let part = match from.first().and_then(|name| pointers.get(name)) {
                Some(pointer) => CallPart::Result(pointer.clone()),
                None => CallPart::Argument(key.clone()),
            };
            let inherited = Argument::Earlier(Reference { from, part });
            spec.args.entry(key.clone()).or_insert(inherited);
        }
        operations
    }

    fn check_programs(&self) -> Result<(), OptionError> {
        for (path, command) in [("model", &self.model), ("rules", &self.rules)] {
            if command.as_ref().is_some_and(Vec::is_empty) {
                let text = "a command needs a program: [program, argument, ...]";
                return Err(OptionError::new(path, text));
            }
        }
        Ok(())
    }

    /// Checks that the model can judge each key alone.
    fn check_key(&self, name: &str, spec: &OperationSpec) -> Result<(), String> {
        let (Some(key), Some(_)) = (&self.key, &self.model) else {
            return Ok(());
        };
        let mut others = spec.args.iter().filter(|(argument, _)| *argument != key);
        if let Some((other, _)) = others.find(|(_, generator)| **generator == Argument::Key) {
            return Err(format!(
                "the model judges each {key} alone, so {other} cannot be $key; remove the option key \
                 if an operation touches several objects"
            ));
        }
        let is_for_rules = spec.is_final && self.rules.is_some();
        if spec.args.contains_key(key) || is_for_rules || self.key_pointers().contains_key(name) {
            return Ok(());
        }
        let keyless = self.keyless_operations();
        // If no operation has the key, it is misspelled, and the model would judge nothing.
        let is_keyless = keyless.contains(name) && keyless.len() < self.operations.len();
        // Without rules, nothing judges it. That suits only a trigger, such as a compaction.
        let is_trigger = spec.args.is_empty() && !spec.is_final && !spec.is_read_only();
        if is_keyless && (self.rules.is_some() || is_trigger) {
            return Ok(());
        }
        let alternative = if is_keyless {
            "set `rules` to judge an operation that concerns no object, "
        } else {
            ""
        };
        Err(format!(
            "the model judges each {key} alone, but this operation has no argument {key}; add it, \
             {alternative}or remove the option key"
        ))
    }
}

impl WorkloadOptions for CustomOptions {
    fn check(&self, _: &WorkloadContext) -> Result<(), OptionError> {
        self.check_programs()?;
        if let Some(name) = self
            .favor
            .iter()
            .find(|name| !self.operations.contains_key(*name))
        {
            return Err(OptionError::new(
                "favor",
                format!("{name} is not one of `operations`"),
            ));
        }
        check_in_range("catch_up_ms", self.catch_up_ms.unwrap_or(0), 0..=600_000)?;
        check_in_range("keys", self.keys, 1..=1_000)?;
        check_in_range("operations_per_key", self.operations_per_key, 1..=1_000_000)?;
        let operations = self.complete_operations();
        for (name, spec) in &operations {
            let path = format!("operations.{name}");
            check_in_range(&format!("{path}.weight"), spec.weight, 0.0..=1e6)?;
            let checked = check_name(name, spec).and_then(|()| self.check_key(name, spec));
            let checked = checked.and_then(|()| finals::check_final(spec));
            checked.map_err(|text| OptionError::new(&path, text))?;
            for (argument, value) in &spec.args {
                let checked = check_argument(value, &operations);
                checked
                    .map_err(|text| OptionError::new(format!("{path}.args.{argument}"), text))?;
            }
        }
        let needs_no_call = |argument: &Argument| {
            argument
                .alternatives()
                .iter()
                .any(|choice| choice.as_reference().is_none())
        };
        let can_begin = |spec: &OperationSpec| {
            !spec.is_final && spec.weight > 0.0 && spec.args.values().all(needs_no_call)
        };
        if !operations.values().any(can_begin) {
            let text = "define an operation that can run first: it is not final, and takes no value \
                        from an earlier call";
            return Err(OptionError::new("operations", text));
        }
        Ok(())
    }

    fn variations(&self, stated: &Json, context: &VariationContext) -> Vec<Variation> {
        let mut keys = vec![json!({ "keys": 2 })];
        // A model without `key` has all objects in one state.
        if self.key.is_some() || self.model.is_none() {
            keys.push(json!({ "keys": 32 }));
        }
        let mut variations = vec![keys];
        let unweighted = self.operations.iter().filter(|(name, spec)| {
            !spec.is_final && stated["operations"][name]["weight"].is_null()
        });
        let mut names = Vec::from_iter(unweighted.map(|(name, _)| name));
        if names.len() >= 2 {
            names.shuffle(&mut Seed::new(context.run.seed).named("favor").draws());
            let (some, others) = names.split_at(names.len() / 2);
            variations.push(vec![json!({ "favor": some }), json!({ "favor": others })]);
        }
        variations
    }
}

/// Rejects the operations of built-in workloads, whose answers must have a certain form.
fn check_name(name: &str, spec: &OperationSpec) -> Result<(), String> {
    let value = spec
        .args
        .keys()
        .map(|argument| (argument.as_str(), true))
        .collect();
    let operation = Operation::custom(name, value);
    let is_taken = operation.parse_answer(None).is_err() || name == TestCommand::OPERATION;
    match is_taken || name == "custom" {
        true => Err(format!("a built-in operation has this form; rename {name}")),
        false => Ok(()),
    }
}

fn check_argument(
    argument: &Argument,
    operations: &BTreeMap<String, OperationSpec>,
) -> Result<(), String> {
    let alternatives = argument.alternatives();
    if *argument != Argument::Key && alternatives.contains(&&Argument::Key) {
        return Err("$key cannot be one of several choices".into());
    }
    for Reference { from, part } in alternatives.into_iter().filter_map(Argument::as_reference) {
        for name in from {
            let Some(source) = operations.get(name).filter(|spec| !spec.is_final) else {
                let known = operations.iter().filter(|(_, spec)| !spec.is_final);
                let known: Vec<&str> = known.map(|(name, _)| name.as_str()).collect();
                return Err(format!(
                    "from must name one of {}, not {name}",
                    known.join(", ")
                ));
            };
            if let CallPart::Argument(wanted) = part
                && !source.args.contains_key(wanted)
            {
                return Err(format!("the operation {name} has no argument {wanted}"));
            }
        }
    }
    Ok(())
}
