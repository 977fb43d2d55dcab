//! Generates `docs/reference/generated` from the suite schema and the lists of parts.

use serde_json::Value as Json;
use tribunal::suite::{self, Catalogue};
use tribunal_checkers::catalogue::glossary;

use super::markdown::{OptionTables, code_list, sentence, table};
use super::{cli_reference, root};

const UPDATE: &str = "UPDATE_SCHEMAS=1 cargo test --workspace --no-fail-fast schema::";

#[test]
fn the_reference_is_current() {
    let schema = suite::schema(&Catalogue::built_in());
    let folder = root().join("docs/reference/generated");
    for (name, title, body) in [
        ("suite.md", "Suite reference", render_suite(&schema)),
        ("targets.md", "Target reference", render_targets(&schema)),
        (
            "workloads.md",
            "Workload reference",
            render_workloads(&schema),
        ),
        ("faults.md", "Fault reference", render_faults(&schema)),
        ("checkers.md", "Checker reference", render_checkers()),
        ("cli.md", "Command reference", cli_reference::render()),
    ] {
        let page = format!(
            "# {title}\n\n<!-- Generated from the source code. To update: {UPDATE} -->\n\n{}\n",
            body.trim_end()
        );
        if std::env::var_os("UPDATE_SCHEMAS").is_some() {
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::write(folder.join(name), &page).unwrap();
        }
        let stored = std::fs::read_to_string(folder.join(name)).unwrap_or_default();
        assert!(stored == page, "{name} is out of date; update it: {UPDATE}");
    }
}

/// A heading, a summary, and a list of those facts that have a value.
fn section(name: &str, about: &str, facts: &[(&str, String)]) -> String {
    let mut about = sentence(about);
    // A product such as etcd keeps its spelling.
    if !about.starts_with(&format!("{name},"))
        && let Some(initial) = about.get_mut(..1)
    {
        initial.make_ascii_uppercase();
    }
    let mut text = format!("## {name}\n\n{about}\n\n");
    for (label, value) in facts.iter().filter(|(_, value)| !value.is_empty()) {
        text += &format!("- {label}: {value}\n");
    }
    format!("{}\n\n", text.trim_end())
}

fn links(page: &str, names: &[&str]) -> String {
    Vec::from_iter(
        names
            .iter()
            .map(|name| format!("[`{name}`]({page}.md#{name})")),
    )
    .join(", ")
}

fn render_suite(schema: &Json) -> String {
    let definitions = &schema["$defs"];
    let fields = &definitions["run"]["properties"];
    let mut tables = OptionTables::new(schema);
    let mut page = String::from(
        "A suite is a YAML file. `tribunal schema suite` prints its JSON schema.\n\n\
         In all tables, `a.b` is the key `b` of the mapping `a`, `a[]` is an item of the list `a`, and \
         `NAME` is a key of your choice. Any string may contain `{{suite.dir}}`, the directory of the \
         suite. Strings in the options of targets (except `crash` and `cancel`) and faults may contain `{{env.NAME}}`.\n\n",
    );
    page += &section("suite", "The top level of the file", &[]);
    page += &tables.render("suite", schema, &["defaults", "runs"]);
    let sections = [
        "target",
        "workload",
        "nemesis",
        "topology",
        "evidence",
        "judge",
        "gates",
        "deterministic",
    ];
    let about = "An item of `runs`. If a run does not set its load and time limits, Tribunal may \
                 adapt these defaults to the measured speed of the system";
    page += &section("run", about, &[]);
    page += &tables.render(
        "run",
        &definitions["run"],
        &[&sections[..], &["matrix", "recovery"]].concat(),
    );
    let mut opaque = vec!["faults", "schedule", "forks[].nemesis"];
    opaque.extend(tribunal_results::verdict::gates::FIGURES.map(|metric| metric.name));
    for name in sections {
        page += &section(name, fields[name]["description"].as_str().unwrap(), &[]);
        page += match name {
            "target" => {
                "Write the name of a [target](targets.md), or a mapping with that name as `type`.\n\n"
            }
            "workload" => {
                "Write the name of a [workload](workloads.md), or a mapping with that name as `type`. Every workload has these options besides its own.\n\n"
            }
            "nemesis" => {
                "Write `none`, a [fault](faults.md), a list of faults, or a mapping with these keys.\n\n"
            }
            "gates" => {
                "Each gate has `min`, `max` or both: a count such as `2000`, a fraction such as `2%`, or a duration.\n\n"
            }
            _ => "",
        };
        if name == "nemesis" {
            page += &tables.render(name, &definitions["nemesis-mapping"], &opaque);
            let about = "A step of `nemesis.schedule` has the `type` and the options of a fault, and either `at` or `when`";
            page += &section("schedule", about, &[]);
            page += &tables.render("schedule", &definitions["step"], &["after"]);
        } else {
            page += &tables.render(name, &fields[name], &opaque);
        }
    }
    for definition in definitions.as_object().unwrap().values() {
        if let (Some(title), Some(about)) = (
            definition["title"].as_str(),
            definition["description"].as_str(),
        ) {
            page += &section(title, about, &[]);
        }
    }
    page
}

