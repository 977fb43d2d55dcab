//! Reading Compose projects: `init`, `--dry-run`, and the copy that a run stores.
//!
//! No test here has an engine, and `PATH` has Compose only if the test puts it there.

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::process::Command;

use tribunal_targets::target::program;

use crate::common::{Run, text_of};

struct ShopProject(Run);

impl ShopProject {
    fn new(compose: &str) -> Self {
        let project = Self(Run::new());
        std::fs::create_dir(project.path("bin")).unwrap();
        project.write("compose.yaml", compose);
        // The adapter of `init` is looked up, but never started.
        project.install("python3", "exit 1");
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.folder().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    fn install(&self, name: &str, script: &str) {
        let name = format!("bin/{name}");
        self.write(&name, &format!("#!/bin/sh\n{script}\n"));
        let executable = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(self.path(&name), executable).unwrap();
    }

    fn write_suite(&self, options: &str, nemesis: &str) {
        let target = format!("{{ type: compose, options: {{ {options} }} }}");
        let run =
            format!("{{ target: {target}, workload: register, nemesis: {nemesis}, time: 1s }}");
        self.write("suite.yaml", &format!("suite: shop\nruns: [{run}]"));
    }

    /// Returns whether the command succeeded, and its output.
    fn tribunal(&self, arguments: &[&str]) -> (bool, String) {
        let output = Command::new(env!("CARGO_BIN_EXE_tribunal"))
            .args(arguments)
            .current_dir(self.0.folder())
            .env("PATH", self.path("bin"))
            .env("TRIBUNAL_CACHE", self.path("cache"))
            .output()
            .unwrap();
        (output.status.success(), text_of(&output))
    }

    fn dry_run(&self, suite: &str) -> String {
        let (succeeded, text) = self.tribunal(&["run", suite, "--dry-run"]);
        assert!(succeeded, "{text}");
        text
    }
}

const SHOP: &str = r#"
services:
  db: { image: "postgres:16", ports: ["5432"], mem_limit: 1g }
  web: { build: ., ports: ["8080"], depends_on: [db], deploy: { replicas: "${N:-3}" } }
"#;

fn check_init_and_dry_run(project: &ShopProject, reader: &str) {
    assert!(project.tribunal(&["init"]).0);
    let suite = std::fs::read_to_string(project.path("tribunal/suite.yaml")).unwrap();
    assert!(suite.contains("are: db\n        group: web\n"), "{suite}");
    let text = project.dry_run("tribunal/suite.yaml");
    for expected in [
        &format!("read by {reader}"),
        "db: 1 node of the image postgres:16",
        "web: 3 nodes of the image shop-web",
        "ignored: mem_limit",
    ] {
        assert_eq!(text.matches(expected).count(), 1, "{expected}: {text}");
    }
}

#[test]
fn without_a_current_compose_the_built_in_reader_is_used() {
    let project = ShopProject::new(&format!("name: shop{SHOP}"));
    project.install("docker", "echo 'unknown command' >&2; exit 1");
    let legacy = r#"[ "$1" = version ] && echo 'docker-compose version 1.29.2'"#;
    project.install("docker-compose", legacy);
    check_init_and_dry_run(&project, "the built-in reader");

    project.write("compose.override.yaml", "include: [\"oci://x.example/y\"]");
    let (succeeded, text) = project.tribunal(&["run", "tribunal/suite.yaml", "--dry-run"]);
    assert!(
        !succeeded && text.contains("Compose is not installed"),
        "{text}"
    );
}

#[test]
#[ignore = "needs Docker Compose 2 or later"]
fn an_installed_compose_reads_the_project_and_its_errors_are_shown() {
    let project = ShopProject::new(&format!("name: shop{SHOP}"));
    let compose = program::find("docker-compose").unwrap();
    symlink(compose, project.path("bin/docker-compose")).unwrap();
    check_init_and_dry_run(&project, "docker-compose");

    project.write("compose.override.yaml", "services: { web: { imgae: x } }");
    let (succeeded, text) = project.tribunal(&["run", "tribunal/suite.yaml", "--dry-run"]);
    assert!(!succeeded && text.contains("config` failed"), "{text}");
}

#[test]
fn listed_files_and_profiles_replace_the_defaults() {
    let project = ShopProject::new(SHOP);
    project.write("compose.override.yaml", "services: { dev: { image: x } }");
    project.write(
        "test.yaml",
        "services: { probe: { image: x, profiles: [p] } }",
    );
    let client = "client: { group: web, adapter: [python3] }";
    let options = format!("file: [compose.yaml, test.yaml], profiles: [p], {client}");
    project.write_suite(&options, "none");
    let text = project.dry_run("suite.yaml");
    assert!(
        text.contains("probe: 1") && !text.contains("dev: 1"),
        "{text}"
    );
}

#[test]
fn faults_can_name_services_that_are_called_like_keywords() {
    let names = ["node", "leader", "all", "API", "API.v2", "1st"];
    let services = names.map(|name| format!("  {name}: {{ image: x }}\n"));
    let project = ShopProject::new(&format!("services:\n{}", services.concat()));
    project.write_suite(
        "file: compose.yaml, client: { group: API.v2, adapter: [python3] }",
        "[{ type: kill, nodes: all of leader }, { type: pause, nodes: [all, 1st] }, \
         { type: partition, between: [API, API.v2] }]",
    );
    project.dry_run("suite.yaml");
}

#[test]
#[ignore = "needs mount and network namespaces"]
fn a_run_stores_the_resolved_project_without_secrets() {
    let project = ShopProject::new(
        r#"
x-unused: { anything: hidden0 }
services:
  web:
    image: ./image
    command: [serve, --password, hidden1, from-hiddenfile]
    environment: { DB_PASSWORD: hiddenw, URL: "pg://u:hidden3@db", APP_KEY: hidden4, MODE: "${MODE}" }
    healthcheck: { test: [CMD, redis-cli, -a, "${CACHE_PASSWORD}"] }
    secrets: [file, token]
secrets: { file: { file: file.txt }, token: { environment: T } }
"#,
    );
    project.write("file.txt", "hiddenfile\n");
    project.write(
        ".env",
        "T=hiddent\nMODE=visible\nCACHE_PASSWORD=hidden-in-5",
    );
    std::fs::create_dir(project.path("image")).unwrap();
    project.write_suite("file: compose.yaml, client: { adapter: [python3] }", "none");
    assert!(!project.dry_run("suite.yaml").contains("hidden"));
    // The image is empty, so the run fails, but only after it has stored the project.
    let (_, text) = project.tribunal(&["run", "suite.yaml", "--out", "runs"]);
    let stored = project.0.only_run("shop").join("compose.json");
    let stored = std::fs::read_to_string(stored).expect(&text);
    assert!(
        stored.contains("visible") && !stored.contains("hidden"),
        "{stored}"
    );
}
