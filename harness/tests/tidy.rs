//! Rules about the source that no compiler checks: layering, registration, module docs, sizes.

mod ordinary_words;
mod public_api;
mod ratchets;
mod sentences;
mod untyped;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use proc_macro2::{TokenStream, TokenTree};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, Block, ImplItem, Item, Signature};
use tribunal_targets::target::shape::Hosting;
use walkdir::WalkDir;

/// What each crate may use of its siblings.
const LAYERS: [(&str, &[&str]); 6] = [
    ("results", &[]),
    ("checkers", &["results"]),
    ("workloads", &["results", "checkers"]),
    ("targets", &["results"]),
    ("nemesis", &["results", "targets"]),
    (
        "harness",
        &["results", "checkers", "workloads", "targets", "nemesis"],
    ),
];

/// Files and folders that may lie directly in the `src/` of a crate.
const ENTRIES_MAX: usize = 16;
/// Production lines that a file may have.
const FILE_LINES_MAX: usize = 600;
/// Lines that a function may have.
const FUNCTION_LINES_MAX: usize = 70;
/// What may lie at the top of the repository, besides dotfiles.
const TOP_LEVEL: [&str; 17] = [
    "ARCHITECTURE.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "README.md",
    "README.zh-CN.md",
    "checkers",
    "dist",
    "docs",
    "harness",
    "nemesis",
    "results",
    "target",
    "targets",
    "workloads",
    "CONTRIBUTING.md",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap()
        .to_owned()
}

fn files_with_extension(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let walk = WalkDir::new(folder).sort_by_file_name().into_iter();
    // Trying the examples in `docs` leaves run directories behind.
    walk.filter_entry(|entry| entry.file_name() != "runs")
        .map(|entry| entry.unwrap().into_path())
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .collect()
}

/// A parsed Rust file.
struct Source {
    file: PathBuf,
    text: String,
    /// The text without the items that only tests compile.
    production: String,
    /// The name and number of lines of each function in `production`.
    functions: Vec<(String, usize)>,
}

impl Source {
    fn parse(file: PathBuf, text: String) -> Self {
        let syntax = syn::parse_file(&text).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
        let mut outline = Outline::default();
        outline.visit_file(&syntax);
        let is_test = |line| outline.test_lines.iter().any(|lines| lines.contains(&line));
        let lines = (1..).zip(text.split_inclusive('\n'));
        let production = lines
            .filter(|(number, _)| !is_test(*number))
            .map(|(_, line)| line)
            .collect();
        Self {
            file,
            text,
            production,
            functions: outline.functions,
        }
    }
}

/// Collects the test items and the other functions of a file.
#[derive(Default)]
struct Outline {
    test_lines: Vec<RangeInclusive<usize>>,
    functions: Vec<(String, usize)>,
}

impl Outline {
    fn add_test_item(&mut self, item: &impl Spanned) {
        let span = item.span();
        self.test_lines.push(span.start().line..=span.end().line);
    }

    fn add_function(&mut self, signature: &Signature, body: &Block) {
        let first = signature.fn_token.span.start().line;
        let last = body.brace_token.span.close().end().line;
        self.functions
            .push((signature.ident.to_string(), last - first + 1));
    }
}

impl Visit<'_> for Outline {
    fn visit_item(&mut self, item: &Item) {
        let attributes: &[Attribute] = match item {
            Item::Const(item) => &item.attrs,
            Item::Enum(item) => &item.attrs,
            Item::Fn(item) => &item.attrs,
            Item::Impl(item) => &item.attrs,
            Item::Macro(item) => &item.attrs,
            Item::Mod(item) => &item.attrs,
            Item::Static(item) => &item.attrs,
            Item::Struct(item) => &item.attrs,
            Item::Trait(item) => &item.attrs,
            Item::Type(item) => &item.attrs,
            Item::Use(item) => &item.attrs,
            _ => &[],
        };
        if attributes.iter().any(is_test_only) {
            return self.add_test_item(item);
        }
        if let Item::Fn(function) = item {
            self.add_function(&function.sig, &function.block);
        }
        visit::visit_item(self, item);
    }

    fn visit_impl_item(&mut self, item: &ImplItem) {
        if let ImplItem::Fn(function) = item {
            if function.attrs.iter().any(is_test_only) {
                return self.add_test_item(item);
            }
            self.add_function(&function.sig, &function.block);
        }
        visit::visit_impl_item(self, item);
    }

    fn visit_trait_item_fn(&mut self, function: &syn::TraitItemFn) {
        if let Some(body) = &function.default {
            self.add_function(&function.sig, body);
        }
        visit::visit_trait_item_fn(self, function);
    }
}

