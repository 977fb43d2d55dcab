//! Logins, cookies, headers and pages of `client.http`, against a server that plays a script.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value as Json, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{Receiver, channel};
use tribunal_results::{Answer, Operation, Outcome};
use tribunal_targets::custom::command::TARGET;
use tribunal_targets::target::{ClientSpec, LoginState, RegisteredTarget as _, Session};

fn options(http: &str) -> Json {
    json!({ "command": ["sh"], "client": { "http": serde_yaml::from_str::<Json>(http).unwrap() } })
}

/// Each line of `script` is a response: `STATUS | HEADER | … | BODY`. The server closes the connection
/// after each, and reports the requests as `PATH | HEADER | …`, or verbatim unless they are GETs.
/// A response with the header `Length: none` gets no `Content-Length`.
async fn start(http: &str, script: &'static str) -> (Session, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, (report, requests)) = (listener.local_addr().unwrap(), channel(100));
    tokio::spawn(async move {
        for response in script.trim().lines() {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let request = head
                .split(' ')
                .nth(1)
                .into_iter()
                .chain(head.trim().lines().skip(2));
            let mut request = request.collect::<Vec<_>>().join(" | ");
            if !head.starts_with("GET") {
                let length = head
                    .lines()
                    .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                request = head;
                (&mut stream)
                    .take(length.unwrap_or(0))
                    .read_to_string(&mut request)
                    .await
                    .unwrap();
            }
            let _ = report.send(request).await;
            let (head, body) = response.trim().rsplit_once(" |").unwrap();
            let body = body.trim_start();
            let head = head.replace(" | ", "\r\n");
            let length = if head.contains("Length: none") {
                String::new()
            } else {
                format!("Content-Length: {}\r\n", body.len())
            };
            let text = format!("HTTP/1.1 {head}\r\nConnection: close\r\n{length}\r\n{body}");
            stream.write_all(text.as_bytes()).await.unwrap();
        }
    });
    TARGET
        .with_options(&options(http))
        .understands(&["n1".into()])
        .unwrap();
    let spec = ClientSpec {
        process: 3,
        node: "n1".into(),
        address,
        nodes: Arc::new([]),
        timeout: Duration::from_secs(60),
    };
    (
        Session::new(TARGET.configure(&options(http)).unwrap(), spec),
        requests,
    )
}

/// The result, or the kind of the outcome with its code.
async fn call(session: &mut Session, name: &str, arguments: Json) -> String {
    match session.perform(&Operation::custom(name, arguments)).await {
        Outcome::Ok(Answer::Custom(result)) => result.to_string(),
        Outcome::Ok(other) => panic!("{other:?}"),
        Outcome::Fail(reason) => format!("fail {}", reason.code),
        Outcome::Info(reason) => format!("info {}", reason.code),
    }
}

fn received(mut requests: Receiver<String>) -> Vec<String> {
    std::iter::from_fn(|| requests.try_recv().ok()).collect()
}

const WITH_LOGIN: &str = "
headers: { Authorization: 'Bearer {{login.auth.access}}' }
login: { method: GET, path: '/login/{{process}}' }
operations: { buy: { method: GET, path: /buy } }";

#[tokio::test]
async fn a_login_outlives_processes_and_is_repeated_when_it_expires() {
    let script = r#"
        200 | Set-Cookie: a=1; Path=/; Domain=shop.example; Secure | Set-Cookie: b=2; Path=/other | {"auth": {"access": "t1"}}
        500 | Set-Cookie: a=; Max-Age=0 | Set-Cookie: c="x y" | 0
        401 | 0
        302 | {"auth": {"access": "t2"}}
        200 | 7"#;
    let (mut session, requests) = start(WITH_LOGIN, script).await;
    for (process, expected) in [(3, "info status-500"), (13, "fail status-401"), (13, "7")] {
        session.renumber(process);
        assert_eq!(call(&mut session, "buy", json!({})).await, expected);
    }
    assert_eq!(
        received(requests),
        [
            "/login/3",
            "/buy | authorization: Bearer t1 | cookie: a=1",
            "/buy | authorization: Bearer t1 | cookie: c=\"x y\"",
            "/login/3 | cookie: c=\"x y\"",
            "/buy | authorization: Bearer t2 | cookie: c=\"x y\"",
        ]
    );
    assert_eq!(
        session.take_new_credentials()[1][0],
        json!({ "Authorization": "Bearer t2" })
    );
}

