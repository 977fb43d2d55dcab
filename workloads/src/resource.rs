//! Clients race to create, read, update, delete and list the resources of a web application.
//!
//! The operations are those that the probe has found. The generator of `custom` schedules them.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_checkers::custom::{RESOURCE, ResourceReads};
use tribunal_checkers::run::obligations::ObjectReads as _;
use tribunal_results::operation::resource::ResourceOperation::{self, *};
use tribunal_results::options::decode;
use tribunal_results::{Assumptions, Operation, OperationKind, Outcome};

use crate::ReadBackGoal;
use crate::custom::CustomWorkload;
use crate::generator::{Completion, Generator, GeneratorContext, Limit, Offer, Proposal};
use crate::workload::{
    LoadContext, TypedWorkload, Variation, VariationContext, WorkloadGenerators, WorkloadOptions,
};

/// The options of the workload `resource`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ResourceOptions {
    /// Operations that are chosen more often than usual.
    favor: Vec<ResourceOperation>,
}

impl WorkloadOptions for ResourceOptions {
    fn variations(&self, _: &Json, _: &VariationContext) -> Vec<Variation> {
        let mixes: [&[ResourceOperation]; 4] = [
            &[Create, RetryCreate, PutIfAbsent],
            &[Put, Update, Read],
            &[UpdateIfMatch],
            &[Delete, DeleteIfMatch, List],
        ];
        vec![mixes.map(|favor| json!({ "favor": favor })).into()]
    }
}

/// An operation in the terms of `custom`.
fn declare_operation(kind: ResourceOperation, supported: &[ResourceOperation]) -> Json {
    let id = match supported.contains(&Create) {
        true => json!({ "from": Create, "value": "/id" }),
        false => json!("$key"),
    };
    let mut tagged = vec![Read, Put, Update, UpdateIfMatch];
    tagged.retain(|source| supported.contains(source));
    let condition = json!({
        "id": { "from": tagged, "arg": "id" },
        "etag": { "from": tagged, "value": "/etag" },
        "old": { "from": tagged, "value": "/value" },
    });
    // Deletes are rare, since they hide lost writes.
    let (mut arguments, weight) = match kind {
        Create => (json!({}), 2.0),
        RetryCreate => (json!({ "value": { "from": Create, "arg": "value" } }), 2.0),
        Read => (json!({ "id": id }), 4.0),
        Put | Update | List => (json!({ "id": id }), 2.0),
        PutIfAbsent => (json!({ "id": id }), 1.5),
        Delete => (json!({ "id": id }), 0.5),
        UpdateIfMatch => (condition, 4.0),
        ReadIfChanged | DeleteIfMatch => (condition, 0.7),
    };
    if matches!(kind, Create | Put | PutIfAbsent | Update | UpdateIfMatch) {
        arguments["value"] = "$unique".into();
    }
    json!({ "args": arguments, "weight": weight, "read_only": kind.is_read_only() })
}

/// Lets a client read at once what it has written. A server that acknowledges a write before it
/// commits shows the old value only for a moment.
struct ReadAfterWrite {
    inner: Box<dyn Generator>,
    /// The next read of each thread that has just written.
    due: BTreeMap<usize, Operation>,
    reading: BTreeSet<usize>,
}

impl Generator for ReadAfterWrite {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        match context
            .free()
            .find_map(|thread| Some((thread, self.due.get(&thread)?)))
        {
            Some((thread, read)) => {
                Offer::Invoke(Proposal::new(thread, context.time, read.clone()))
            }
            None => self.inner.offer(context),
        }
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        if self.due.remove(&proposal.thread).is_some() {
            self.reading.insert(proposal.thread);
        } else {
            self.inner.taken(context, proposal, route);
        }
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        if self.reading.remove(&completion.thread) {
            return;
        }
        if matches!(completion.outcome, Outcome::Ok(_)) {
            let read = ResourceReads
                .reads_after(completion.operation, completion.outcome)
                .pop();
            self.due.extend(read.map(|read| (completion.thread, read)));
        }
        self.inner.completed(context, completion, route);
    }
}

pub(crate) struct ResourceWorkload;

impl TypedWorkload for ResourceWorkload {
    type Options = ResourceOptions;

    const NAME: &'static str = "resource";
    const ABOUT: &'static str =
        "create, read, update, delete and list the resources of a web application";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Custom];
    const CHECKERS: &'static [&'static str] = &[RESOURCE];
    const CROSS_OBSERVATIONS: u64 = 0;

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        None
    }

    fn program(options: ResourceOptions, context: &LoadContext<'_>) -> WorkloadGenerators {
        let supported = match context.system.resource_operations.as_slice() {
            [] => &[Put, Read],
            probed => probed,
        };
        let declare =
            |kind: &ResourceOperation| (kind.to_string(), declare_operation(*kind, supported));
        let operations: Json = supported.iter().map(declare).collect();
        let custom = decode(&json!({ "operations": operations, "favor": options.favor }));
        let WorkloadGenerators { main, finale } =
            CustomWorkload::program(custom.unwrap_or_default(), context);
        // The obligations read every resource back.
        WorkloadGenerators {
            main: Box::new(context.limit_main_phase(ReadAfterWrite {
                inner: main,
                due: BTreeMap::new(),
                reading: BTreeSet::new(),
            })),
            finale: Box::new(Limit::new(0, finale)),
        }
    }
}