/// Whether the attribute is `#[cfg(test)]` or `#[cfg(all(test, …))]`.
fn is_test_only(attribute: &Attribute) -> bool {
    attribute.path().is_ident("cfg")
        && attribute.meta.require_list().is_ok_and(|list| {
            let condition = list.tokens.to_string().replace(' ', "");
            condition == "test" || condition.starts_with("all(test,")
        })
}

/// Every source file of every crate.
static SOURCES: LazyLock<Vec<Source>> = LazyLock::new(|| {
    let folders = LAYERS.iter().map(|(name, _)| root().join(name).join("src"));
    let files = folders.flat_map(|folder| files_with_extension(&folder, "rs"));
    files
        .map(|file| Source::parse(file.clone(), std::fs::read_to_string(&file).unwrap()))
        .collect()
});

fn sources_in(folder: &Path) -> impl Iterator<Item = &'static Source> {
    SOURCES
        .iter()
        .filter(move |source| source.file.starts_with(folder))
}

#[test]
fn only_test_items_are_exempt() {
    let lines = [
        "#[cfg(test)]",
        "mod early;",
        "pub(crate) fn a() {",
        "}",
        "impl T {",
        "    #[cfg(all(test, unix))]",
        "    fn helper() {}",
        "    pub(super) async fn b() {}",
        "}",
        "#[cfg(not(test))]",
        "fn c() {}",
    ];
    let source = Source::parse(PathBuf::new(), lines.join("\n"));
    let expected = [("a".into(), 2), ("b".into(), 1), ("c".into(), 1)];
    assert_eq!(source.functions, expected);
    assert_eq!(
        source.production,
        [&lines[2..5], &lines[7..]].concat().join("\n")
    );
}

#[test]
fn crates_use_only_the_layers_below_them() {
    for (name, allowed) in LAYERS {
        let manifest = std::fs::read_to_string(root().join(name).join("Cargo.toml")).unwrap();
        for (other, _) in LAYERS {
            let uses = manifest.contains(&format!("tribunal-{other}.workspace"))
                || manifest.contains(&format!("tribunal-{other} ="));
            assert!(
                !uses || allowed.contains(&other),
                "{name} must not use {other}"
            );
        }
    }
}

#[test]
fn the_record_and_the_checkers_touch_nothing_outside() {
    let banned = [
        "std::net",
        "std::process",
        "std::thread",
        "tokio",
        "Instant",
        "SystemTime",
        "rand",
    ];
    // Threads that end before their caller goes on touch nothing outside.
    let scoped = [
        "std::thread::scope(",
        "std::thread::Builder::new().spawn_scoped(",
        "std::thread::available_parallelism(",
    ];
    for Source {
        file, production, ..
    } in SOURCES.iter()
    {
        let shown = file.display().to_string();
        if shown.contains("/results/src") || shown.contains("/checkers/src") {
            for word in banned {
                let used = production.lines().any(|line| {
                    !line.trim_start().starts_with("//")
                        && line.contains(&format!("{word}::"))
                        && !scoped.iter().any(|allowed| line.contains(allowed))
                });
                assert!(!used, "{shown} uses {word}");
            }
        }
    }
}

/// Other named temporary files would stay after a SIGKILL. The kernel removes those without a name.
#[test]
fn one_module_creates_all_named_temporary_files() {
    for source in SOURCES.iter() {
        let file = source.file.to_string_lossy();
        let is_exempt = file.ends_with("program/temporary.rs")
            || file.ends_with("tests.rs")
            || file.contains("/simulation/");
        let code = source.production.replace("tempfile::tempfile_in(", "");
        assert!(
            is_exempt || !code.contains("tempfile::"),
            "{file} must use `TemporaryPath`"
        );
    }
}

