//! A fault counts only if something can depend on the group that it strikes.

use serde_json::json;

use crate::common::{Run, exit};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/tutorial/server.py");

#[test]
#[ignore = "slow"]
fn the_kill_of_a_group_needs_traffic_or_a_shared_socket_or_file() {
    let listen = "python3 -c 'import socket, time; s = socket.socket(socket.AF_UNIX); s.bind(\"\"); s.listen(); time.sleep(999)' &";
    let connect =
        "python3 -c 'import socket; socket.create_connection((\"{{db.host}}\", {{db.port}}))';";
    for (at_db, at_api, is_tested) in [
        ("", "", false),
        ("", ": {{db.addr}};", false),
        ("exec 5< /etc/passwd;", "exec 5< /etc/passwd;", false),
        ("", connect, true),
        (
            "cd FOLDER; exec 5>> shared; cd -;",
            "cd FOLDER/.; exec 5< shared; cd -;",
            true,
        ),
        ("echo >> FOLDER/shared ;", "cat FOLDER/shared ;", true),
        (
            "echo >> FOLDER/jobs'.log' ;",
            "cat FOLDER/jobs'.log' ;",
            true,
        ),
        (listen, "", true),
    ] {
        let run = Run::new();
        let command = |start: &str| {
            let start = start.replace("FOLDER", &run.folder().display().to_string());
            json!([
                "sh",
                "-c",
                format!("{start} exec python3 {SERVER} {{{{node.addr}}}} . --fixed")
            ])
        };
        let options = json!({
            "groups": { "db": { "command": command(at_db) }, "api": { "command": command(at_api), "needs": ["db"] } },
            "client": { "group": "api", "http": { "operations": {
                "read": { "method": "GET", "path": "/{{key}}", "absent": [404], "value": "" },
                "write": { "method": "PUT", "path": "/{{key}}", "body": "{{value}}" },
            } } },
        });
        let plan = json!({
            "target": { "type": "command", "options": options }, "workload": "register", "time": "3s", "timeout": "1s",
            "nemesis": { "schedule": [{ "at": "1s", "hold": "200ms", "type": "kill", "nodes": ["db.n1"] }] },
        });
        let expected = match is_tested {
            true => exit(0, &[]),
            false => exit(3, &["no other group has talked to db"]),
        };
        run.assert_yaml(&json!({ "runs": [plan] }).to_string(), expected);
    }
}
