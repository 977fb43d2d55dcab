//! Tests of power failures, against a plain definition: a copy of the directory after each call.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::sync::Arc;

use fuser::{FileHandle, INodeNo, Owner};
use rand_pcg::Pcg64Mcg;
use rustix::fs::RenameFlags;
use tribunal_results::history::points::PowerOutcome;

use super::super::attributes::AttributeChanges;
use super::super::directory_log::SyncScope;
use super::super::points::FilePoints;
use super::super::syncs::SyncRequest;
use super::super::{DiskCall, PassThrough};
use super::*;

/// The content of each file, or `None` for a directory.
type Snapshot = BTreeMap<String, Option<Vec<u8>>>;

struct Machine {
    root: tempfile::TempDir,
    disk: Arc<Disk>,
    layer: PassThrough,
}

impl Machine {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let disk = Arc::new(Disk::new(root.path().to_owned()));
        disk.observe(&"n1".into(), &Arc::new(FilePoints::default()));
        let layer = PassThrough::new(Arc::clone(&disk), tokio::runtime::Handle::current());
        Self { root, disk, layer }
    }

    fn inode(&self, path: &str) -> io::Result<INodeNo> {
        let mut names = path.split('/').filter(|name| *name != ".");
        names.try_fold(INodeNo::ROOT, |parent, name| {
            Ok(self.layer.lookup_name(parent, name.as_ref())?.ino)
        })
    }

    fn entry<'a>(&self, path: &'a str) -> io::Result<(INodeNo, &'a OsStr)> {
        let (parent, name) = path.rsplit_once('/').unwrap_or((".", path));
        // The kernel looks up each name before it uses it.
        let _ = self.inode(path);
        Ok((self.inode(parent)?, name.as_ref()))
    }

    fn open(&self, path: &str) -> io::Result<FileHandle> {
        Ok(self
            .layer
            .open_inode(self.inode(path)?, fuser::OpenFlags(nix::libc::O_RDWR))?
            .0)
    }

    fn call(&self, call: &str) -> io::Result<()> {
        let words: Vec<&str> = call.split(' ').collect();
        let (layer, path) = (&self.layer, words[1]);
        let owner = Owner {
            uid: nix::unistd::geteuid().as_raw(),
            gid: nix::unistd::getegid().as_raw(),
            supplementary_gid: None,
        };
        let (parent, name) = self.entry(path)?;
        match words[0] {
            "create" => layer
                .create_and_open((parent, name), (owner, 0o644))
                .map(drop),
            "mkdir" => layer
                .create_entry((parent, name), (owner, 0o755), |path| {
                    std::fs::create_dir(path)
                })
                .map(drop),
            "unlink" => layer.remove_entry(parent, name, |path| std::fs::remove_file(path)),
            "rmdir" => layer.remove_entry(parent, name, |path| std::fs::remove_dir(path)),
            "link" => self
                .entry(words[2])
                .and_then(|to| layer.create_hard_link(self.inode(path)?, to.0, to.1))
                .map(drop),
            "rename" | "exchange" => {
                let flags = if words[0] == "rename" {
                    RenameFlags::empty()
                } else {
                    RenameFlags::EXCHANGE
                };
                let to = self.entry(words[2])?;
                layer.rename_entry(
                    layer.resolve_entry(parent, name)?,
                    layer.resolve_entry(to.0, to.1)?,
                    flags,
                )
            }
            _ => self.change_content(&words),
        }
    }

    fn change_content(&self, words: &[&str]) -> io::Result<()> {
        let (layer, path) = (&self.layer, words[1]);
        let number = |i: usize| words[i].parse::<u64>().unwrap();
        match words[0] {
            "write" | "dsync" => {
                let (file, data) = (
                    (self.inode(path)?, self.open(path)?),
                    words[4].repeat(number(3) as usize),
                );
                let write = || {
                    layer.write_range(
                        file.1,
                        number(2),
                        data.as_bytes(),
                        fuser::WriteFlags::empty(),
                    )
                };
                let is_synchronous = words[0] == "dsync";
                layer.perform_write(
                    0,
                    file,
                    (number(2)..number(2) + number(3), is_synchronous),
                    write,
                )?;
                if is_synchronous {
                    self.sync(file.1, SyncScope::FileData(file.0.0))
                } else {
                    Ok(())
                }
            }
            "fallocate" => layer.allocate_range(self.open(path)?, number(2), number(3), 0),
            "failsync" => {
                self.disk
                    .change(|rules| rules.failing = vec![DiskCall::Fsync]);
                let _ = self.call(&format!("fsync {path}"));
                self.call(&format!("fsync {path}"))
                    .expect("the retry has nothing to write");
                self.disk.change(|rules| rules.failing.clear());
                Ok(())
            }
            "truncate" => {
                let length = Some(number(2));
                let changes = AttributeChanges {
                    mode: None,
                    uid: None,
                    gid: None,
                    length,
                    accessed: None,
                    modified: None,
                    clears_set_id: false,
                };
                layer
                    .set_attributes(self.inode(path)?, None, &changes)
                    .map(drop)
            }
            "fsync" => self.sync(self.open(path)?, SyncScope::File(self.inode(path)?.0)),
            "fdatasync" => self.sync(self.open(path)?, SyncScope::FileData(self.inode(path)?.0)),
            "syncdir" => self
                .disk
                .begin_sync(&SyncRequest::Directory(SyncScope::Directory(
                    self.inode(path)?.0,
                )))
                .map(drop),
            _ => self.disk.sync_all().map(drop),
        }
    }

    fn sync(&self, handle: FileHandle, scope: SyncScope) -> io::Result<()> {
        self.layer
            .begin_sync(handle, &self.layer.file_sync_request(0, handle, scope)?)
            .map(drop)
    }

    fn after(calls: &str) -> Self {
        let machine = Self::new();
        calls
            .split("; ")
            .for_each(|call| machine.call(call).unwrap());
        machine
    }

    fn content(&self) -> Vec<u8> {
        std::fs::read(self.root.path().join("a")).unwrap()
    }

    fn snapshot(&self) -> Snapshot {
        let entries = walkdir::WalkDir::new(&self.root).min_depth(1).into_iter();
        let read = |entry: Result<walkdir::DirEntry, walkdir::Error>| {
            let path = entry.unwrap().into_path();
            (
                path.strip_prefix(&self.root).unwrap().display().to_string(),
                std::fs::read(&path).ok(),
            )
        };
        entries.map(read).collect()
    }

    fn fail_power(&self, guarantees: Guarantees, has_zeros: bool, seed: u64) -> Snapshot {
        self.disk
            .fail_power(PowerFailure {
                guarantees,
                has_zeros,
                seed,
                outcome: None,
            })
            .unwrap();
        self.snapshot()
    }
}