#[tokio::test]
async fn a_failed_login_names_its_cause() {
    for (script, text, is_rejection) in [
        (
            r#"200 | {"token": "t"}"#,
            "no login.auth.access, only [login.process, login.token]",
            true,
        ),
        ("403 | locked", "status 403", true),
        ("301 | Location: /new | 0", "status 301", true),
        ("307 | Location: /login/3 | 0", "status 307", true),
        (
            "308 | Location: /new | 0\n405 | 0",
            "(redirected with status 308) returned status 405",
            true,
        ),
        ("200 | Length: none | {", "truncated", false),
        ("503 | later", "status 503", false),
    ] {
        let reason = start(WITH_LOGIN, script)
            .await
            .0
            .try_connect()
            .await
            .unwrap_err();
        assert!(reason.text.contains(text), "{reason}");
        assert_eq!(LoginState::is_rejection(&reason), is_rejection);
    }
}

#[tokio::test]
async fn headers_are_results_and_a_url_is_a_path() {
    let http = "
headers: { Key: common }
operations:
  export: { method: GET, path: /v1/exports, headers: { key: '{{args.id}}' }, answer: ['{{header.Location}}', '{{body.n}}'] }
  job: { method: GET, path: '{{args.url}}' }";
    let script = r#"
        201 | Location: jobs/1?a=b | Set-Cookie: ignored=1 | {"n": 2}
        201 | {"n": 2}
        401 | 0"#;
    let (mut session, requests) = start(http, script).await;
    for (name, arguments, expected) in [
        ("export", json!({ "id": 5 }), r#"["/v1/jobs/1?a=b",2]"#),
        ("export", json!({ "id": null }), "info bad-answer"),
        (
            "job",
            json!({ "url": "http://shop.invalid/a%20b?c" }),
            "fail refusal",
        ),
    ] {
        assert_eq!(call(&mut session, name, arguments).await, expected);
    }
    assert_eq!(
        received(requests),
        [
            "/v1/exports | key: 5",
            "/v1/exports",
            "/a%20b?c | key: common"
        ]
    );
}

#[tokio::test]
async fn a_list_is_whole_or_no_result() {
    for (next, script, result, paths) in [
        (
            "/l?p={{body.next}}",
            "200 | {\"v\":[1],\"next\":\"a&\"}\n200 | {\"v\":[],\"next\":0}\n200 | {\"v\":[2]}",
            "[1,2]",
            "/l /l?p=a%26 /l?p=0",
        ),
        (
            "{{header.Link}}",
            "200 | Link: <?p=2>; rel=next | {\"v\":[1]}\n200 | Link: </l>; rel=prev | {\"v\":[1]}",
            "[1,1]",
            "/l /l?p=2",
        ),
        (
            "{{body.next}}",
            "200 | {\"v\":[1],\"next\":\"/2\"}\n404 | 0",
            "info status-404",
            "/l /2",
        ),
        (
            "{{body.next}}",
            "200 | {\"v\":[1],\"next\":\"/l\"}",
            "info bad-answer",
            "/l",
        ),
        (
            "{{body.nxt}}",
            "200 | {\"v\":[1],\"next\":\"/2\"}",
            "info bad-answer",
            "/l",
        ),
        (
            "{{body.next}}",
            "200 | {\"items\":[1]}",
            "info bad-answer",
            "/l",
        ),
        (
            "{{body.next}}",
            r#"200 | {"v":[1],"_links":{"next":{"href":"/2"}}}"#,
            "info bad-answer",
            "/l",
        ),
        (
            "{{header.Next}}",
            r#"200 | X-Next-Page: 2 | {"v":[1]}"#,
            "info bad-answer",
            "/l",
        ),
        (
            "{{body.next}}",
            r#"200 | {"v":[1],"next_sync":7}"#,
            "[1]",
            "/l",
        ),
        ("{{body.next}}", "404 | 0", "fail refusal", "/l"),
    ] {
        let http = format!(
            "operations: {{ all: {{ method: GET, path: /l, value: /v, next: '{next}' }} }}"
        );
        let (mut session, requests) = start(&http, script).await;
        assert_eq!(
            call(&mut session, "all", json!({})).await,
            result,
            "{script}"
        );
        assert_eq!(received(requests).join(" "), paths);
    }
}

#[tokio::test]
async fn only_a_list_that_stands_still_shows_duplicates() {
    let http =
        "operations: { members: { method: GET, path: /l, value: /*/id, next: '{{header.Next}}' } }";
    let script = r#"
        200 | Next: /2 | [{"id": "2"}]
        200 | [{"id": "2"}, {"id": "1"}]
        200 | [{"id": "3"}, {"id": "2"}, {"id": "1"}]
        200 | [{"id": 1}, {"id": 1}]
        200 | [{"id": 1}, {"id": 1}]"#;
    let (mut session, _) = start(http, script).await;
    let members = Operation::Members { key: "k".into() };
    for expected in [json!([2, 1]), json!([1, 1])] {
        let expected = members.parse_answer(Some(expected)).unwrap();
        assert_eq!(session.perform(&members).await, Outcome::Ok(expected));
    }
}

#[test]
fn mistakes_have_their_path() {
    for (common, own, path, text) in [
        ("", "next: /2", "operations.a.next", "part of the response"),
        ("", "nxt: /2", "operations.a.nxt", "`next`"),
        (
            "",
            "headers: { A: '{{login.t}}' }",
            "operations.a.headers.A",
            "`login`",
        ),
        (
            "",
            "headers: { A: '{{body}}' }",
            "operations.a.headers.A",
            "not available",
        ),
        (
            "",
            "answer: 'at {{header.A}}'",
            "operations.a.answer",
            "whole string",
        ),
        (
            "login: [{ method: get, path: / }]",
            "",
            "login[0].method",
            "upper case",
        ),
        ("logon: []", "", "logon", "`login`"),
        ("login: [{ path: / }]", "", "login[0]", "method"),
        (
            "login: [{ method: GET, path: '/{{key}}' }]",
            "",
            "login[0].path",
            "not available",
        ),
    ] {
        let http = format!("{common}\noperations: {{ a: {{ method: GET, path: /, {own} }} }}");
        let error = TARGET
            .with_options(&options(&http))
            .understands(&["n1".into()])
            .unwrap_err();
        assert_eq!(error.path, format!("client.http.{path}"));
        assert!(error.message.contains(text), "{error:?}");
    }
}

#[tokio::test]
async fn a_form_is_encoded_and_sent_with_one_host_and_any_method() {
    for (template, body) in [
        ("v={{args.v}}&w=%20", "v=a%2B%26&w=%20"),
        ("{{args}}", "n=1&n=2&v=a%2B%26"),
    ] {
        let http = format!("
headers: {{ Host: shop.test, Content-Type: application/x-www-form-urlencoded, Content-Length: '1', Accept-Encoding: 'br, gzip' }}
operations: {{ a: {{ method: QUERY, path: /, body: '{template}' }} }}");
        let (mut session, requests) = start(&http, "200 | \u{feff}[1]").await;
        let arguments = json!({ "v": "a+&", "n": [1, 2], "o": null });
        assert_eq!(call(&mut session, "a", arguments).await, "[1]");
        let request = received(requests).remove(0);
        assert!(
            request.starts_with("QUERY / HTTP/1.1\r\nhost: shop.test\r\naccept-encoding: gzip\r\n"),
            "{request}"
        );
        assert_eq!(request.lines().last(), Some(body));
    }
}

#[tokio::test]
async fn a_redirected_login_is_repeated_and_its_used_fields_are_secrets() {
    let http = "
login: { method: POST, path: /login, body: ann }
operations: { a: { method: GET, path: '/{{login.user.id}}?t={{login.data.t}}' } }";
    let script = r#"
        307 | Location: /login/ | 0
        200 | {"user": {"id": "user-0123456789abcdef"}, "data": {"t": "0123456789abcdef"}}"#;
    let (mut session, requests) = start(http, script).await;
    session.try_connect().await.unwrap();
    let repeated = received(requests).remove(1);
    assert!(repeated.starts_with("POST /login/ ") && repeated.ends_with("ann"));
    assert_eq!(
        session.take_new_credentials()[0][1],
        json!({ "secret": ["0123456789abcdef"] })
    );
}

#[tokio::test]
async fn cancelled_calls_and_deep_results_are_indeterminate() {
    for (status, depth, expected) in [
        (499, 1, "info status-499"),
        (200, 100, "[["),
        (200, 127, "info bad-answer"),
        (200, 500, "info bad-answer"),
        (409, 120, "fail bad-answer"),
    ] {
        let script = format!("{status} | {}{}", "[".repeat(depth), "]".repeat(depth));
        let (mut session, _) =
            start("operations: { a: { method: GET, path: / } }", script.leak()).await;
        let outcome = call(&mut session, "a", json!({})).await;
        assert!(outcome.starts_with(expected), "{depth}: {outcome}");
    }
}

#[tokio::test]
async fn a_misplaced_cursor_is_found_at_any_depth_outside_the_items() {
    let http =
        "operations: { a: { method: GET, path: /, value: /v/*/id, next: '/?{{body.from}}' } }";
    for (script, is_whole) in [
        (r#"200 | {"v":[],"a":{"b":{"next":2}}}"#, false),
        (r#"200 | {"v":[],"a":{"From":2}}"#, false),
        (r#"200 | {"v":[],"links":[{"rel":"next"}]}"#, false),
        (
            r#"200 | {"v":{"a":{"id":1,"next":2}},"prev_cursor":1}"#,
            true,
        ),
    ] {
        let outcome = call(&mut start(http, script).await.0, "a", json!({})).await;
        assert_eq!(outcome.starts_with('['), is_whole, "{script}");
    }
}

#[tokio::test]
async fn a_redirect_that_sets_a_cookie_completes_a_login() {
    let http = "
login: { method: POST, path: /login }
operations: { a: { method: GET, path: / } }";
    for status in [301, 307, 308] {
        let script = format!("{status} | Location: /home | Set-Cookie: id=1 | 0");
        let (mut session, requests) = start(http, script.leak()).await;
        session.try_connect().await.unwrap();
        assert_eq!(received(requests).len(), 1);
    }
}

#[tokio::test]
async fn a_login_is_done_unless_its_redirect_asks_to_repeat_it() {
    let http = "
login: { method: POST, path: /login }
operations: { a: { method: GET, path: / } }";
    for (http, script, is_done) in [
        (http, "301 | Location: /home | 0", true),
        (http, "301 | Location: /login/ | 0\n200 | 0", true),
        (http, "307 | 0", true),
        (http, "307 | Location: /home | 0\n405 | 0", true),
        (http, "308 | Location: /home | 0\n404 | 0", true),
        (http, "307 | Location: /v2/login | 0\n401 | 0", false),
        (http, "308 | Location: /login/ | 0\n405 | 0", false),
        (http, "301 | Location: https://shop.test/login | 0", false),
        (
            WITH_LOGIN,
            r#"307 | Location: / | {"auth": {"access": "t"}}"#,
            true,
        ),
    ] {
        let (mut session, requests) = start(http, script).await;
        assert_eq!(session.try_connect().await.is_ok(), is_done, "{script}");
        assert_eq!(received(requests).len(), script.lines().count());
    }
}

#[tokio::test]
async fn a_body_that_a_crash_may_have_truncated_is_no_result() {
    const LOST: &str = "info connection-lost";
    let http = "operations: { a: { method: GET, path: / } }";
    let mut session = start(http, "200 | Length: none | 12").await.0;
    assert_eq!(call(&mut session, "a", json!({})).await, "12");
    let _closing = tribunal_targets::custom::http::InjectedClose::begin();
    for (own, script, expected) in [
        ("", "200 | Length: none | [1]", "[1]"),
        ("", "200 | Length: none | [1", LOST),
        ("", "200 | Length: none | 12", LOST),
        ("", "200 | Length: none |", LOST),
        ("", "204 | Length: none |", "null"),
        ("", "409 | Length: none | sold", LOST),
        ("answer: 1", "200 | Length: none |", "1"),
        ("answer: '{{body}}'", "200 | Length: none |", LOST),
        ("absent: [404]", "404 | Length: none |", "null"),
        (
            "next: '{{header.Next}}'",
            "200 | Next: /2 | [1]\n200 | Length: none |",
            LOST,
        ),
    ] {
        let http = format!("operations: {{ a: {{ method: GET, path: /, {own} }} }}");
        let outcome = call(&mut start(&http, script).await.0, "a", json!({})).await;
        assert_eq!(outcome, expected, "{own}: {script}");
    }
}

#[tokio::test]
async fn a_range_is_a_result_only_if_it_has_all_members() {
    const NEXT: &str = "next: '{{header.Next}}'";
    for (own, script, is_whole) in [
        ("", "206 | Content-Range: items 0-1/2 | [1,2]", true),
        ("", "206 | Content-Range: */0 | []", true),
        ("", "200 | Content-Range: 0-1/* | [1,2]", true),
        ("", "206 | Content-Range: 0-1/* | [1,2]", false),
        ("", "206 | Content-Range: 1-2/3 | [2,3]", false),
        ("", "200 | Content-Range: 0-1/3 | [1,2]", false),
        ("ok: [206]", "206 | Content-Range: 0-1/3 | [1,2]", false),
        (NEXT, "206 | Content-Range: 0-1/3 | [1,2]", false),
        (
            NEXT,
            "206 | Next: /2 | [1]\n206 | Content-Range: 1-1/2 | [2]",
            true,
        ),
    ] {
        let http = format!("operations: {{ members: {{ method: GET, path: /, {own} }} }}");
        let (mut session, _) = start(&http, script).await;
        let outcome = session
            .perform(&Operation::Members { key: "k".into() })
            .await;
        let code = outcome.reason().map(|reason| reason.code.as_str());
        assert_eq!(code, (!is_whole).then_some("bad-answer"), "{script}");
    }
}

#[tokio::test]
async fn a_login_that_rejects_its_old_cookie_keeps_the_others() {
    let script = r#"
        200 | Set-Cookie: session=1; Path=/ | {"auth": {"access": "t1"}}
        401 | Set-Cookie: seen=5; Path=/ | 0
        401 | 0
        200 | {"auth": {"access": "t2"}}
        200 | 7"#;
    let (mut session, requests) = start(WITH_LOGIN, script).await;
    for expected in ["fail status-401", "7"] {
        assert_eq!(call(&mut session, "buy", json!({})).await, expected);
    }
    assert_eq!(
        received(requests)[4],
        "/buy | authorization: Bearer t2 | cookie: seen=5"
    );
}

#[tokio::test]
async fn an_error_or_a_truncated_body_is_never_absent_and_ends_no_list() {
    let http = "
operations:
  get: { method: GET, path: /v, value: /v, absent: [{ missing: /v }] }
  put: { method: GET, path: /v, fail: [{ contains: busy }] }
  list: { method: GET, path: /l, value: /v, next: '/l?{{body.next}}', absent: [{ missing: /v }], fail: [{ contains: busy }] }";
    let script = r#"
        200 | {}
        200 | Length: none | {"x": 1,
        200 | Length: none | {"error": "bu
        200 | {"v": [1], "next": 2}
        200 | {}
        200 | {"v": [1], "next": 2}
        200 | {"v": [], "error": "no leader"}
        200 | {"v": [1], "next": 2}
        200 | {"v": [], "e": "busy"}
        200 | {"v": [], "e": "busy"}
        200 | {"v": [], "message": "No orders"}"#;
    let (mut session, _requests) = start(http, script).await;
    for (name, expected) in [
        ("get", "null"),
        ("get", "info connection-lost"),
        ("put", "info connection-lost"),
        ("list", "[1]"),
        ("list", "info bad-answer"),
        ("list", "info bad-answer"),
        ("list", "fail status-200"),
        ("list", "[]"),
    ] {
        assert_eq!(call(&mut session, name, json!({})).await, expected);
    }
}
