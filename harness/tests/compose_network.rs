//! The names and addresses that the services of a Compose project see.
//!
//! The image is a directory with a static busybox. The service `web` prints what it sees, and only
//! then listens.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value as Json, json};

use crate::common::{Run, text_of, tribunal};

fn create_image(folder: &Path) -> PathBuf {
    let image = folder.join("image");
    for name in ["bin", "etc", "www"] {
        std::fs::create_dir_all(image.join(name)).unwrap();
    }
    std::fs::write(image.join("www/index.html"), "served\n").unwrap();
    std::fs::copy("/bin/busybox", image.join("bin/busybox")).unwrap();
    let applets = Command::new("/bin/busybox").arg("--list").output().unwrap();
    for applet in text_of(&applets).lines().filter(|it| *it != "busybox") {
        symlink("busybox", image.join("bin").join(applet)).unwrap();
    }
    image
}

/// Runs a project whose services have a `script` instead of an image and a command. Returns the
/// run's directory.
fn run_project(folder: &Run, mut project: Json, nemesis: &Json) -> PathBuf {
    let image = create_image(folder.folder());
    for service in project["services"].as_object_mut().unwrap().values_mut() {
        let script = service.as_object_mut().unwrap().remove("script").unwrap();
        service["image"] = json!(image);
        service["command"] = json!(["/bin/sh", "-c", script.as_str().unwrap().replace('$', "$$")]);
        service["environment"] = json!({ "PATH": "/bin" });
    }
    project["name"] = json!("shop");
    let file = folder.folder().join("compose.yaml");
    std::fs::write(&file, project.to_string()).unwrap();
    let services = project["services"].as_object().unwrap().iter();
    let listening = services.filter(|(_, service)| !service["expose"].is_null());
    let groups: serde_json::Map<_, _> = listening
        .map(|(name, service)| (name.clone(), json!({ "port": service["expose"][0] })))
        .collect();
    let operations = json!({
        "read": { "method": "GET", "path": "/{{key}}", "absent": [404], "value": "" },
        // A system that accepts no write gets no fault, and a baseline would end at the first lost one.
        "write": { "method": "GET", "path": "/{{key}}?{{value}}", "ok": [404] },
    });
    let client = json!({ "group": "web", "http": { "operations": operations } });
    let suite = json!({ "suite": "network", "runs": [{
        "target": { "type": "compose", "options": { "file": file, "groups": groups, "client": client } },
        "workload": "register", "clients": 2, "rate": 20, "timeout": "800ms", "nemesis": nemesis,
        "time": if nemesis == "none" { "500ms" } else { "4s" },
    }] });
    let file = folder.folder().join("suite.yaml");
    std::fs::write(&file, suite.to_string()).unwrap();
    let output = tribunal(&["run", file.to_str().unwrap(), "--out", &folder.out()]);
    // `httpd` stores nothing, so only the run's record matters, not its verdict.
    let run = folder.only_run("network");
    let history = std::fs::read_to_string(run.join("history.jsonl")).unwrap();
    assert!(history.contains("\"ok\""), "{}", text_of(&output));
    run
}

/// The non-empty lines that a node printed.
fn printed(run: &Path, node: &str) -> Vec<String> {
    let text = std::fs::read_to_string(run.join("nodes").join(node).join("stdout")).unwrap();
    let lines = text.lines().filter(|line| !line.is_empty());
    lines.map(str::to_owned).collect()
}

/// Shell functions: `a` prints the addresses of a name, and `get` the outcome of a request.
const FUNCTIONS: &str = r#"
a() { echo "$1:" $(nslookup -type=a "$1" | awk '/^Address: /{print $2} /NXDOMAIN/{print "unknown"}' | uniq); }
get() { echo "$1:" $(timeout 5 wget -qO- "http://$1" 2>&1 | sed 's/.*: //'); }
"#;

