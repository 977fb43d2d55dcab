//! Creates the directory of a run, with everything that is known before the run starts.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;
use nix::sys::resource::{Resource, getrlimit};
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::report::text::listed;
use tribunal_results::run::{KEY_SUFFIX, RunDir, RunInfo};
use tribunal_results::text::{byte_prefix, is_name_character};
use tribunal_results::verdict::proof::ProvenAnomaly;
use tribunal_results::{InitialState, ResultClass, RunVerdict};
use tribunal_targets::target::shape::Hosting;

use super::RunContext;
use crate::judge::pass::PassSummary;
use crate::program::paths::write_atomically;
use crate::program::secrets;
use crate::program::temporary::{TemporaryName, TemporaryPath};
use crate::suite::plan::{Plan, all_node_names};
use crate::{record, suite};

/// The link to the most recent run.
const LATEST: &str = "latest";
const NAME_MAX: usize = 180;
/// Disk space reserved for reports, in bytes. Only the report of a very long run needs more.
const RESERVED_BYTES: usize = 4 << 20;
/// The key in `run.json` for the name and version of the tested product, if the target runs an
/// installed product.
const TESTED_PRODUCT_KEY: &str = "tested system";
/// Letters and digits that are not easily confused.
const SUFFIX_ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
/// The number of random bits that choose one character of that alphabet.
const BITS_PER_CHARACTER: u32 = SUFFIX_ALPHABET.len().ilog2();
/// The index of the first digit in the alphabet. Every index that has these bits set is a digit.
const DIGIT_INDEX_BITS: u64 = 0b11000;
/// The length of the random key suffix. Among ten thousand runs, the probability that any two share
/// a suffix is below 0.0002.
const SUFFIX_LENGTH: u32 = 8;

/// Creates the directory of a run, and writes its plan and `run.json`.
pub(in crate::run) fn create_run_directory(
    plan: &Plan,
    context: &RunContext,
) -> anyhow::Result<(RunDir, RunInfo)> {
    let (dir, started) = create_unique_directory(&context.out, plan)?;
    secrets::mark_public(&context.out.display().to_string());
    let info = write_plan(plan, context, started, &dir)?;
    Ok((dir, info))
}

/// Writes the plan and `run.json`, with a new key suffix.
pub(in crate::run) fn write_plan(
    plan: &Plan,
    context: &RunContext,
    started: String,
    dir: &RunDir,
) -> anyhow::Result<RunInfo> {
    let info = build_info(plan, context, started, dir);
    let yaml = suite::plan_to_yaml(plan).context("cannot serialize the plan as YAML")?;
    write_atomically(&dir.plan(), yaml).context("cannot write the plan")?;
    record::write_info(dir, &info)?;
    record::write_compose_project(dir, plan)?;
    Ok(info)
}

/// Creates a directory with an unused name. Returns it with the run's start time, in UTC.
fn create_unique_directory(out: &Path, plan: &Plan) -> anyhow::Result<(RunDir, String)> {
    let now = jiff::Timestamp::now();
    let suite = out.join(sanitize_name(&plan.suite));
    let advice = || {
        let shown = suite.display();
        format!("cannot write to {shown}; choose another directory with --out")
    };
    let name = directory_name(plan, &now.strftime("%Y%m%dT%H%M%SZ").to_string());
    for attempt in 1..1000 {
        let path = match attempt {
            1 => suite.join(&name),
            _ => suite.join(format!("{name}.{attempt}")),
        };
        match create_with_parent(&suite, &path) {
            Ok(()) => {
                let path = path.canonicalize().with_context(advice)?;
                let started = now.strftime("%Y-%m-%dT%H:%M:%S%.3fZ").to_string();
                return Ok((RunDir::at(path), started));
            }
            Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists && suite.is_dir() => {}
            Err(e) => return Err(e).with_context(advice),
        }
    }
    anyhow::bail!("too many runs named {name} started within one second; wait and run again")
}

/// A search beside this run removes `parent` whenever it is empty, possibly between the two steps.
fn create_with_parent(parent: &Path, path: &Path) -> std::io::Result<()> {
    let mut result = Ok(());
    for _ in 0..1000 {
        result = fs::create_dir_all(parent).and_then(|()| fs::create_dir(path));
        if result.is_ok() || path.exists() {
            break;
        }
    }
    result
}

fn directory_name(plan: &Plan, time: &str) -> String {
    let mut target = plan.target.target.clone();
    if let Some(bug) = &plan.target.bug {
        target = format!("{target}.{bug}");
    }
    let faults = listed(&plan.nemesis.listed_kinds(), "+");
    let workload = &plan.workload.workload;
    sanitize_name(&format!(
        "{time}-{target}-{workload}-{faults}-{}",
        plan.seed
    ))
}

fn sanitize_name(text: &str) -> String {
    let name = text.replace(|c: char| !is_name_character(c), "_");
    let name = byte_prefix(&name, NAME_MAX).to_owned();
    match name.starts_with('.') {
        true => format!("_{name}"),
        false => name,
    }
}