fn render_targets(schema: &Json) -> String {
    let mut tables = OptionTables::new(schema);
    let mut page = String::from(
        "Write `target: NAME`, or `target: { type: NAME, options: { … } }`. The targets for your own \
         system come first, then other real systems, then the reference targets.\n\n",
    );
    let mut targets = tribunal_targets::ALL.to_vec();
    targets.sort_by_key(|target| target.reference().is_some());
    for target in targets {
        let name = target.name();
        let operations = match target.facts().operations {
            all if all == tribunal_results::OperationKind::ALL => String::new(),
            some => code_list(some),
        };
        let facts = [
            ("Guarantees", sentence(target.facts().claims)),
            ("Operations", operations),
            ("Tolerated faults", links("faults", target.facts().survives)),
        ];
        page += &section(name, target.facts().about, &facts);
        page += &tables.render(
            name,
            &schema["$defs"][format!("target.{name}")]["properties"]["options"],
            &[],
        );
        let bugs = target.facts().bugs.iter().map(|bug| {
            [
                code_list([bug.name]),
                sentence(bug.about),
                code_list(bug.anomalies),
            ]
        });
        page += &table(
            ["Planted bug", "Description", "Anomalies"],
            &Vec::from_iter(bugs),
        );
    }
    page
}

fn render_workloads(schema: &Json) -> String {
    let mut tables = OptionTables::new(schema);
    let mut page = String::from(
        "Write `workload: NAME`, or `workload: { type: NAME, OPTION: VALUE }`. Every workload also has \
         the [common options](suite.md#workload). Fractions are between 0 and 1.\n\n",
    );
    for workload in tribunal_workloads::ALL {
        let name = workload.name();
        let facts = [
            ("Required operations", code_list(workload.needs())),
            ("Alternative operations", code_list(workload.instead())),
            ("Optional operations", code_list(workload.uses())),
            ("Checkers", links("checkers", workload.checkers())),
        ];
        page += &section(name, workload.about(), &facts);
        page += &tables.render(name, &schema["$defs"][format!("workload.{name}")], &[]);
    }
    page
}

fn render_faults(schema: &Json) -> String {
    let mut tables = OptionTables::new(schema);
    let mut page = String::from(
        "Write a fault as `NAME`, or as `{ type: NAME, OPTION: VALUE }`. The \
         [nemesis](suite.md#nemesis) decides when it starts and how long it lasts.\n\n",
    );
    page += &section(
        "auto",
        "Stands for every applicable fault that a correct system should survive",
        &[],
    );
    page += &tables.render("auto", &schema["$defs"]["fault.auto"], &[]);
    for entry in Catalogue::built_in().faults {
        let name = entry.name;
        let about = tribunal_nemesis::faults::find(name).unwrap().about();
        let fabric = code_list(entry.only_on.map(|kind| format!("fabric: {kind}")));
        page += &section(name, about, &[("Requires", fabric)]);
        page += &tables.render(name, &schema["$defs"][format!("fault.{name}")], &[]);
    }
    page
}

fn render_checkers() -> String {
    let mut page = String::from(
        "A run's [workload](workloads.md) selects its checkers, and [`judge`](suite.md#judge) sets their \
         limits. `tribunal explain ANOMALY` shows an example of an anomaly, and its typical causes.\n\n",
    );
    // The isolation levels share dozens of anomalies, so each is described only once.
    let mut described = std::collections::BTreeMap::new();
    for checker in tribunal_checkers::ALL {
        let name = checker.name();
        let users = tribunal_workloads::ALL
            .iter()
            .filter(|workload| workload.checkers().contains(&name));
        let users = Vec::from_iter(users.map(|workload| workload.name()));
        let (mut anomalies, mut rows) = (Vec::new(), Vec::new());
        for anomaly in checker.anomalies() {
            let (entry, _) = glossary::find(anomaly).expect(anomaly);
            let place = described.entry(entry.name).or_insert_with(|| {
                rows.push([code_list([entry.name]), sentence(entry.what)]);
                name
            });
            anomalies.push(format!("[`{anomaly}`](#{place})"));
        }
        page += &section(
            name,
            checker.about(),
            &[
                ("Workloads", links("workloads", &users)),
                ("Anomalies", anomalies.join(", ")),
            ],
        );
        page += &table(["Anomaly", "Description"], &rows);
    }
    page
}
