//! Each node must return what a client sends, unchanged.
//!
//! Clients send strings. With the option `anything`, they also send lists, objects, and integers
//! that a floating-point number cannot represent. At the end each thread sends one more string.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::{Assumptions, Operation, OperationKind};

use crate::ReadBackGoal;
use crate::generator::{EachThread, FromFn, Seed, Stagger};
use crate::workload::{
    LoadContext, TypedWorkload, WorkloadGenerators, WorkloadOptions, retry_until_ok,
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// Whether to send any JSON value, not only strings.
    anything: bool,
}

/// The echo workload.
pub struct EchoWorkload;

fn echo_operation(value: Json) -> Operation {
    Operation::custom("echo", value)
}

/// Generates the value that operation number `turn` sends. No other operation sends the same value.
fn draw_value(rng: &mut Pcg64Mcg, turn: u64, allows_any_json: bool) -> Json {
    // Use integers above 2^53, because a JSON parser that stores numbers as doubles rounds the odd
    // ones.
    let large = (1_u64 << 53) + 1 + turn;
    match rng.random_range(0..4) {
        _ if !allows_any_json => json!(format!("Please echo {turn}")),
        0 => json!(large),
        1 => json!({ "turn": turn, "said": ["ü", null, large] }),
        _ => json!(format!("Please echo {turn}")),
    }
}

impl WorkloadOptions for Options {}

impl TypedWorkload for EchoWorkload {
    type Options = Options;

    const NAME: &'static str = "echo";
    const ABOUT: &'static str = "strings that every node must return unchanged";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Custom];
    const CHECKERS: &'static [&'static str] = &["echo"];
    const CROSS_OBSERVATIONS: u64 = 0;

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        None
    }

    fn program(options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        let Options { anything } = options;
        let seed = Seed::new(context.seed).named("echo");
        let echoes = FromFn::new(seed.named("words"), move |rng: &mut Pcg64Mcg, turn| {
            Some(echo_operation(draw_value(rng, turn, anything)))
        });
        let main = Stagger::new(seed.named("rate"), context.rate, echoes);
        let finale = EachThread::new(context.clients, |thread| {
            retry_until_ok(echo_operation(json!(format!("last of {thread}"))))
        });
        context.with_time_limits(main, finale)
    }
}