fn build_info(plan: &Plan, context: &RunContext, started: String, dir: &RunDir) -> RunInfo {
    RunInfo {
        class: ResultClass::Interrupted,
        suite: plan.suite.clone(),
        profile: context.profile.clone(),
        plan: plan.name.clone(),
        target: plan.target.target.clone(),
        bug: plan.target.bug.clone(),
        workload: plan.workload.workload.clone(),
        faults: plan
            .faults_including_forks()
            .kinds()
            .map(str::to_owned)
            .collect(),
        seed: plan.seed,
        nodes: all_node_names(plan),
        clients: plan.count_all_clients(),
        time_ms: u64::try_from(plan.time.0.as_millis()).ok(),
        rate: Some(plan.rate),
        started,
        command: secrets::mask_arguments(&context.command),
        reproduce: secrets::mask_secrets(&context.reproduce),
        version: version(),
        machine: machine_facts(plan),
        directory: dir.path().display().to_string(),
        ..RunInfo::default()
    }
}

/// The version, with the git revision that it was built from where that is known.
pub fn version() -> String {
    let version = env!("CARGO_PKG_VERSION");
    match option_env!("TRIBUNAL_REVISION") {
        Some(revision) if !revision.is_empty() => format!("{version} ({revision})"),
        _ => version.into(),
    }
}

/// A random suffix for keys, if the system may still have objects of earlier runs. `None` in the
/// deterministic machine, which always starts fresh, or if the plan specifies its keys.
fn random_key_suffix(plan: &Plan) -> Option<String> {
    let starts_empty = plan.system().is_none_or(|system| system.starts_empty());
    let names_keys = matches!(plan.judge.initial, Some(InitialState::Each(_)));
    if starts_empty || names_keys || plan.deterministic.is_some() {
        return None;
    }
    // The suffix must contain a digit: words with digits are left out of the names of fault points,
    // which keeps those names the same in every run. This mask makes the second character a digit.
    let second_is_digit = DIGIT_INDEX_BITS << BITS_PER_CHARACTER;
    let bits = RandomState::new().hash_one(plan.seed) | second_is_digit;
    let character_at = |position: u32| {
        let index = (bits >> (BITS_PER_CHARACTER * position)) as usize % SUFFIX_ALPHABET.len();
        char::from(SUFFIX_ALPHABET[index])
    };
    Some((0..SUFFIX_LENGTH).map(character_at).collect())
}

/// The tested product and its version, or both versions if the run upgrades it.
fn describe_tested_product(plan: &Plan) -> Option<String> {
    let has_upgrade = plan.faults_including_forks().has_fault(FaultType::Upgrade);
    if let Ok(Some([(_, old_name), (_, new_name)])) = plan.reported_versions()
        && has_upgrade
        && old_name != new_name
    {
        return Some(format!("{old_name} → {new_name}"));
    }
    plan.system()?.installed().ok().flatten()
}

/// The `machine` section of `run.json`: the tested product, a new key suffix, and the host.
fn machine_facts(plan: &Plan) -> BTreeMap<String, String> {
    let mut facts = BTreeMap::new();
    let mut insert = |name: &str, value: String| facts.insert(name.to_owned(), value);
    if let Some(product) = describe_tested_product(plan) {
        insert(TESTED_PRODUCT_KEY, secrets::mask_secrets(&product));
    }
    if let Some(suffix) = random_key_suffix(plan) {
        insert(KEY_SUFFIX, suffix);
    }
    if let Ok(uname) = nix::sys::utsname::uname() {
        let system = format!(
            "{} {}",
            uname.sysname().to_string_lossy(),
            uname.release().to_string_lossy()
        );
        insert("system", system);
        insert(
            "architecture",
            uname.machine().to_string_lossy().into_owned(),
        );
    }
    if let Ok(processors) = std::thread::available_parallelism() {
        insert("processors", processors.to_string());
    }
    let meminfo = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    if let Some(total) = meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))
    {
        insert("memory", total.trim().to_owned());
    }
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        insert("open files", format!("{soft} (at most {hard})"));
    }
    insert("user", nix::unistd::geteuid().to_string());
    facts
}

/// The product that was tested, with its version if that is known.
pub(in crate::run) fn tested_product(info: &RunInfo) -> &str {
    info.machine.get(TESTED_PRODUCT_KEY).unwrap_or(&info.target)
}

/// What users call the system of a run: the product, or the suite's name if its own commands start it.
pub(crate) fn system_name(info: &RunInfo) -> &str {
    let product = tested_product(info);
    match tribunal_targets::find(product).map(|target| target.facts().hosting) {
        Some(Hosting::Commands) => &info.suite,
        _ => product,
    }
}