#[test]
fn the_top_of_a_crate_shows_its_structure() {
    for (name, _) in LAYERS {
        let entries = std::fs::read_dir(root().join(name).join("src")).unwrap();
        let count = entries.count();
        assert!(
            count <= ENTRIES_MAX,
            "{name}/src has {count} entries, more than {ENTRIES_MAX}: group them in folders"
        );
    }
}

#[test]
fn files_and_folders_import_each_other_in_one_direction() {
    for (name, _) in LAYERS {
        let src = root().join(name).join("src");
        let circle = circle(&imports(&src, sources_in(&src)));
        assert!(
            circle.is_none(),
            "{name}/src has a circle of imports: {}",
            circle.unwrap_or_default()
        );
    }
}

/// What each file or folder imports of its siblings, at any depth, and one file that does. A module
/// and its own submodules may use each other, and re-exports are not followed.
fn imports<'a>(
    src: &Path,
    sources: impl Iterator<Item = &'a Source>,
) -> BTreeMap<String, BTreeMap<String, PathBuf>> {
    let mut modules: BTreeMap<PathBuf, &Source> = BTreeMap::new();
    for source in sources {
        let mut module = source.file.strip_prefix(src).unwrap().with_extension("");
        if module.ends_with("mod") {
            module.pop();
        }
        if !matches!(module.to_str(), Some("lib" | "main")) {
            modules.insert(module, source);
        }
    }
    let mut imports: BTreeMap<String, BTreeMap<String, PathBuf>> = BTreeMap::new();
    for (module, source) in &modules {
        let is_test = source.file.to_string_lossy().ends_with("tests.rs");
        for to in named_paths(source.production.parse().unwrap(), module, None) {
            // Files of tests need only follow the order of the top level.
            if is_test && to.iter().count() > 1 {
                continue;
            }
            let sibling = module.ancestors().find(|from| from.parent() == to.parent());
            if let Some(from) = sibling
                && from != to.as_path()
                && modules.contains_key(&to)
            {
                let used = imports.entry(from.display().to_string()).or_default();
                used.insert(to.display().to_string(), source.file.clone());
            }
        }
    }
    imports
}

/// Resolves the `crate::` and `super::` paths in the code of `module`, with all their prefixes.
/// `outer` is the path before the braces of a `use` group. Reads tokens, so that macros count too.
fn named_paths(code: TokenStream, module: &Path, outer: Option<&Path>) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut path: Option<PathBuf> = None;
    let mut follows_colon = false;
    for token in code {
        let is_colon = matches!(&token, TokenTree::Punct(mark) if mark.as_char() == ':');
        if !is_colon && !follows_colon {
            path = outer.map(Path::to_path_buf);
        }
        follows_colon = is_colon;
        match token {
            TokenTree::Ident(name) if name == "crate" => path = Some(PathBuf::new()),
            TokenTree::Ident(name) if name == "super" => {
                path.get_or_insert_with(|| module.to_path_buf()).pop();
            }
            TokenTree::Ident(name) => {
                path = path.map(|parent| parent.join(name.to_string()));
                found.extend(path.clone());
            }
            TokenTree::Group(group) => {
                found.extend(named_paths(group.stream(), module, path.as_deref()));
            }
            _ => {}
        }
    }
    found
}

/// A circle among imports, with the files that close it.
fn circle(imports: &BTreeMap<String, BTreeMap<String, PathBuf>>) -> Option<String> {
    // What imports nothing of the rest is in no circle.
    let mut rest: BTreeSet<&String> = imports.keys().collect();
    let next = |rest: &BTreeSet<&String>, from: &String| {
        let mut uses = imports[from].iter();
        uses.find(|(to, _)| rest.contains(to))
    };
    while let Some(free) = rest.iter().find(|from| next(&rest, from).is_none()) {
        let free = *free;
        rest.remove(free);
    }
    let mut path = vec![*rest.first()?];
    let mut words = Vec::new();
    loop {
        let from = path[path.len() - 1];
        let (to, file) = next(&rest, from)?;
        words.push(format!("{from} -> {to} ({})", file.display()));
        if let Some(begin) = path.iter().position(|seen| *seen == to) {
            return Some(words[begin..].join(", "));
        }
        path.push(to);
    }
}

