//! Drafts from scripts with known results, and from damaged ones.

use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use serde_json::json;

use super::*;

/// The suites, and the notes.
fn draft(text: &str) -> anyhow::Result<String> {
    let drafted = draft_from_text(text, &[])?;
    let suites = drafted.files.into_iter().map(|file| file.text);
    Ok(join(suites.chain(drafted.notes), "\n"))
}

/// Scripts, each with the texts that its draft must have (`+`) and must lack (`-`).
const CASES: &str = r#"
B=${B:-http://h/api/v1}; curl $B/notes "${B}/x"; curl ${B}/notes; curl ${B%/}/a; curl h/$1
+ path: "/api/v1/notes"
+ exactly one URL
+ only `$NAME` and `${NAME:-default}`
- /a"

curl $B/notes>out; P=; curl "$B${P:-/v1}/a" 2>/dev/null -X DELETE; curl $B/b -d "ref=$(uuidgen)"
+ path: "/notes"
+ method: DELETE, path: "/v1/a"
+ replaced a random value
+ assumed that the variable before the path

curl h/a -H 'Host: tenant.test' -H 'Origin: http://h' -H 'X-Empty;' -H 'X-Removed:'; curl h/b -H 'Host: h'
+ host: "tenant.test"
+ dropped origin
+ "x-empty": ""
- x-removed
- host: h

A=$(curl h/notes --json '{"title":"a"}' | jq -r '.note | .ids[0].["id"]'); curl h/notes/$A
+ value: "/note/ids/0/id"

A=$(curl h/notes --json '{"title":"a"}' | jq -r '.id // .key'); curl h/notes/$A
B=$(cat id); curl h/x/$B
for i in 1 2; do
  curl h/y/$i
done
C=1 curl h/z
+ line 1: left out: the value of $A
+ line 1: left out: it uses $A
+ line 2: left out: it uses $B
+ line 4: left out: it uses $i
+ line 6: left out: an assignment must be
- guessed
- env.

curl -X GET h/a --data ''; curl h/b?x=1&y=2; curl 'h/c/[1-9]'; curl h/d -d @- <<END; curl h/e | curl h/f
+ { method: GET, path: "/a", fail: [429] }
+ `&`, `{` or `(` outside of quotes
+ a pattern or a placeholder
+ a here-document
+ a second curl command

curl h/a --json '{"title":"a","price":1.50,"big":12345678901234567890123}' -H $'X-A: \xc3\xa9'
curl h/a --json '{"title":"a","price":1.50,"big":12345678901234567890123}'
+ {"big":12345678901234567890123,"price":1.50,
+ line 1: left out: an escape

curl 'h/<b>/я' --json '{"title":"\u2028\u0085\u007f\ufffe"}'; curl h/b --json '{"a":"\u007b\u007benv.HOME}}"}'
+ /%3Cb%3E/%D1%8F
+ it contains `{{`
- HOME

curl h/db --json '{"title":"a"}'
{"id":"64af9bc1-6871","rev":"1-31742e9a"}
curl -X PUT h/db/64af9bc1-6871 --json '{"title":"b","_rev":"1-31742e9a"}'
{"id":"64af9bc1-6871","rev":"2-8c1f0a7b"}
curl -X DELETE 'h/db/64af9bc1-6871?rev=2-8c1f0a7b'
+ "_rev":"{{args.db_rev}}"
+ /db/{{args.db}}?rev={{args.db_rev}}
+ db_rev: { from: "post-db", value: "/rev" }

curl -X PUT h/demo --json '{"name":"demo","description":"a"}'; curl -X PUT h/-/demo/tags/beta --json '"1.0.0"'
+ {"description":"a{{args.value}}","name":"{{args.id}}"}
+ path: "/-/{{args.id}}/tags/beta", body: '"1.0.0"'

curl h/users --json '{"name":"ann","value":"2026-01-31"}'; curl h/users/ann
+ {"name":"ann{{args.value}}","value":"2026-01-31"}
+ /users/ann{{args.user}}
+ user: { from: "post-user", arg: value }

curl -X PUT h/db; curl h/db --json '{"title":"a"}'; curl h/db/1
+ - { method: PUT, path: "/db", ok: [200,201,204,409,412] }

curl h/login --json '{"userName":"ann","userPwd":"hunter1","more":[{"name":"password","value":"hunter2"}]}'
curl h/rpc --json '{"method":"user.login","params":["ann","hunter3"],"pairs":[["secret","hunter4"]]}'
curl 'h/a/hunter5-long?t=xhunter5-long&u=hunter1' -d 'is hunter6, hunter7' -H 'X-A: hunter8+x'
curl h/b -H 'Authorization: Bearer hunter5-long'; curl h/e -u ann:hunter6; PASSWORD=hunter7
curl other/c -b 'sid=hunter8%2Bx'; curl h/d --json '{"hunter5-long":1}'
+ "userName":"ann"
+ line 5: left out: it may hold a secret
- hunter

curl h/a -F a=b -H 'Authorization: Bearer hunter-123'; curl 'h/b?t=hunter-123' -d 'name=password&value=hunter2'
curl h/c -X PATCH --json '[{"path":"/password","value":"hunter3"}]'; curl 'h/signin?user=ann&p=hunter4'
+ user=ann
- hunter

curl h/login -d 'password=hunter1'; curl h/a -H 'Authorization: key=hunter2, user=ann'
curl h/b -H 'Authorization: ann:hunter3 x'; curl h/c -H 'Authorization: hunter x'; curl 'h/d?t=hunter2'
+ {{env.APP_AUTHORIZATION}}
- hunter

curl h/a --json '{"hook":"https://x.test/in?a=b&token=hunter-123","to":"see /in#access_token=hunter2"}'
curl h/b -d 'to=https%3A%2F%2Fx.test%2F%3Fsig%3Dhunter3'; curl h/c --json '["https://hunter-456@x.test"]'
curl h/d --json '{"hook":"https://x.test/services/hunter7AbCdEfGhIjKlMnOpQr"}'
+ https://x.test/in?a=b&token={{env.
- hunter

curl h/login -H 'X-Device: hunter1' --json '{"user":"ann","password":"hunter2","answer":"hunter3","code":481516}'
curl h/oauth/token -d 'grant_type=refresh&assertion=hunter4'; curl h/a
+ "user":"ann"
+ grant_type=refresh
- hunter
- 481516

curl h/login -d 'password=admin'; curl 'h/admin/a?key=hunter-123'
clean() {
  curl -X DELETE h/all
}
+ replaced a word that is also a secret
+ line 2: left out: a shell function
- hunter
- DELETE

curl h/a --json '{"title":"t"}'; curl h/a/1; curl -X PUT h/a/1 --json '{"title":"b"}' -H 'If-Match: "1"'
+ require: ["update-if-match"]

curl h/shares --json '{"title":"a"}'
{"id":1,"token":"hunter-123"}
curl h/shared/hunter-123
+ value: "/token"
- hunter
- env.
"#;

#[test]
fn each_script_gives_a_correct_draft_or_a_note() {
    for case in CASES.trim().split("\n\n") {
        let (expected, script): (Vec<_>, Vec<_>) =
            case.lines().partition(|line| line.starts_with(['+', '-']));
        let text = draft(&script.join("\n")).unwrap();
        for line in expected {
            assert_eq!(
                text.contains(&line[2..]),
                line.starts_with('+'),
                "{line} in {text}"
            );
        }
    }
}

/// Inserts pieces of syntax into a text, and removes characters.
fn damage(text: String) -> impl Strategy<Value = String> {
    let pieces = [
        "", "'", "\"", "\\", "$", "${", "}", "{", "}}", "$(", ")", "$'\\", "\n", " ", "/", "%",
        "%7B", "=", "&", "?", "#", ":", "[", "é", "\u{0}", "\u{85}", "\u{2028}", "\\u007b", "$A",
        " -H ", " -d ", "@BODY@", "-", "1e999",
    ];
    let edit = (
        any::<prop::sample::Index>(),
        0..3_usize,
        prop::sample::select(pieces.to_vec()),
    );
    prop::collection::vec(edit, 1..5).prop_map(move |edits| {
        let mut characters = Vec::from_iter(text.chars());
        for (place, removed, piece) in edits {
            let start = place.index(characters.len());
            characters.splice(start..characters.len().min(start + removed), piece.chars());
        }
        String::from_iter(characters)
    })
}

#[test]
fn a_damaged_file_gives_a_valid_suite_or_none() {
    let entry = |method, url, body: &str| {
        let data = json!({ "mimeType": "application/json", "text": body });
        let response = json!({ "status": 200, "content": { "text": r#"{"id":"a-long-id","token":"a-long-token"}"# } });
        json!({ "request": { "method": method, "url": url, "postData": data }, "response": response })
    };
    let entries = [
        entry("POST", "http://h/login", r#"{"password":"a"}"#),
        entry("POST", "http://h/notes", r#"{"title":"a","n":1.0}"#),
        entry("GET", "http://h/notes/a-long-id?a=b", ""),
    ];
    let mut texts = vec![json!({ "log": { "entries": entries } }).to_string(); 5];
    texts.extend(CASES.trim().split("\n\n").map(str::to_owned));
    let property = |text: String| {
        let error = draft(&text)
            .err()
            .map(|error| format!("{error:#}"))
            .unwrap_or_default();
        prop_assert!(!error.contains("not a valid suite"), "{}", error);
        Ok(())
    };
    let damaged = prop::sample::select(texts).prop_flat_map(damage);
    TestRunner::deterministic().run(&damaged, property).unwrap();
}

#[test]
fn a_long_recording_has_a_limited_number_of_operations_and_notes() {
    let script = |count| {
        join(
            (0..count).map(|number| format!("curl h/kind{number}x")),
            "\n",
        )
    };
    let text = draft(&script(300)).unwrap();
    assert!(
        text.contains("210 and 90 more: left out: a suite has at most 200"),
        "{text}"
    );
    let error = draft(&"x\n".repeat(300_000)).unwrap_err();
    assert!(error.to_string().contains("record a shorter session"));
}
