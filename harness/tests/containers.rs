//! Nodes in containers: what they see, that faults reach them, and Compose projects.
//!
//! The image is a directory that has this machine's programs mounted, so that no engine is needed. A
//! stand-in for `docker` has the same image for Compose.

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::{PATH, Run, exit, text_of};

/// An image without files, in which this machine's programs can be mounted.
fn image(folder: &Path) -> PathBuf {
    let image = folder.join("image");
    for name in ["usr", "etc", "var"] {
        std::fs::create_dir_all(image.join(name)).unwrap();
    }
    for name in ["bin", "lib", "lib64"] {
        symlink(format!("usr/{name}"), image.join(name)).unwrap();
    }
    std::fs::write(image.join("var/first"), "of the image").unwrap();
    image
}

fn create_folder_with_cache() -> Run {
    let mut folder = Run::new();
    folder.set_env("TRIBUNAL_CACHE", folder.folder().join("cache"));
    folder
}

fn server() -> String {
    let tutorial = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/tutorial");
    std::fs::canonicalize(tutorial)
        .unwrap()
        .display()
        .to_string()
}

const CLIENT: &str = r#"{ http: { operations: {
        read: { method: GET, path: "/{{key}}", absent: [404], value: "" },
        write: { method: PUT, path: "/{{key}}", body: "{{value}}" } } } }"#;

#[test]
#[ignore = "needs mount and network namespaces"]
fn a_container_has_its_own_files_processes_and_name_and_all_faults_reach_it() {
    let folder = create_folder_with_cache();
    let (image, server) = (image(folder.folder()).display().to_string(), server());
    let look = "hostname; cat /var/first /proc/1/comm; ls /proc | grep -c '^[0-9]'; cat /etc/hosts";
    let suite = format!(
        r#"
suite: boxed
runs:
  - target:
      type: command
      options:
        image: "{image}"
        command: [sh, -c, "{{ {look}; }} > /data/seen; exec python3 /srv/server.py {{{{node.addr}}}} /data --fixed"]
        env: {{ PATH: /usr/bin }}
        volumes: ["/usr:/usr:ro", "{server}:/srv:ro", "kv:/data"]
        aliases: [store]
        client: {CLIENT}
    workload: register
    nodes: 1
    nemesis: {{ faults: [kill, pause, clock-jump, disk-full], quiet: 200ms, hold: 200ms }}
    evidence: {{ faults_of_each: 0 }}
    time: 6s
"#
    );
    let effects = [
        r#""f":"kill"*"bit":true"#,
        r#""f":"pause"*"bit":true"#,
        r#""f":"disk-full"*"bit":true"#,
    ];
    folder.assert_yaml(&suite, exit(0, &[]).after(&effects));
    let latest = folder.latest("boxed");
    let node = latest.join("nodes/n1");
    let seen = std::fs::read_to_string(node.join("data/kv/seen")).unwrap();
    let lines: Vec<&str> = seen.lines().collect();
    assert_eq!(lines[..2], ["n1", "of the imagesh"], "{seen}");
    assert!(lines[2].parse::<u32>().unwrap() < 9, "{seen}");
    assert!(
        seen.lines().any(|line| line.ends_with("n1 n1 store")),
        "{seen}"
    );
    assert!(!node.join(".work").exists() && !node.join(".root").exists());
}

/// A program that answers like Docker with one image, whose files are in a directory.
const ENGINE: &str = r#"#!/bin/sh
case "$1 $2" in
    "image inspect") cat <<'END'
[{"Id": "sha256:5ea1", "Config": {"Env": ["PATH=/usr/bin"], "Cmd": ["sh", "-c", "echo idle; exec sleep 999"]}}]
END
    ;;
    "create "*) echo made ;;
    "export made") tar -c -C "IMAGE" . ;;
    "rm "*) echo "$@" >> "IMAGE.removed" ;;
esac
"#;