/// The states that a power failure after the calls can leave, such as `a=xx d/`.
fn states(calls: &str, guarantees: Guarantees) -> BTreeSet<String> {
    let state = |seed| {
        let machine = Machine::after(calls);
        let files =
            machine
                .fail_power(guarantees, true, seed)
                .into_iter()
                .map(|(path, content)| match content {
                    Some(content) => format!(
                        "{path}={}",
                        String::from_utf8(content).unwrap().replace('\0', "0")
                    ),
                    None => format!("{path}/"),
                });
        files.collect::<Vec<_>>().join(" ")
    };
    (0..80).map(state).collect()
}

#[tokio::test]
async fn a_chosen_outcome_loses_tears_or_keeps_an_append() {
    for (outcome, length, written) in [
        (PowerOutcome::Lost, 500, 0),
        (PowerOutcome::Torn, 600, 12),
        (PowerOutcome::Kept, 600, 100),
    ] {
        let machine = Machine::after("create a; write a 0 500 o; fsync a; write a 500 100 n");
        let guarantees = Guarantees::Linux;
        assert_eq!(
            machine.disk.unsynced_state(guarantees).unwrap(),
            UnsyncedState::Data
        );
        let failure = PowerFailure {
            guarantees,
            has_zeros: true,
            seed: 0,
            outcome: Some(outcome),
        };
        machine.disk.fail_power(failure).unwrap();
        let content = machine.snapshot()["a"].clone().unwrap();
        assert_eq!(content.len(), length);
        assert_eq!(
            content.iter().filter(|byte| **byte == b'n').count(),
            written
        );
    }
}