#[test]
#[ignore = "needs mount and network namespaces, docker-compose and busybox"]
fn services_resolve_and_reach_each_other_on_shared_networks_only() {
    let script = r#"
        for name in API api sql pg h.d.test store.shop_back db.n1 shop-api-2 hidden nowhere; do a $name; done
        nslookup 10.64.0.10 | awk '/name =/{print $NF}'
        for address in api:81 db:81 10.9.0.5:81 gate:81; do get $address; done
        hostname; hostname -i; cat /etc/resolv.conf
        # Port 53 is free, and a server on it does not disturb lookups.
        echo "bound: $(netstat -tuln | grep -c ':53 ')"; httpd -p 53 && a db
        exec httpd -f -p 80"#;
    let serve = "exec httpd -f -h /www -p 81";
    // The first subnet is the one that the switch would otherwise take.
    let subnet = |subnet: &str| json!({ "ipam": { "config": [{ "subnet": subnet }] } });
    let healthy =
        json!({ "test": ["CMD", "/bin/wget", "-qO-", "127.0.0.1:81"], "interval": "100ms" });
    let awaited = json!({ "condition": "service_healthy" });
    let project = json!({
        "networks": { "back": subnet("10.64.0.0/14"), "front": {}, "other": subnet("10.9.0.0/24") },
        "services": {
            "api": {
                "script": serve, "expose": [81], "healthcheck": healthy, "scale": 2, "networks": ["front"],
            },
            "db": {
                "script": format!("cat /proc/sys/kernel/domainname; hostname -f; {serve}"),
                "expose": [81], "healthcheck": healthy,
                "container_name": "pg", "hostname": "h", "domainname": "d.test",
                "networks": { "back": { "ipv4_address": "10.64.0.10", "aliases": ["store"] } },
            },
            "hidden": {
                "script": serve, "expose": [81], "healthcheck": healthy,
                "networks": { "other": { "ipv4_address": "10.9.0.5" } },
            },
            "side": {
                "script": format!("{FUNCTIONS} hostname; get 127.0.0.1:81; exec httpd -f -p 82"),
                "expose": [82], "network_mode": "service:db", "depends_on": { "db": awaited },
            },
            "alone": {
                "script": format!("{FUNCTIONS} get 10.64.0.10:81; {serve}"),
                "expose": [81], "network_mode": "none",
            },
            "web": {
                "script": format!("{FUNCTIONS}{script}"), "expose": [80],
                "networks": ["back", "front"], "links": ["db:sql"], "dns_opt": ["attempts:1"],
                "extra_hosts": ["gate:host-gateway"],
                "depends_on": { "api": awaited, "db": awaited, "hidden": awaited },
            },
        },
    });
    let folder = Run::new();
    let run = run_project(&folder, project, &json!("none"));
    let expected = [
        "API: 172.19.0.2 172.19.0.3",
        "api: 172.19.0.3 172.19.0.2",
        "sql: 10.64.0.10",
        "pg: 10.64.0.10",
        "h.d.test: 10.64.0.10",
        "store.shop_back: 10.64.0.10",
        "db.n1: 10.64.0.10",
        "shop-api-2: 172.19.0.3",
        "hidden: unknown",
        "nowhere: unknown",
        "pg.shop_back",
        "api:81: served",
        "db:81: served",
        "10.9.0.5:81: Connection refused",
        "gate:81: Connection refused",
        "web-n1",
        "10.64.0.2",
        "nameserver 127.0.0.11",
        "options attempts:1 ndots:0",
        "bound: 0",
        "db: 10.64.0.10",
    ];
    assert_eq!(printed(&run, "web.n1"), expected);
    assert_eq!(printed(&run, "db.n1"), ["d.test", "h.d.test"]);
    assert_eq!(printed(&run, "side.n1"), ["h", "127.0.0.1:81: served"]);
    let unreachable = "10.64.0.10:81: Network is unreachable";
    assert_eq!(printed(&run, "alone.n1"), [unreachable]);
}

#[test]
#[ignore = "needs mount and network namespaces, docker-compose and busybox"]
fn faults_affect_fixed_addresses_but_not_nodes_without_a_shared_network() {
    // `db` binds only its fixed address, and `web` reaches it from its second address.
    let poll = "while :; do timeout 1 wget -qO- 10.77.0.10:81 & usleep 50000; done 2>/dev/null &";
    let fixed = |address: &str| json!({ "ipv4_address": address });
    let project = json!({
        "networks": { "back": { "ipam": { "config": [{ "subnet": "10.77.0.0/24" }] } } },
        "services": {
            "db": {
                "script": "exec httpd -f -v -h /www -p 10.77.0.10:81 2>&1", "expose": [81],
                "networks": { "back": fixed("10.77.0.10") },
            },
            "other": { "script": format!("{poll} exec httpd -f -p 80"), "expose": [80] },
            "web": {
                "script": format!("{poll} exec httpd -f -p 80"), "expose": [80],
                "networks": { "default": { "priority": 1 }, "back": fixed("10.77.0.11") },
            },
        },
    });
    let faults = json!([
        { "type": "partition", "between": ["web", "db"] },
        { "type": "delay", "between": ["other", "db"] },
    ]);
    let nemesis = json!({ "faults": faults, "quiet": "100ms", "hold": "300ms" });
    let folder = Run::new();
    let run = run_project(&folder, project, &nemesis);
    let history = std::fs::read_to_string(run.join("history.jsonl")).unwrap();
    let has_healed = |fault: &str, is_effective: bool| {
        let parts = [
            format!("\"f\":\"{fault}\""),
            format!("\"bit\":{is_effective}"),
        ];
        (history.lines()).any(|line| parts.iter().all(|part| line.contains(part)))
    };
    assert!(has_healed("partition", true));
    assert!(has_healed("delay", false) && !has_healed("delay", true));
    let requests = printed(&run, "db.n1");
    let served: Vec<_> = requests
        .iter()
        .filter(|it| it.contains("response:200"))
        .collect();
    assert!(!served.is_empty(), "{requests:?}");
    assert!(
        served.iter().all(|it| it.starts_with("10.77.0.11:")),
        "{served:?}"
    );
}