#[test]
fn a_circle_of_imports_is_named() {
    let uses = |names: &[&str]| {
        let one = |name: &&str| ((*name).to_owned(), PathBuf::from("file.rs"));
        names.iter().map(one).collect::<BTreeMap<_, _>>()
    };
    let mut imports = BTreeMap::from([
        ("a".to_owned(), uses(&["b"])),
        ("b".to_owned(), uses(&["c", "d"])),
        ("c".to_owned(), uses(&["d"])),
    ]);
    assert_eq!(circle(&imports), None);
    imports.insert("d".to_owned(), uses(&["b"]));
    let found = circle(&imports).unwrap();
    assert_eq!(
        found,
        "b -> c (file.rs), c -> d (file.rs), d -> b (file.rs)"
    );
}

#[test]
fn a_circle_is_found_below_the_top_level() {
    for (code, is_circle) in [
        ("use super::super::b::B;", true),
        ("use crate::{x::{Y, Z}, a::{A, b}};", true),
        ("fn f() { m!(crate::a::b::B); }", true),
        ("use super::b; // crate::a::b", false),
        ("#[cfg(test)] use crate::a::b;", false),
    ] {
        let files = [
            ("src/a/b.rs", "use super::c::C;"),
            ("src/a/c/mod.rs", "mod d;"),
            ("src/a/c/d.rs", code),
        ];
        let sources = files.map(|(file, text)| Source::parse(file.into(), text.into()));
        let found = circle(&imports(Path::new("src"), sources.iter()));
        assert_eq!(found.is_some(), is_circle, "{code}");
    }
}

/// A print that fails would panic, and change what a run came to.
#[test]
fn everything_is_printed_by_its_owner() {
    let owners = [
        "harness/src/program/terminal.rs",
        "targets/src/node/stderr.rs",
    ];
    let ways = [
        "println!",
        "print!",
        "anstream::",
        "io::stdout()",
        "io::stderr()",
    ];
    for Source {
        file, production, ..
    } in SOURCES.iter()
    {
        let is_test = file.to_string_lossy().ends_with("tests.rs");
        if is_test || owners.iter().any(|owner| file.ends_with(owner)) {
            continue;
        }
        for line in production.lines() {
            let comment = line.trim_start().starts_with("//");
            let way = ways.iter().find(|way| !comment && line.contains(**way));
            assert_eq!(way, None, "{}: {line}", file.display());
        }
    }
}

#[test]
fn every_file_says_what_it_is() {
    for Source { file, text, .. } in SOURCES.iter() {
        assert!(
            text.starts_with("//!"),
            "{} has no //! at its head",
            file.display()
        );
    }
}

#[test]
fn files_and_functions_stay_small() {
    let mut long = Vec::new();
    for Source {
        file,
        production,
        functions,
        ..
    } in SOURCES.iter()
    {
        let lines = production.lines().count();
        if lines > FILE_LINES_MAX {
            long.push(format!("{} has {lines} lines", file.display()));
        }
        for (name, lines) in functions {
            if *lines > FUNCTION_LINES_MAX {
                long.push(format!("{}: fn {name} has {lines} lines", file.display()));
            }
        }
    }
    assert!(long.is_empty(), "too long:\n{}", long.join("\n"));
}

#[test]
fn workloads_have_no_unit_tests_since_none_would_run() {
    for Source { file, text, .. } in sources_in(&root().join("workloads")) {
        assert!(!text.contains("#[test]"), "move the tests of {file:?}");
    }
}

#[test]
fn the_top_level_is_fixed() {
    for entry in std::fs::read_dir(root()).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let known = name.starts_with('.') || TOP_LEVEL.contains(&name.as_str());
        assert!(known, "{name} does not belong at the top level");
    }
}