#[test]
#[ignore = "needs mount and network namespaces"]
fn a_compose_project_runs_as_it_is_from_init_to_its_verdict() {
    let mut folder = create_folder_with_cache();
    let (bin, shop) = (folder.folder().join("bin"), folder.folder().join("shop"));
    for path in [&bin, &shop] {
        std::fs::create_dir(path).unwrap();
    }
    let image = image(folder.folder());
    let engine = bin.join("docker");
    let text = ENGINE.replace("IMAGE", &image.display().to_string());
    std::fs::write(&engine, text).unwrap();
    std::fs::set_permissions(&engine, PermissionsExt::from_mode(0o755)).unwrap();
    let server = server();
    let compose = format!(
        r#"
services:
  web:
    build: .
    command: python3 /srv/front.py 0.0.0.0:8000 store:7000
    ports: ["8000:8000"]
    volumes: ["/usr:/usr:ro", "{server}:/srv:ro"]
    depends_on: [store]
  store:
    image: store:1
    command: python3 /srv/server.py 0.0.0.0:7000 /data --fixed
    expose: [7000]
    volumes: ["/usr:/usr:ro", "{server}:/srv:ro", "data:/data"]
  worker:
    image: store:1
    volumes: ["/usr:/usr:ro"]
volumes:
  data:
"#
    );
    std::fs::write(shop.join("docker-compose.yml"), compose).unwrap();
    let init = Command::new(env!("CARGO_BIN_EXE_tribunal"))
        .arg("init")
        .arg(&shop)
        .output();
    assert!(text_of(&init.unwrap()).contains("a Compose project"));
    let suite = shop.join("tribunal/suite.yaml");
    // Most faults cannot affect the idle worker, and could use up this short run.
    let text = std::fs::read_to_string(&suite).unwrap();
    assert!(text.contains("nemesis: auto"), "{text}");
    let faults = "nemesis: { faults: [kill, pause], quiet: 800ms..1200ms, hold: 200ms..500ms }";
    std::fs::write(&suite, text.replace("nemesis: auto", faults)).unwrap();
    folder.set_env("PATH", format!("{}:{}", bin.display(), *PATH));
    folder.assert_run(
        suite.to_str().unwrap(),
        &["--only", "faults", "--time", "4s"],
        exit(0, &["store:1 (5ea1)"]),
    );
    let nodes = folder.latest("mine").join("nodes");
    let printed = std::fs::read_to_string(nodes.join("worker.n1/stdout")).unwrap();
    assert_eq!(printed.lines().next(), Some("idle"));
    assert!(nodes.join("store.n1/data/data").read_dir().unwrap().count() > 0);
    // The container that gave the files was removed.
    let removed = std::fs::read_to_string(image.with_extension("removed")).unwrap();
    assert!(removed.contains("made"), "{removed}");
}

#[test]
#[ignore = "needs mount and network namespaces"]
fn test_commands_run_in_the_container_and_their_assertions_are_collected() {
    const ASSERTION: &str = r#"{"antithesis_assert":{"id":"a","message":"it is read","assert_type":"sometimes","must_hit":true,"hit":true,"condition":true}}"#;
    let folder = create_folder_with_cache();
    let (image, server) = (image(folder.folder()).display().to_string(), server());
    let tests = folder.folder().join("tests");
    std::fs::create_dir(&tests).unwrap();
    let driver = tests.join("parallel_driver_read");
    let script = format!(
        "#!/bin/sh\ngrep -q 'of the image' /var/first || exit 1\n\
         echo '{ASSERTION}' >> $ANTITHESIS_SDK_LOCAL_OUTPUT\n"
    );
    std::fs::write(&driver, script).unwrap();
    std::fs::set_permissions(&driver, std::fs::Permissions::from_mode(0o755)).unwrap();
    let suite = format!(
        r#"
suite: boxed-tests
runs:
  - target:
      type: command
      options:
        image: "{image}"
        command: [python3, /srv/server.py, "{{{{node.addr}}}}", /data, --fixed]
        env: {{ PATH: /usr/bin }}
        volumes: ["/usr:/usr:ro", "{server}:/srv:ro", "kv:/data", "{tests}:/opt/antithesis/test/v1/basic:ro"]
        client: {{ test_template: /opt/antithesis/test/v1/basic }}
    workload: test-template
    nodes: 1
    clients: 2
    time: 1s
"#,
        tests = tests.display()
    );
    folder.assert_yaml(&suite, exit(0, &["1 of 1 assertions in the system held"]));
}
