//! How fast history files are read and judged, as `tribunal check` does it.
//!
//! `cargo bench -p tribunal-checkers --bench files` writes generated histories of correct systems
//! to the directory for temporary files and judges each in a process of its own; `… -- NAME` takes
//! those whose name contains NAME, and `… -- --keep NAME` leaves the files there. With the path of
//! a file, that one is judged. Time is that of the CPU.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::expect_used, reason = "a benchmark that cannot go on says why")]

mod lists;
mod measure;

#[path = "../tests/random/simulation.rs"]
#[allow(dead_code, reason = "the benchmark spoils nothing")]
mod simulation;

use std::fs::{self, File};
use std::io::{BufReader, BufWriter, Write as _};
use std::path::Path;

use simulation::{Mix, simulate};
use tribunal_checkers::{Budget, applicable};
use tribunal_results::export::{self, ExportedHistory};
use tribunal_results::history::journal::JournalHeader;
use tribunal_results::{History, RunRecord, import};

/// Registers with five values, which are compared and set.
const CAS: Mix = Mix {
    operations: 100_000,
    clients: 5,
    keys: 1,
    values: 5,
    reads: 50,
    cas: 50,
    unknown: 0,
};

/// A store of many keys, with a value of its own for each write.
const STORE: Mix = Mix {
    operations: 1_000_000,
    clients: 30,
    keys: 10_000,
    values: 0,
    cas: 0,
    ..CAS
};

/// A history, the format that it is written in, and the name of its file.
struct Case {
    name: &'static str,
    format: &'static str,
    history: fn() -> History,
}

const CASES: [Case; 6] = [
    Case {
        name: "cas-100k.jsonl",
        format: "jsonl",
        history: || of_registers(CAS),
    },
    Case {
        name: "store-1m.jsonl",
        format: "jsonl",
        history: || of_registers(STORE),
    },
    Case {
        name: "lists-100k.jsonl",
        format: "jsonl",
        history: || lists::valid_history(100_000),
    },
    Case {
        name: "cas-100k.edn",
        format: "jepsen-edn",
        history: || of_registers(CAS),
    },
    Case {
        name: "store-1m.edn",
        format: "jepsen-edn",
        history: || of_registers(STORE),
    },
    Case {
        name: "lists-100k.edn",
        format: "jepsen-edn",
        history: || lists::valid_history(100_000),
    },
];

fn of_registers(mix: Mix) -> History {
    History::from_events(simulate(1, mix)).expect("a well-formed history")
}

fn write(case: &Case, path: &Path) {
    let mut file = BufWriter::new(File::create(path).expect("a file"));
    let exported = ExportedHistory {
        header: &JournalHeader::new(None, Vec::new()),
        history: &(case.history)(),
        clients: None,
    };
    let format = export::find(case.format).expect("a format");
    export::write(format, &mut file, &exported).expect("a history that can be written");
    file.flush().expect("room on the disk");
}

/// Reads a file and judges it by the checkers that apply.
fn check(path: &Path) {
    let name = path.file_name().and_then(|name| name.to_str());
    let file = File::open(path).expect("a file");
    let length = file.metadata().expect("a length").len();
    let input = BufReader::with_capacity(1 << 18, file);
    let (read, reading) = measure::once(|| import::read(input, name, None));
    let imported = read.expect("a history");
    let record = RunRecord {
        assume: imported.assume,
        history: imported.history,
        ..RunRecord::default()
    };
    let (verdicts, judging) = measure::once(|| {
        let checkers = applicable(&record.history).into_iter();
        let judge = checkers.map(|checker| checker.check(&record, Budget::default()));
        judge.collect::<Vec<_>>()
    });
    let operations = record.history.calls().len() as u64;
    let name = name.unwrap_or_default();
    let rate = length * 1_000 / reading.nanos.max(1);
    let said = format!("{rate} MB/s");
    measure::row(&format!("{name}, reading"), operations, reading, &said);
    let said = verdicts
        .iter()
        .map(|v| format!("{} {:?}", v.checker, v.validity));
    let said = said.collect::<Vec<_>>().join(", ");
    measure::row(&format!("{name}, judging"), operations, judging, &said);
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let keep = args.iter().any(|arg| arg == "--keep");
    let wanted = args.iter().find(|arg| !arg.starts_with('-'));
    let wanted = wanted.map_or("", String::as_str);
    if Path::new(wanted).is_file() {
        return check(Path::new(wanted));
    }
    for case in CASES.iter().filter(|case| case.name.contains(wanted)) {
        let path = std::env::temp_dir().join(case.name);
        write(case, &path);
        measure::apart(&[path.to_str().expect("a path in UTF-8")]);
        if !keep {
            fs::remove_file(&path).expect("a file of ours");
        }
    }
}
