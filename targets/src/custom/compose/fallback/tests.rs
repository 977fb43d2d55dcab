//! Compares the built-in reader with Compose, on the projects in `projects.txt`.

use std::path::Path;

use serde_json::{Value as Json, json};

use crate::custom::compose::project::ProjectSource;
use crate::custom::compose::{installed, keys};

/// `=== NAME` begins a project, and `--- PATH` one of its files. The reader must refuse a project
/// whose name begins with `refused`. In one whose name begins with `windows`, files get a byte
/// order mark and CRLF.
const PROJECTS: &str = include_str!("projects.txt");

fn for_each_project(check: impl Fn(&str, &ProjectSource, Result<Json, String>)) {
    for project in PROJECTS.split("=== ").skip(1) {
        let (name, files) = project.split_once('\n').unwrap();
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().join("_My.Shop");
        for file in files.split("--- ").skip(1) {
            let (path, text) = file.split_once('\n').unwrap();
            let text = match name.starts_with("windows") {
                true => format!("\u{feff}{}", text.replace('\n', "\r\n")),
                false => text.to_owned(),
            };
            let path = directory.join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let file = directory.join(Path::new("compose.yaml"));
        let source = ProjectSource::from_file(&file, Vec::new()).unwrap();
        let files = source.discover();
        check(name, &source, files.and_then(|it| super::resolve(it, &[])));
    }
}

/// The values that Tribunal reads, each with its path.
fn relevant_values(model: &Json) -> Vec<(String, Json)> {
    let sections = ["name", "networks", "volumes", "secrets", "configs"];
    let mut values = Vec::from(sections.map(|key| (key.to_owned(), model[key].clone())));
    let services = model["services"].as_object().unwrap();
    values.push((
        "services".into(),
        json!(services.keys().collect::<Vec<_>>()),
    ));
    for (name, service) in services {
        for key in keys::supported_service_keys() {
            let value = match key {
                "deploy" => json!([service[key]["replicas"], service[key]["restart_policy"]]),
                "volumes" => without_empty_options(service[key].clone()),
                _ => service[key].clone(),
            };
            values.push((format!("{name}.{key}"), value));
        }
    }
    values
}

/// Compose prints `"volume": {}` for a volume without options, but not always after a merge.
fn without_empty_options(mut volumes: Json) -> Json {
    for volume in volumes.as_array_mut().into_iter().flatten() {
        let fields = volume.as_object_mut().unwrap();
        fields.retain(|key, value| key != "volume" || *value != json!({}));
    }
    volumes
}

#[test]
fn only_projects_that_cannot_be_read_exactly_are_refused() {
    for_each_project(|name, _, own| {
        assert_eq!(own.is_err(), name.starts_with("refused"), "{name}: {own:?}");
    });
}

#[test]
#[ignore = "needs Docker Compose 2 or later"]
fn the_result_is_that_of_compose() {
    let differences = std::cell::RefCell::new(Vec::new());
    for_each_project(|name, source, own| {
        let Ok(own) = own else {
            return;
        };
        let real = installed::resolve(&source.directory, &source.files, &source.profiles);
        let (real, _) = real.expect(name).expect("Compose is not installed");
        let pairs = relevant_values(&own)
            .into_iter()
            .zip(relevant_values(&real));
        for ((path, own), (_, real)) in pairs.filter(|(own, real)| own != real) {
            let difference = format!("{name}: {path}\n  built-in: {own}\n  Compose:  {real}");
            differences.borrow_mut().push(difference);
        }
    });
    let differences = differences.into_inner();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
