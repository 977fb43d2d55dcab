//! What the faults at requests share: the choice of links and requests, and the wait for a point.
//!
//! Each fault prefers the points where bugs are likely. It tries those twice (`hold-request`: five
//! times) before any other, and then three times as often.

use std::time::Duration;

use rand::RngExt as _;
use rand_pcg::Pcg64Mcg;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::NodeId;
use tribunal_results::history::request::RequestKind;
use tribunal_results::options::{DurationRange, HumanDuration, OptionError};

use crate::context::FaultContext;
use crate::fabric::HeldMessage;
use crate::fault::{HealOutcome, Injection};
use crate::faults::aim::NameOrList;
use crate::faults::network::partition::cut_between;
use crate::faults::network::{DirectedLink, Direction, links_of};
use crate::points::{AimSettings, Hit, Moment, Occurrence, PointFilter, Site, TrapScope};

/// The longest delay. It must stay below the time limit of an injection.
pub(crate) const DELAY_MAX: Duration = Duration::from_secs(7);

/// The option `requests`: `all`, or a list of patterns. An empty list selects all requests, too.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[schemars(schema_with = "patterns_schema")]
pub(super) struct RequestPatterns(pub(super) Vec<String>);

fn patterns_schema(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({ "anyOf": [{ "enum": ["all"] }, generator.subschema_for::<Vec<String>>()] })
}

impl<'de> Deserialize<'de> for RequestPatterns {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        static NAMED: [(&str, RequestPatterns); 1] = [("all", RequestPatterns(Vec::new()))];
        d.deserialize_any(NameOrList {
            named: &NAMED,
            from_name: |_| None,
            list: "a list of patterns such as [COMMIT, \"POST /charges*\"]",
            from_list: |patterns: Vec<String>| Ok(Self(patterns)),
        })
    }
}

impl RequestPatterns {
    pub(super) const fn is_all(&self) -> bool {
        self.0.is_empty()
    }

    /// Each pattern as it is written, and with its verb in upper case.
    fn spellings(&self) -> Vec<String> {
        let spell = |pattern: &String| {
            let (verb, rest) = pattern.split_at(pattern.find([' ', '/']).unwrap_or(pattern.len()));
            let verb = if verb.is_empty() { "* " } else { verb };
            [pattern.clone(), verb.to_uppercase() + rest]
        };
        self.0.iter().flat_map(spell).collect()
    }
}

/// The points of one fault among the requests of a run.
pub(super) struct RequestPoints {
    pub(super) fault: &'static str,
    pub(super) moments: &'static [Moment],
    /// See [`TrapScope::is_preferred`].
    pub(super) is_preferred: fn(&Occurrence) -> bool,
    /// See [`TrapScope::head_start`].
    pub(super) head_start: u32,
}

pub(super) fn is_write(occurrence: &Occurrence) -> bool {
    occurrence.kind == RequestKind::Write
}

impl RequestPoints {
    pub(super) fn scope(&self, links: &[DirectedLink], requests: &RequestPatterns) -> TrapScope {
        let site = |(from, node): &DirectedLink| Site {
            from: Some(from.clone()),
            node: node.clone(),
        };
        TrapScope {
            fault: self.fault,
            sites: links.iter().map(site).collect(),
            filter: PointFilter {
                actions: requests.spellings(),
                paths: Vec::new(),
                moments: self.moments,
            },
            is_preferred: self.is_preferred,
            head_start: self.head_start,
        }
    }

    /// An injection that may strike between two nodes or groups, or else on any link.
    pub(super) fn choose_links(
        &self,
        between: Option<&(String, String)>,
        context: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<Injection, String> {
        let links = match between {
            Some(ends) => Vec::from_iter(cut_between(ends, None, context, rng)?.links),
            None => all_links(context),
        };
        Ok(Injection {
            fault: self.fault.into(),
            nodes: Vec::new(),
            links,
            what: String::new(),
            detail: Json::Null,
        })
    }

    /// The injection that has struck on a link.
    pub(super) fn struck(
        &self,
        (client, server): DirectedLink,
        what: String,
        detail: Json,
    ) -> Injection {
        Injection {
            fault: self.fault.into(),
            nodes: vec![server.clone()],
            links: vec![(client, server)],
            what,
            detail,
        }
    }

    pub(super) fn coverage(&self, context: &FaultContext) -> Json {
        let scope = self.scope(&all_links(context), &RequestPatterns::default());
        context.fabric.requests.table.coverage(&scope)
    }

    /// The outcome of healing a fault that leaves nothing to heal.
    pub(super) fn heal_outcome(
        &self,
        injection: &Injection,
        context: &FaultContext,
    ) -> HealOutcome {
        HealOutcome {
            bit: injection.detail.get("point").is_some(),
            proof: json!({ "coverage": self.coverage(context) }),
        }
    }
}

pub(super) fn all_links(context: &FaultContext) -> Vec<DirectedLink> {
    links_of(&context.nodes, &context.nodes, true, Direction::Both)
}

/// The sender and the receiver of a request.
pub(super) fn link_of(occurrence: &Occurrence) -> (NodeId, NodeId) {
    let Site { from, node } = &occurrence.site;
    (from.as_ref().unwrap_or(node).clone(), node.clone())
}

pub(super) fn check_delay(delay: DurationRange) -> Result<(), OptionError> {
    if delay.to.0 > DELAY_MAX {
        return Err(OptionError::new(
            "delay",
            format!("must be at most {DELAY_MAX:?}"),
        ));
    }
    Ok(())
}

pub(super) fn draw_delay(range: DurationRange, rng: &mut Pcg64Mcg) -> HumanDuration {
    HumanDuration::millis(range.at(rng.random()).as_millis() as u64)
}

/// Waits for the next request to strike, or for the point `recorded`.
pub(super) async fn await_request(
    scope: &TrapScope,
    recorded: Option<&str>,
    context: &FaultContext,
    settings: AimSettings,
) -> Result<Hit<HeldMessage>, String> {
    if !context.fabric.has_connections() {
        return Err("the fault needs nodes that use TCP connections".into());
    }
    let requests = &context.fabric.requests;
    requests.observe();
    // Unlike rare file calls, requests occur as soon as operations succeed, which the schedule has awaited.
    let settings = AimSettings {
        recovery: Duration::ZERO,
        ..settings
    };
    let hit = requests.table.await_point(scope, recorded, settings).await;
    hit.ok_or_else(|| match recorded {
        Some(point) => format!("the recorded request did not occur: {point}"),
        None => {
            let mut reasons = vec!["no selected request occurred".to_owned()];
            reasons.extend(requests.table.describe_unsupported(&scope.sites));
            reasons.join("; ")
        }
    })
}