/// Rewrites a verdict's text for users: removes the random suffix from keys, and shows the tested
/// product instead of the target. The two can differ: `redis` also runs compatible servers.
pub(crate) fn use_display_names(plan: &Plan, info: &RunInfo, verdict: &mut RunVerdict) {
    if verdict.class == ResultClass::Pass && verdict.expected.is_empty() {
        let summary = PassSummary::of_plan(plan, &verdict.verdicts, &verdict.evidence);
        verdict.claim = summary.to_claim(system_name(info), info.bug.as_deref());
    }
    let remove_suffix =
        |text: &mut String| *text = record::without_key_suffix(info, text).into_owned();
    remove_suffix(&mut verdict.claim);
    for checker_verdict in &mut verdict.verdicts {
        remove_suffix(&mut checker_verdict.summary);
        for gap in &mut checker_verdict.gaps {
            remove_suffix(&mut gap.text);
        }
        for ProvenAnomaly { anomaly, .. } in &mut checker_verdict.anomalies {
            remove_suffix(&mut anomaly.sentence);
            anomaly.facts.iter_mut().for_each(remove_suffix);
        }
    }
}

/// Disk space for the reports, in case the run fills the disk. The file is unlinked, so the kernel
/// frees the space however the process exits.
#[derive(Debug)]
pub(in crate::run) struct DiskReserve {
    _file: Option<File>,
}

impl DiskReserve {
    /// Reserves the space. If that fails, the run continues without it.
    pub(in crate::run) fn new(dir: &RunDir) -> Self {
        let reserved = tempfile::tempfile_in(dir.path()).and_then(|mut file| {
            file.write_all(&vec![0; RESERVED_BYTES])?;
            Ok(file)
        });
        if let Err(e) = &reserved {
            tracing::warn!("cannot reserve space for the reports: {e}");
        }
        Self {
            _file: reserved.ok(),
        }
    }
}

/// Points the link `latest` to the run directory. Failures are only logged.
pub(crate) fn link_latest(dir: &RunDir) {
    let (Some(suite), Some(name)) = (dir.path().parent(), dir.path().file_name()) else {
        return;
    };
    let latest = suite.join(LATEST);
    if latest.symlink_metadata().is_ok() && !is_own_link(&latest) {
        tracing::warn!(
            "{} is not a link to a run, so it is not updated",
            latest.display()
        );
        return;
    }
    // Create the link under another name and rename it, so that `latest` changes atomically.
    let create_link = |path: &Path| std::os::unix::fs::symlink(name, path);
    let linked = TemporaryPath::create_with(suite, TemporaryName::HIDDEN, create_link)
        .and_then(|((), link)| link.rename(&latest));
    if let Err(e) = linked {
        tracing::warn!("cannot update the `latest` link: {e}");
    }
}

/// Whether the path is a symbolic link that [`link_latest`] could have created, that is, one that
/// points to an entry of the same directory.
fn is_own_link(path: &Path) -> bool {
    fs::read_link(path).is_ok_and(|target| target.file_name() == Some(target.as_os_str()))
}

/// If a suite's `latest` link is missing or dangling, points it to the newest run. If no run is
/// left, removes the empty folder.
pub(crate) fn repair_latest_link(suite: &Path) {
    let latest = suite.join(LATEST);
    if latest.exists() {
        return;
    }
    if is_own_link(&latest) {
        // A link that cannot be removed does no harm.
        let _ignored = fs::remove_file(latest);
    }
    let entries = fs::read_dir(suite).into_iter().flatten().flatten();
    // The names of run directories start with their start time, so the greatest name is the most
    // recent run.
    let paths = entries.map(|entry| entry.path());
    match paths.filter(|path| RunDir::at(path).info().is_file()).max() {
        Some(run) => link_latest(&RunDir::at(run)),
        None => drop(fs::remove_dir(suite)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_created_while_a_search_removes_the_empty_folder_of_its_suite() {
        let (out, mut plan) = (tempfile::tempdir().unwrap(), Plan::default());
        plan.suite = "suite".into();
        std::thread::scope(|scope| {
            let runs = scope.spawn(|| {
                for _ in 0..500 {
                    let (dir, _) = create_unique_directory(out.path(), &plan).unwrap();
                    fs::remove_dir(dir.path()).unwrap();
                }
            });
            while !runs.is_finished() {
                repair_latest_link(&out.path().join("suite"));
            }
        });
    }

    #[test]
    fn only_a_link_to_a_run_is_replaced_or_removed() {
        let suite = tempfile::tempdir().unwrap();
        let (suite, latest) = (suite.path(), suite.path().join(LATEST));
        let run = RunDir::at(suite.join("2026"));
        fs::create_dir(run.path()).unwrap();
        fs::write(run.info(), "").unwrap();
        fs::write(&latest, "mine").unwrap();
        link_latest(&run);
        assert_eq!(fs::read_to_string(&latest).unwrap(), "mine");

        fs::rename(&latest, suite.join("notes")).unwrap();
        for (target, expected) in [("/unmounted/run", "/unmounted/run"), ("2025", "2026")] {
            std::os::unix::fs::symlink(target, &latest).unwrap();
            repair_latest_link(suite);
            assert_eq!(fs::read_link(&latest).unwrap(), Path::new(expected));
            fs::remove_file(&latest).unwrap();
        }
    }
}