#[tokio::test]
async fn each_way_to_save_a_file_leaves_exactly_the_states_of_real_file_systems() {
    let old = "create a; write a 0 1 o; sync .";
    let new = "create t; write t 0 1 n";
    for (calls, expected) in [
        (
            format!("{old}; {new}; fsync t; rename t a; syncdir ."),
            &["a=n"][..],
        ),
        (
            format!("{old}; {new}; fsync t; rename t a"),
            &["a=n", "a=o t=n"],
        ),
        (format!("{old}; {new}; rename t a; fsync a"), &["a=n"]),
        (format!("{old}; {new}; rename t a; fdatasync a"), &["a=n"]),
        (
            format!("{old}; {new}; fsync t; rename t a; fdatasync a"),
            &["a=n", "a=o t=n"],
        ),
        (
            format!("{new}; fsync t; link t b; unlink t; fsync b"),
            &["b=n"],
        ),
        (
            format!("{old}; write a 0 2 n"),
            &["a=n", "a=nn", "a=o", "a=o0"],
        ),
        (
            format!("{old}; {new}; rename t a; syncdir ."),
            &["a=", "a=0", "a=n"],
        ),
        (
            format!("{old}; truncate a 0; write a 0 1 n"),
            &["a=", "a=0", "a=n", "a=o"],
        ),
        (format!("{old}; write a 0 1 n"), &["a=n", "a=o"]),
        (format!("{old}; write a 1 1 n"), &["a=o", "a=o0", "a=on"]),
        (format!("{old}; unlink a"), &["", "a=o"]),
        (format!("{old}; unlink a; create b"), &["", "a=o", "b="]),
        (
            "mkdir d; create d/a; write d/a 0 1 n; fdatasync d/a".into(),
            &["d/ d/a=n"],
        ),
        (
            "mkdir d; sync .; create a; create d/b; syncdir d".into(),
            &["a= d/ d/b=", "d/ d/b="],
        ),
    ] {
        assert_eq!(
            Vec::from_iter(states(&calls, Guarantees::Linux)),
            expected,
            "{calls}"
        );
    }
}

#[tokio::test]
async fn under_posix_only_a_sync_of_the_directory_makes_a_name_durable() {
    for (calls, expected) in [
        ("create a; write a 0 1 n; fsync a", &["", "a=n"][..]),
        ("mkdir d; create d/a; syncdir d", &["", "d/ d/a="]),
        ("create a; create b", &["", "a=", "a= b=", "b="]),
        ("create a; create b; syncdir .", &["a= b="]),
    ] {
        assert_eq!(
            Vec::from_iter(states(calls, Guarantees::Posix)),
            expected,
            "{calls}"
        );
    }
}

fn random_directory_call(rng: &mut Pcg64Mcg, has_syncs: bool) -> String {
    let calls = [
        "create", "create", "mkdir", "mkdir", "unlink", "rmdir", "rename", "rename", "exchange",
        "link", "fsync", "syncdir",
    ];
    let call = calls[rng.random_range(0..calls.len() - if has_syncs { 0 } else { 2 })];
    let mut path = || {
        let names: Vec<_> = (0..rng.random_range(1..=2))
            .map(|_| ["a", "b", "c"][rng.random_range(0..3)])
            .collect();
        names.join("/")
    };
    format!("{call} {} {}", path(), path())
}

