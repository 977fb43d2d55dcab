//! Each node must return what a client sends, unchanged.
//!
//! Clients send strings; with the option `anything` also numbers that do not fit a floating-point
//! number, lists and objects. At the end each thread sends one more.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::{Assumptions, Operation, OperationKind};

use crate::ReadBackGoal;
use crate::generator::{EachThread, FromFn, Seed, Stagger};
use crate::workload::{LoadSetting, TypedWorkload, WorkloadGenerators, WorkloadOptions, until_ok};

earlier_names!(echo);

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// Whether to send any JSON value, not only strings.
    anything: bool,
}

/// The echo workload.
pub struct EchoWorkload;

fn echo(value: Json) -> Operation {
    Operation::Custom {
        name: "echo".into(),
        value,
    }
}

/// The value of a turn; no two turns send the same.
fn draw_value(draws: &mut Pcg64Mcg, turn: u64, anything: bool) -> Json {
    let large = (1_u64 << 53) + 1 + turn;
    match draws.random_range(0..4) {
        _ if !anything => json!(format!("Please echo {turn}")),
        0 => json!(large),
        1 => json!({ "turn": turn, "said": ["ü", null, large] }),
        _ => json!(format!("Please echo {turn}")),
    }
}

impl WorkloadOptions for Options {}

impl TypedWorkload for EchoWorkload {
    type Options = Options;

    const NAME: &'static str = "echo";
    const ABOUT: &'static str = "texts that every node must give back as they were";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Custom];
    const CHECKERS: &'static [&'static str] = &["echo"];
    const CROSS_OBSERVATIONS: u64 = 0;

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        None
    }

    fn program(options: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        let Options { anything } = options;
        let seed = Seed::new(setting.seed).named("echo");
        let talk = FromFn::new(seed.named("words"), move |draws: &mut Pcg64Mcg, turn| {
            Some(echo(draw_value(draws, turn, anything)))
        });
        let main = Stagger::new(seed.named("rate"), setting.rate, talk);
        let finale = EachThread::new(setting.clients, |thread| {
            until_ok(echo(json!(format!("last of {thread}"))))
        });
        setting.limited(main, finale)
    }
}
