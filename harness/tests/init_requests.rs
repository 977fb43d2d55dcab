//! `tribunal init --requests`, and the choice of the checkout's own program.

use std::fs;
use std::net::TcpListener;
use std::process::Output;

use serde_json::{Value as Json, json};

use crate::common::{Run, assert_output, exit, text_of, tribunal};
use crate::resources::SERVER;

/// Returns the output of `init`, and the suite of all requests.
fn draft(run: &Run, content: impl AsRef<[u8]>) -> (Output, String) {
    let project = run.folder().to_str().unwrap();
    let file = format!("{project}/requests");
    fs::write(&file, content).unwrap();
    let output = tribunal(&[
        "init",
        project,
        "--requests",
        &file,
        "--bin",
        SERVER,
        "--",
        "{{node.addr}}",
        "{{data_dir}}",
        "login",
    ]);
    (
        output,
        fs::read_to_string(format!("{project}/tribunal/suite.yaml")).unwrap_or_default(),
    )
}

fn assert_contains(suite: &str, parts: &[&str]) {
    for part in parts {
        assert!(suite.contains(part), "{part} in {suite}");
    }
}

#[test]
#[ignore = "slow"]
fn suites_from_curl_commands_run_and_never_reach_the_recorded_host() {
    let (run, host) = (Run::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let script = r#"BASE=http://HOST
T=$(curl -s $BASE/login --json '{"password": "open-sesame"}' | jq -r .token)
curl "$BASE/notes" -H "Authorization: Bearer $T" -H "Idempotency-Key: $(uuidgen)" \
  -H 'content-type: application/json' --data-raw $'{"title": "it\'s new\u0021"}'
{"id": 7}
curl -sH "Authorization: Bearer ${T}" $BASE/notes/7  # don't cache
curl -F file=@a.png $BASE/upload
"#;
    let (output, suite) = draft(
        &run,
        script
            .replace("HOST", &host.local_addr().unwrap().to_string())
            .replace('\n', "\r\n"),
    );
    assert_output(
        &output,
        0,
        &[
            "line 2: set APP_PASSWORD",
            "line 7: left out: cannot use curl's option -F",
        ],
    );
    assert_contains(
        &suite,
        &[
            "Bearer {{login.token}}",
            "/notes/{{args.note}}",
            "it''s new!",
        ],
    );
    for name in ["suite", "resource"] {
        let text = fs::read_to_string(run.folder().join(format!("tribunal/{name}.yaml"))).unwrap();
        assert!(!text.contains("open-sesame"), "{text}");
        let suite = run.write_suite(&text.replace("{{env.APP_PASSWORD}}", "open-sesame"));
        run.assert_run(&suite, &["--only", "load", "--time", "2s"], exit(0, &[]));
    }
    host.set_nonblocking(true).unwrap();
    assert!(host.accept().is_err());
}

fn har_entry(request: &str, body: &Json, answer: &Json) -> Json {
    let (method, url) = request.split_once(' ').unwrap();
    let data = (!body.is_null())
        .then(|| json!({ "mimeType": "application/json", "text": body.to_string() }));
    json!({
        "request": { "method": method, "url": format!("https://{url}"), "postData": data },
        "response": { "status": 200, "content": { "text": answer.to_string() } },
    })
}

#[test]
fn nested_ids_of_a_har_file_are_linked_in_any_encoding() {
    let none = &Json::Null;
    let entries = [
        har_entry("GET app.test/main.js", none, none),
        har_entry(
            "POST app.test/lists",
            &json!({ "list_name": "a", "time_zone_name": "UTC", "title": "" }),
            &json!({ "data": { "id": 1 } }),
        ),
        har_entry(
            "POST app.test/lists/1/items",
            &json!({ "list_id": 1, "count": 1 }),
            &json!({ "id": 1 }),
        ),
        har_entry("GET app.test/lists/1/items/1", none, none),
        har_entry("POST tracker.test/event", none, none),
        json!({}),
    ];
    let text = format!("\u{feff}{}", json!({ "log": { "entries": entries } }));
    for bytes in [
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.into_bytes(),
    ] {
        let (output, suite) = draft(&Run::new(), bytes);
        assert_output(
            &output,
            0,
            &[
                "entry 1: left out: a static file",
                "entry 5: left out: it goes to another host",
                "entry 6",
            ],
        );
        assert_contains(
            &suite,
            &[
                r#"{"count":1,"list_id":{{args.list}}}"#,
                "/data/id",
                r#"{"list_name":"a{{args.value}}","time_zone_name":"UTC","title":""}"#,
                r#"list: { from: "post-item", arg: list }"#,
            ],
        );
        assert!(!suite.contains(".test"), "{suite}");
    }
}

#[test]
fn no_secret_reaches_a_suite_or_the_output() {
    let script = r#"curl -u me:hunter1 h/a
curl 'http://me:hunter2@h/b?api_key=hunter3' -H 'X-Api-Key: hunter4' -b 'sid=hunter5'
curl h/c -d 'user[password]=hunter6' --oauth2-bearer hunter7
curl h/d --json '{"a": [{"clientSecret": "hunter8"}], "db": "postgres://u:hunter9@db/x"}'
curl h/e -d '<password>hunter10</password>'
curl h/f --json '{"query": "mutation { set(password: \"hunter11\") }"}'
TOKEN=hunter12; curl h/g -H "X-Thing: $TOKEN"
curl h/h --proxy-user=me:hunter13
curl h/i --json '{"password": {"first": "hunter14"}}' -H 'X-Session-Id: hunter15'
curl 'h/j;jsessionid=hunter16?PHPSESSID=hunter17' -H 'X-Who: Bearer hunter18'
curl -G h/k --data-urlencode 'data={"password": "hunter19"}'"#;
    let (output, suite) = draft(&Run::new(), script);
    assert_output(&output, 0, &["line 5, 6, 11: left out"]);
    let all = text_of(&output) + &suite;
    assert!(!all.contains("hunter"), "{all}");
}

#[test]
fn ci_runs_each_drafted_suite_with_its_variables() {
    let run = Run::new();
    let (project, file) = (
        run.folder().to_str().unwrap(),
        run.folder().join("requests"),
    );
    fs::write(
        &file,
        r#"curl h/notes -u me:hunter1 --json '{"title": "a"}'; curl h/notes/1"#,
    )
    .unwrap();
    let read = |ci: &str, name: &str| -> Json {
        let output = tribunal(&[
            "init",
            project,
            "--requests",
            file.to_str().unwrap(),
            "--bin",
            SERVER,
            "--force",
            "--ci",
            ci,
        ]);
        assert_output(&output, 0, &["settings of your repository: APP_BASIC_AUTH"]);
        serde_yaml::from_str(&fs::read_to_string(run.folder().join(name)).unwrap()).unwrap()
    };
    let (suites, github) = (
        json!(["suite", "resource"]),
        read("github", ".github/workflows/tribunal.yml"),
    );
    for (name, job) in github["jobs"].as_object().unwrap() {
        assert_eq!(job["strategy"]["matrix"]["suite"], suites);
        let mut steps = job["steps"].as_array().unwrap().iter();
        let search = steps.find(|step| step["with"]["command"] == "search");
        let secret = search.map(|step| step["env"]["APP_BASIC_AUTH"].clone());
        assert_eq!(
            secret,
            (name != "merge").then(|| json!("${{ secrets.APP_BASIC_AUTH }}"))
        );
    }
    let gitlab = read("gitlab", "tribunal/gitlab-ci.yml");
    for job in ["tribunal-gate", "tribunal", "tribunal-merge"] {
        assert_eq!(gitlab[job]["parallel"]["matrix"][0]["SUITE"], suites);
    }
}

#[test]
fn a_file_without_usable_requests_is_an_error() {
    for (text, expected) in [
        ("curl 'h/a", "line 1: left out: a quote"),
        ("{}", "log.entries"),
        ("{", "not valid JSON"),
    ] {
        assert_output(&draft(&Run::new(), text).0, 64, &[expected]);
    }
}

#[test]
fn the_checkout_is_preferred_to_a_published_image_and_bin_to_main() {
    for (service, expected) in [
        ("", "cli.js"),
        ("build: .", "compose.yaml"),
        ("volumes: ['.:/app']", "compose.yaml"),
    ] {
        let run = Run::new();
        let compose = format!("services: {{ app: {{ image: app, {service} }} }}");
        let package =
            r#"{"name": "app", "main": "index.js", "bin": {"admin": "index.js", "app": "cli.js"}}"#;
        for (name, text) in [
            ("compose.yaml", &*compose),
            ("package.json", package),
            ("index.js", ""),
            ("cli.js", ""),
        ] {
            fs::write(run.folder().join(name), text).unwrap();
        }
        let text = text_of(&tribunal(&["init", run.folder().to_str().unwrap()]));
        assert_contains(&text, &[&format!("found  {expected}")]);
    }
}