#[tokio::test]
#[ignore = "slow"]
async fn without_syncs_the_directory_is_as_it_was_after_one_of_the_calls() {
    for seed in 0..300 {
        let (machine, rng) = (Machine::new(), &mut stream(seed, &[]));
        for call in [
            "create a",
            "write a 0 1 x",
            "create b",
            "write b 0 1 y",
            "sync .",
        ] {
            machine.call(call).unwrap();
        }
        // A second round shows that the layer still works after a power failure.
        for _ in 0..2 {
            let mut past = vec![machine.snapshot()];
            for _ in 0..40 {
                if machine.call(&random_directory_call(rng, false)).is_ok() {
                    past.push(machine.snapshot());
                }
            }
            assert!(
                past.contains(&machine.fail_power(Guarantees::Linux, true, rng.random())),
                "seed {seed}"
            );
        }
    }
}

#[tokio::test]
async fn a_synced_file_keeps_its_name_whatever_else_is_undone() {
    for seed in 0..400 {
        let (machine, rng) = (Machine::new(), &mut stream(seed, &[]));
        for _ in 0..40 {
            let _ = machine.call(&random_directory_call(rng, true));
        }
        let before = machine.snapshot();
        let synced = before
            .keys()
            .rev()
            .find(|path| machine.call(&format!("fsync {path}")).is_ok());
        let guarantees = if seed % 2 == 0 {
            Guarantees::Linux
        } else {
            Guarantees::Posix
        };
        let after = machine.fail_power(guarantees, true, seed);
        assert!(
            guarantees == Guarantees::Posix || synced.is_none_or(|path| after.contains_key(path)),
            "seed {seed}"
        );
    }
}

#[tokio::test]
async fn each_sector_is_old_or_new_and_synced_data_survives() {
    for seed in 0..200 {
        let (machine, rng, has_zeros) = (Machine::new(), &mut stream(seed, &[]), seed % 2 == 0);
        let length = rng.random_range(1..9000);
        for call in ["create a", &format!("write a 0 {length} o"), "fsync a"] {
            machine.call(call).unwrap();
        }
        let old = machine.snapshot()["a"].clone().unwrap();
        for letter in ["p", "q"] {
            let (at, count) = (rng.random_range(0..=length), rng.random_range(1..6000));
            machine
                .call(&format!("write a {at} {count} {letter}"))
                .unwrap();
        }
        let new = machine.snapshot()["a"].clone().unwrap();
        let found = machine.fail_power(Guarantees::Linux, has_zeros, seed)["a"]
            .clone()
            .unwrap();
        assert!(
            (old.len()..=new.len()).contains(&found.len()),
            "seed {seed}"
        );
        let (kept, appended) = found.split_at(length);
        for (i, sector) in kept.chunks(512).enumerate() {
            assert!(
                old[i * 512..].starts_with(sector) || new[i * 512..].starts_with(sector),
                "seed {seed}"
            );
        }
        let is_possible = |(found, new): (&u8, &u8)| found == new || (has_zeros && *found == 0);
        assert!(
            appended.iter().zip(&new[length..]).all(is_possible),
            "seed {seed}"
        );
    }
}

#[tokio::test]
async fn a_file_that_was_extended_at_once_has_its_old_or_its_new_length() {
    let lengths = states("create a; fsync a; truncate a 9000", Guarantees::Linux);
    assert_eq!(
        Vec::from_iter(lengths.iter().map(|state| state.len() - "a=".len())),
        [0, 9000]
    );
}

#[tokio::test]
async fn removing_one_name_does_not_damage_a_file_under_another() {
    for seed in 0..40 {
        let machine = Machine::new();
        for calls in [
            "create a; write a 0 1 x; link a b; sync .; create c",
            "unlink a; write b 1 0 x; syncdir .",
        ] {
            calls
                .split("; ")
                .for_each(|call| machine.call(call).unwrap());
            assert_eq!(
                machine.fail_power(Guarantees::Linux, true, seed)["b"],
                Some(b"x".to_vec())
            );
        }
    }
}

#[path = "fault_tests.rs"]
mod faults;
