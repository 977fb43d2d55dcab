//! Reads, writes and deletes of a cache, and questions to its nodes.
//!
//! A few keys are in constant use, so that entries are replaced, expire and are evicted; every
//! value is written once. Now and then a node is asked to `inspect` a key: which node owns it, and
//! how full the node is. At the end keys are written once more, and read.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde::Deserialize;
use serde_json::json;
use tribunal_results::options::OptionError;
use tribunal_results::{Operation, OperationKind, Scalar};

use crate::generator::{EachThread, FromFn, Seed, Sequence, Stagger};
use crate::workload::{
    LoadSetting, ObjectNames, TypedWorkload, WorkloadContext, WorkloadGenerators, WorkloadOptions,
    check_range, until_ok,
};

earlier_names!(collections::cache);

/// Number of keys whose owners are asked for: few lie at the boundaries of a ring.
const KEYS_INSPECTED: u64 = 2_000;
/// Limit of the padding of a value, in characters.
const PADDING_MAX: usize = 60;

#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    keys: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { keys: 40 }
    }
}

impl WorkloadOptions for Options {
    fn check(&self, _: &WorkloadContext) -> Result<(), OptionError> {
        check_range("keys", self.keys, 1..=10_000)
    }
}

/// The cache workload.
pub struct CacheWorkload;

impl TypedWorkload for CacheWorkload {
    type Options = Options;

    const NAME: &'static str = "cache";
    const ABOUT: &'static str =
        "reads, writes and deletes of a cache, and questions to its nodes about owners and room";
    const NEEDS: &'static [OperationKind] = &[
        OperationKind::Read,
        OperationKind::Write,
        OperationKind::Custom,
    ];
    const CHECKERS: &'static [&'static str] = &["cache"];

    fn program(options: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        let Options { keys } = options;
        let seed = Seed::new(setting.seed).named("cache");
        let names = setting.names().clone();
        let main = FromFn::new(seed, move |draws: &mut Pcg64Mcg, turn| {
            Some(operation(draws, turn, keys, &names))
        });
        let main = Stagger::new(seed.named("rate"), setting.rate, main);
        let finale = EachThread::new(setting.clients, |thread| {
            let key = || key_of(thread as u64 % keys, setting.names());
            let value = format!("last{thread}").into();
            let write = Operation::Write { key: key(), value };
            let read = Operation::Read { key: key() };
            Box::new(Sequence::new(vec![until_ok(write), until_ok(read)]))
        });
        setting.limited(main, finale)
    }
}

fn key_of(number: u64, names: &ObjectNames) -> Scalar {
    names.name(format_args!("k{number}"))
}

fn operation(draws: &mut Pcg64Mcg, turn: u64, keys: u64, names: &ObjectNames) -> Operation {
    let key = key_of(draws.random_range(0..keys), names);
    match draws.random_range(0..20) {
        0..10 => Operation::Read { key },
        10..16 => {
            let padding = "x".repeat(draws.random_range(0..PADDING_MAX));
            let value = format!("v{turn}{padding}").into();
            Operation::Write { key, value }
        }
        16..18 => custom("delete", &key),
        _ => {
            let inspected = draws.random_range(0..KEYS_INSPECTED);
            custom("inspect", &key_of(inspected, names))
        }
    }
}

fn custom(name: &str, key: &Scalar) -> Operation {
    Operation::Custom {
        name: name.into(),
        value: json!({ "key": key }),
    }
}
