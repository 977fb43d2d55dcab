//! `http-resource`: each resource is linearizable under a built-in model, which is searched and
//! explained like a user's.
//!
//! | module | what it does |
//! |---|---|
//! | `lists` | which lists are known to be complete |
//! | `facts` | what the model must know about the whole history |
//! | `specification` | what each operation may do |

mod facts;
mod lists;
mod specification;

use std::collections::BTreeSet;

use serde_json::json;
use tribunal_results::operation::resource::ResourceOperation::{self, *};
use tribunal_results::text::join;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::symptom::OptionalCheck;
use tribunal_results::{Answer, History, Operation, Outcome, Verdict};

use self::facts::ResourceFacts;
use self::lists::ListFacts;
use self::specification::ResourceModel;
use super::calls::{CustomSpec, arguments_of};
use super::model::check_model;
use super::program::ProgramError;
use super::{RESOURCE, SCOPE};
use crate::checker::Budget;
use crate::run::obligations::ObjectReads;

/// Checks a history of the workload `resource` against its model, and reports what was checked.
pub fn check_resources(history: &History, budget: Budget) -> Verdict {
    let facts = ResourceFacts::new(history);
    let succeeded = history.calls().iter().filter(|call| call.is_ok());
    let checked: BTreeSet<_> = succeeded
        .filter_map(|call| ResourceOperation::from_name(call.operation.name()))
        .collect();
    // The `declared` operations, reading and creating, must have succeeded at least once.
    let uses_create = history
        .calls()
        .iter()
        .any(|call| ResourceOperation::from_name(call.operation.name()) == Some(Create));
    let creating_operation = if uses_create { Create } else { Put };
    let spec = CustomSpec {
        key: Some("id".into()),
        declared: [Read, creating_operation]
            .map(|kind| kind.to_string())
            .into(),
        read_only: [Read, ReadIfChanged, List]
            .map(|kind| kind.to_string())
            .into(),
        is_probed: true,
        ..CustomSpec::default()
    };
    let mut verdict = check_model(&mut ResourceModel(&facts), history, &spec, budget)
        .unwrap_or_else(|ProgramError(message)| Verdict::unknown(RESOURCE, "unsupported", message));
    verdict.checker = RESOURCE.into();
    verdict.optional_checks = Some(list_optional_checks(&checked, &facts.lists));
    verdict
        .figure(SCOPE, format!("checked {}", join(&checked, ", ")))
        .with_gaps(find_gaps(&checked, &facts.lists))
}

/// Lists the optional checks that were possible. Each needs an operation among the `checked` ones,
/// and list responses that are complete (not split into pages), contain values, or both.
fn list_optional_checks(
    checked: &BTreeSet<ResourceOperation>,
    lists: &ListFacts,
) -> Vec<OptionalCheck> {
    let is_complete = !lists.may_have_pages;
    let mut checks = Vec::new();
    for (operation, property, is_possible) in [
        (List, "completeness", is_complete),
        (List, "values", lists.has_values),
        (RetryCreate, "copies", is_complete && lists.has_values),
    ] {
        if is_possible && checked.contains(&operation) {
            checks.push(OptionalCheck {
                operation: operation.to_string(),
                property: property.to_owned(),
            });
        }
    }
    checks
}

fn find_gaps(checked: &BTreeSet<ResourceOperation>, lists: &ListFacts) -> Vec<Gap> {
    let mut unchecked = vec![UpdateIfMatch, Delete, DeleteIfMatch, ReadIfChanged, List];
    unchecked.extend((!checked.contains(&Put)).then_some(Update));
    unchecked.extend((!checked.contains(&Create)).then_some(PutIfAbsent));
    unchecked.retain(|kind| !checked.contains(kind));
    let gap = |subject: &str, text: &str| Gap::new(GapKind::Unchecked, text).with_subject(subject);
    let mut gaps = Vec::new();
    if !unchecked.is_empty() {
        gaps.push(gap(
            "operations",
            &format!("did not check {}", join(unchecked, ", ")),
        ));
    }
    if checked.contains(&List) && !lists.has_values {
        gaps.push(gap(
            "listed values",
            "the list did not show current values, so only its ids were checked",
        ));
    }
    let (listed, known) = (lists.listed_ids.len(), lists.known_ids.len());
    if (1..known).contains(&listed) {
        gaps.push(gap(
            "listed resources",
            &format!("lists were checked for {listed} of {known} resources"),
        ));
    }
    if lists.may_have_pages {
        gaps.push(
            gap(
                "pages",
                "the list is not known to be complete, so a resource that it lacks may be on a further page",
            )
            .with_remedy("raise the page size in `list`"),
        );
    }
    if checked.contains(&RetryCreate) && (lists.may_have_pages || !lists.has_values) {
        gaps.push(gap(
            "copies",
            "without a complete list of values, a copy from an unanswered POST is not found",
        ));
    }
    gaps
}

/// Reads back the resource of each write.
#[derive(Debug)]
pub struct ResourceReads;

impl ObjectReads for ResourceReads {
    fn reads_after(&self, operation: &Operation, outcome: &Outcome) -> Vec<Operation> {
        let arguments = arguments_of(operation);
        let id = match outcome {
            _ if self.is_read(operation) => None,
            Outcome::Ok(Answer::Custom(result)) => arguments.get("id").or_else(|| result.get("id")),
            _ => arguments.get("id"),
        };
        Vec::from_iter(id.map(|id| Operation::custom(Read.to_string(), json!({ "id": id }))))
    }

    fn is_read(&self, operation: &Operation) -> bool {
        ResourceOperation::from_name(operation.name()).is_some_and(ResourceOperation::is_read_only)
    }

    fn gaps(&self) -> Vec<Gap> {
        Vec::new()
    }
}