/// The names in a registry must be unique, kebab-case, those of files of the crate or of rows in
/// one of its tables, and on the page that describes them.
fn check_registry(folder: &str, page: &str, names: Vec<&str>) {
    let mut seen = BTreeMap::new();
    let described = std::fs::read_to_string(root().join(page)).unwrap();
    let src = root().join(folder).join("src");
    for name in &names {
        let kebab = name
            .chars()
            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
        assert!(
            kebab && !name.is_empty(),
            "{folder}: {name:?} is not kebab-case"
        );
        assert!(
            seen.insert(*name, ()).is_none(),
            "{folder}: {name} is registered twice"
        );
        let stem = format!("/{}", name.replace('-', "_"));
        let rows = [
            format!(" name: \"{name}\","),
            format!(" NAME: &'static str = \"{name}\";"),
        ];
        let exists = sources_in(&src).any(|Source { file, text, .. }| {
            let file = file.to_string_lossy();
            file.ends_with(&format!("{stem}.rs"))
                || file.ends_with(&format!("{stem}/mod.rs"))
                || rows.iter().any(|row| text.contains(row))
        });
        assert!(exists, "{folder}: {name} has neither file nor row");
        // The page says once what these forms of an isolation level are.
        let level = name.trim_start_matches("strong-");
        let level = level.trim_start_matches("session-");
        assert!(
            described.contains(&format!("`{level}`")),
            "{page} does not describe {name}"
        );
    }
    assert!(!names.is_empty(), "{folder} registers nothing");
}

#[test]
fn registries_and_files_agree() {
    check_registry(
        "targets",
        "docs/reference/targets.md",
        tribunal_targets::ALL.iter().map(|x| x.name()).collect(),
    );
    check_registry(
        "workloads",
        "docs/reference/workloads.md",
        tribunal_workloads::ALL.iter().map(|x| x.name()).collect(),
    );
    check_registry(
        "nemesis",
        "docs/reference/faults.md",
        tribunal_nemesis::ALL.iter().map(|x| x.name()).collect(),
    );
    check_registry(
        "checkers",
        "docs/reference/checkers.md",
        tribunal_checkers::ALL.iter().map(|x| x.name()).collect(),
    );
}

#[test]
fn every_part_refers_to_parts_that_exist() {
    for workload in tribunal_workloads::ALL {
        for checker in workload.checkers() {
            assert!(
                tribunal_checkers::find(checker).is_some(),
                "no checker {checker}"
            );
        }
    }
    for checker in tribunal::judge::ALWAYS {
        assert!(
            tribunal_checkers::find(checker).is_some(),
            "no checker {checker}"
        );
    }
    for system in tribunal_targets::systems::ALL {
        assert_eq!(
            system.facts().hosting,
            Hosting::Installed,
            "{}",
            system.name()
        );
    }
    let anomalies: Vec<&str> = tribunal_checkers::ALL
        .iter()
        .flat_map(|c| c.anomalies())
        .copied()
        .collect();
    for target in tribunal_targets::ALL {
        for fault in target.facts().survives {
            let known = tribunal_nemesis::find(fault).is_some()
                || tribunal::explore::MESSAGE_FAULTS.contains(fault);
            assert!(known, "no fault {fault}");
        }
        for bug in target.facts().bugs {
            assert!(
                tribunal_workloads::find(bug.workload).is_some(),
                "no {}",
                bug.workload
            );
            assert!(
                bug.faults
                    .iter()
                    .all(|f| tribunal_nemesis::find(f).is_some())
            );
            assert!(
                bug.anomalies.iter().all(|a| anomalies.contains(a)),
                "{:?}",
                bug.anomalies
            );
            assert!(!bug.anomalies.is_empty());
        }
    }
}

#[test]
fn nothing_names_the_machine_it_was_written_on() {
    for Source { file, text, .. } in SOURCES.iter() {
        for path in ["root", "home"].map(|folder| format!("/{folder}/")) {
            assert!(!text.contains(&path), "{} contains {path}", file.display());
        }
    }
}

/// The fenced code of a page, without comments, which are in the page's language.
fn code_of(page: &str) -> Vec<String> {
    let text = std::fs::read_to_string(root().join(page)).unwrap();
    let fenced = text.split("\n```").skip(1).step_by(2);
    let lines = fenced.flat_map(|block| block.lines().map(str::to_owned).collect::<Vec<_>>());
    let code = lines.map(|line| line.split(" #").next().unwrap_or("").trim_end().to_owned());
    code.collect()
}

#[test]
fn the_readmes_name_the_same_commands_and_each_other() {
    let (english, chinese) = (code_of("README.md"), code_of("README.zh-CN.md"));
    assert!(english.len() > 20, "{english:?}");
    assert_eq!(english, chinese);
    let read = |page: &str| std::fs::read_to_string(root().join(page)).unwrap();
    assert!(read("README.md").contains("(README.zh-CN.md)"));
    assert!(read("README.zh-CN.md").contains("(README.md)"));
}

#[test]
fn the_readmes_have_the_same_links_and_figures() {
    let facts = |page: &str| {
        let text = std::fs::read_to_string(root().join(page)).unwrap();
        let links = text
            .split("](")
            .skip(1)
            .filter_map(|it| it.split(')').next());
        let numbers = text.split(|it: char| !it.is_ascii_digit());
        let facts = links
            .chain(numbers)
            .filter(|it| !it.is_empty() && !it.starts_with("README"));
        facts.map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(facts("README.md"), facts("README.zh-CN.md"));
}

#[test]
fn the_docs_count_and_list_the_planted_bugs_that_exist() {
    let read = |page: &str| std::fs::read_to_string(root().join(page)).unwrap();
    let targets = read("docs/reference/targets.md");
    let (usual, hard) = targets.split_once("### Hard bugs").unwrap();
    let (mut systems, mut usual_bugs, mut hard_bugs) = (0, 0, 0);
    for target in tribunal_targets::ALL {
        let start = format!("| `{}` |", target.name());
        let row = usual.lines().find(|line| line.starts_with(&start));
        systems += usize::from(!target.facts().bugs.is_empty());
        for bug in target.facts().bugs {
            let name = format!("`{}`", bug.name);
            if row.is_some_and(|row| row.contains(&name)) {
                usual_bugs += 1;
            } else {
                assert!(
                    hard.contains(&name),
                    "docs/reference/targets.md lacks {name}"
                );
                hard_bugs += 1;
            }
        }
    }
    let readme = read("README.md");
    for words in [
        format!("{systems} reference systems contain {usual_bugs} planted bugs"),
        format!("Another {hard_bugs} [hard bugs]"),
    ] {
        assert!(readme.contains(&words), "README.md lacks {words:?}");
    }
}

#[test]
fn the_readme_has_the_current_score_on_published_bugs() {
    let score = |file: &str| {
        let text = std::fs::read_to_string(root().join(file)).unwrap();
        let (_, rest) = text.split_once("Tribunal finds **").unwrap();
        rest.split_once("**").unwrap().0.replace("these ", "")
    };
    assert_eq!(score("README.md"), score("docs/findings.md"));
}

/// Every Markdown page that people read.
fn pages() -> Vec<PathBuf> {
    let mut pages = Vec::new();
    for name in [
        "README.md",
        "README.zh-CN.md",
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
    ] {
        pages.push(root().join(name));
    }
    for folder in ["docs", "results", "harness/findings"] {
        pages.extend(files_with_extension(&root().join(folder), "md"));
    }
    pages
}

#[test]
fn links_between_pages_lead_somewhere() {
    let mut broken = Vec::new();
    for page in pages() {
        let text = std::fs::read_to_string(&page).unwrap();
        for link in text.split("](").skip(1) {
            let link = link.split(')').next().unwrap_or("");
            let file = link.split('#').next().unwrap_or("");
            let elsewhere = file.is_empty() || file.contains("://");
            if !elsewhere && !page.parent().unwrap().join(file).exists() {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}
