//! Conversations in each protocol: whole, in pieces, and damaged.

use std::cell::RefCell;

use RequestKind::{Handshake, Read, Uncommitted, Write};
use rand::RngExt as _;
use tribunal_results::history::request::hash_value;

use super::*;
use crate::points::PathPatterns;

#[derive(Default)]
struct TestConnection {
    parser: RequestParser,
    secret: Option<String>,
    patterns: RefCell<PathPatterns>,
    requests: Vec<ParsedRequest>,
    /// Each piece, and whether the client sent it.
    pieces: Vec<(Vec<u8>, bool)>,
}

impl TestConnection {
    fn send(&mut self, bytes: impl AsRef<[u8]>) -> &[ParsedRequest] {
        let (bytes, first) = (bytes.as_ref(), self.requests.len());
        self.pieces.push((bytes.to_vec(), true));
        let pattern_of = |path: &str| self.patterns.borrow_mut().pattern_of(path).0;
        let mask = |text: &str| match &self.secret {
            Some(secret) => text.replace(secret.as_str(), "***"),
            None => text.to_owned(),
        };
        let namer = PathNamer {
            mask: &mask,
            pattern_of: &pattern_of,
            earlier_pattern_of: &|path| self.patterns.borrow_mut().earlier_pattern_of(path),
        };
        (self.parser).read_request(bytes, &namer, &mut self.requests);
        &self.requests[first..]
    }

    fn reply(&mut self, bytes: impl AsRef<[u8]>) -> ReplyStart {
        self.pieces.push((bytes.as_ref().to_vec(), false));
        self.parser.read_reply(bytes.as_ref())
    }

    fn replay(&mut self, bytes: &[u8], is_client: bool) {
        if is_client {
            self.send(bytes);
        } else {
            self.reply(bytes);
        }
    }

    #[track_caller]
    fn check(&mut self, bytes: impl AsRef<[u8]>, name: &str, kind: RequestKind) {
        let found = self.send(bytes).iter();
        let found = Vec::from_iter(found.map(|request| (&*request.name, request.kind)));
        assert_eq!(found, [(name, kind)]);
    }

    #[track_caller]
    fn check_values(&self, words: &str) {
        let hashes = words.split_whitespace().map(str::as_bytes).map(hash_value);
        let request = self.requests.last().unwrap();
        assert_eq!(request.value_hashes, Vec::from_iter(hashes));
    }

    #[track_caller]
    fn check_actions(&self, expected: &str) {
        assert_eq!(self.requests.last().unwrap().actions().join("|"), expected);
    }

    /// Repeats the conversation in random pieces, and with random damage.
    fn check_variations(&self) {
        let rng = &mut crate::rng::stream(1, &[]);
        for round in 0..40 {
            let (mut split, mut damaged) = (Self::default(), Self::default());
            for (i, (bytes, is_client)) in self.pieces.iter().enumerate() {
                let mut rest = &bytes[..];
                while !rest.is_empty() {
                    let longest = (1 + round + rest.len() / 500 * 100).min(rest.len());
                    // The first piece shows the protocol.
                    let length = if i == 0 {
                        rest.len()
                    } else {
                        rng.random_range(1..=longest)
                    };
                    split.replay(rest.split_off(..length).unwrap(), *is_client);
                }
                let mut bytes = bytes.clone();
                let at = rng.random_range(0..bytes.len());
                match rng.random_range(0..20) {
                    0 => bytes.truncate(at),
                    1..8 => bytes[at] = rng.random(),
                    _ => {}
                }
                damaged.replay(&bytes, *is_client);
            }
            assert_eq!(
                format!("{:?}", split.requests),
                format!("{:?}", self.requests)
            );
            for request in damaged.requests {
                assert!(request.name.len() < 200 && request.value_hashes.len() <= 16);
            }
        }
    }
}

fn command(words: &str) -> String {
    let encode = |word: &str| format!("${}\r\n{word}\r\n", word.len());
    let strings = Vec::from_iter(words.split(' ').map(encode));
    format!("*{}\r\n{}", strings.len(), strings.concat())
}

fn message(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[tag][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

fn query(sql: &str) -> Vec<u8> {
    message(b'Q', format!("{sql}\0").as_bytes())
}

fn packet(sequence: u8, body: &[u8]) -> Vec<u8> {
    [&body.len().to_le_bytes()[..3], &[sequence], body].concat()
}

const CLIENT_HELLO: &[u8] = b"\x16\x03\x01\x02\0\x01\0";
const SSL_REQUEST: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x2f";

#[test]
fn statements_are_named_by_verb_and_table() {
    let cases = r#"Read | SELECT stock | /* a /* b */ from secret */ select qty from stock -- from x
        Read | SELECT stock FOR UPDATE | SELECT "s"."a" FROM "public"."Stock" s FOR NO KEY UPDATE
        Read | SELECT orders | select count(*)::numeric(9), extract(day from at) from orders
        Read | SELECT b | select (select 1 from a), x is distinct from y from b where c in (1)
        Read | SELECT a | (select * from (select x from a) t(x)) union (select * from (select 1) u)
        Read | SELECT a | with recursive t(n, m) as (select * from a), u as (select 1) select * from t
        Read | SELECT a | select 'it''s from x', E'\' from y', $q$ $$; from z $q$, '\' from a
        Read | SELECT a | with a as (select * from a) select * from a
        Read | SELECT events_* | select * from only events_2024_01
        Write | SELECT fetch_job() | select * from app.fetch_job($1)
        Write | SELECT pg_advisory_lock() | select pg_catalog.pg_advisory_lock(7)
        Read | SELECT shops | select st_x(place) from shops
        Write | SELECT settle() FROM a | select settle(v) from a
        Write | SELECT settle() FROM a | select count(app.settle(v)) from a
        Read | SELECT a | select coalesce(sum(v), 0) from a where k not in (1) and not (exists (select 1))
        Write | INSERT orders | insert into orders(a) select 1 from b on conflict do update set a = 1
        Write | UPDATE jobs | with j as (select id from jobs for update) update jobs set a = 1 from j
        Write | DELETE jobs | with j as (delete from jobs returning *) select * from j
        Write | CALL pay() | call pay('secret')
        Write | COPY a | copy a (x) from stdin
        Write | ALTER | alter user u password 'secret'
        Write | SQL | 'secret'
        Write | COMMIT PREPARED | commit prepared 'secret'
        Write | BEGIN, INSERT a, COMMIT [a] | begin; set x = 1; insert into a values ('a;b'); end;
        Write | COMMIT | commit
        Uncommitted | ROLLBACK TO SAVEPOINT | rollback to s1
        Handshake | SQL | ;
        Read | SELECT now() | SELECT now() AS now_1
        Read | SELECT now() | select current_timestamp
        Read | SELECT a | select clock_timestamp() from a
        Write | SELECT claim() | select claim(now())
        Handshake | SELECT | select 1
        Handshake | SELECT | select pg_catalog.version(), current_schema()
        Handshake | SELECT | select format_type(t.oid) from pg_type t join pg_catalog.pg_class c
        Handshake | SELECT | SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL;
        Handshake | PREPARE | prepare p as insert into a values (1)"#;
    for case in cases.lines() {
        let (expected, sql) = case.trim().rsplit_once(" | ").unwrap();
        let mut link = TestConnection::default();
        let request = &link.send(query(sql))[0];
        assert_eq!(
            format!("{:?} | {}", request.kind, request.name),
            expected,
            "{sql}"
        );
        assert!(request.kind != Handshake || request.value_hashes.is_empty());
        for end in 0..sql.len() {
            let cut = &link.send(query(&format!("{}é", &sql[..end])))[0];
            assert!(!cut.name.to_lowercase().contains("secret"));
        }
    }
}

#[test]
fn a_postgres_commit_is_named_by_its_tables() {
    let mut link = TestConnection::default();
    link.check(SSL_REQUEST, "login", Handshake);
    assert_eq!(link.reply("N"), ReplyStart::Ok);
    link.check(b"\0\0\0\x09\0\x03\0\0\0", "login", Handshake);
    link.check_actions("login|request 2 of a connection");
    link.check(message(b'p', b"secret\0"), "login", Handshake);
    link.reply(message(b'Z', b"I"));
    let (parse, sync) = (message(b'P', b"s\0update stock\0\0\0"), message(b'S', b""));
    link.check([&parse[..], &sync].concat(), "PREPARE", Handshake);
    link.check(query("start transaction"), "BEGIN", Uncommitted);
    link.check_actions("BEGIN|START");
    // This status is older than the transaction.
    link.reply(message(b'Z', b"I"));
    let bind = b"\0s\0\0\x01\0\x01\0\x03\0\0\0\x03k17\xff\xff\xff\xff\0\0\0\x04\0\0\x01\0\0\0";
    let execute = [message(b'B', bind), message(b'E', &[0; 5]), sync].concat();
    link.check(&execute, "UPDATE stock", Uncommitted);
    link.check_values("k17 256");
    let long = format!("insert into orders values (-5, 'K {}')", "x".repeat(70_000));
    link.check(query(&long), "INSERT orders", Uncommitted);
    link.check_values("-5 K");
    link.check(query("commit"), "COMMIT [orders, stock]", Write);
    link.check_actions("COMMIT|COMMIT [orders, stock]");
    link.check(query("begin; commit"), "BEGIN, COMMIT", Uncommitted);
    link.check(&execute, "UPDATE stock", Write);
    for (tags, start) in [
        ("N", ReplyStart::Interim),
        ("2G", ReplyStart::Interim),
        ("2E", ReplyStart::Error),
        ("2DC", ReplyStart::Interim),
        ("NCZ", ReplyStart::Ok),
    ] {
        let reply = Vec::from_iter(tags.bytes().flat_map(|tag| message(tag, b"x")));
        assert_eq!(link.reply(reply), start);
    }
    link.check([parse, message(b'H', b"")].concat(), "PREPARE", Handshake);
    assert_eq!(link.reply(message(b'1', b"")), ReplyStart::Ok);
    assert!(link.send(message(b'X', b"")).is_empty());
    link.check_variations();
}

#[test]
fn a_transaction_whose_start_was_missed_may_write() {
    let mut link = TestConnection::default();
    link.check(message(b'B', b"\0s\0\0\0\0\0"), "EXECUTE", Write);
    link.send(message(b'S', b""));
    link.reply(message(b'Z', b"T"));
    link.check(query("delete from a"), "DELETE a", Uncommitted);
    link.check(query("commit"), "COMMIT", Write);
}

#[test]
fn mysql_follows_autocommit_and_prepared_statements() {
    let mut link = TestConnection::default();
    let text = |sql: &str| packet(0, format!("\x03{sql}").as_bytes());
    let ok = |sequence, status| packet(sequence, &[0, 0, 0, status, 0, 0, 0]);
    link.reply(packet(0, b"\x0a8.0\0"));
    link.check(packet(1, b"\0\x02\0\0secret"), "login", Handshake);
    link.reply(ok(2, 0));
    link.check(text("\0\x01insert ignore `d`.`b`"), "INSERT b", Uncommitted);
    link.reply(ok(1, 1));
    link.check(packet(0, b"\x16update a"), "PREPARE", Handshake);
    link.reply(packet(1, b"\0\x05\0\0\0\0\0\x02\0\0\0\0"));
    let execute = b"\x17\x05\0\0\0\0\x01\0\0\0\0\x01\x02\0\xfd\0\x01\x01\x02k7";
    link.check(packet(0, execute), "UPDATE a", Uncommitted);
    link.check_values("257 k7");
    link.check(text("commit"), "COMMIT [a, b]", Write);
    link.check(text("commit"), "COMMIT", Uncommitted);
    link.check(packet(0, b"\xfa\xff\xff\xff\xff"), "UPDATE a", Uncommitted);
    link.check(text("SET autocommit=1"), "SET", Handshake);
    link.reply([1, 0, 0, 1, 2].map(|status| ok(1, status)).concat());
    link.check(packet(0, b"\xfa\x05\0\0\0"), "UPDATE a", Write);
    assert!(link.send(packet(0, b"\x19\x05\0\0\0")).is_empty());
    link.check(text(r#"select "\" from x" from a"#), "SELECT a", Read);
    assert_eq!(link.reply(packet(1, b"\xff")), ReplyStart::Error);
    link.check(text("load data infile 'f' into table a"), "LOAD a", Write);
    assert_eq!(link.reply(packet(1, b"\xfbf")), ReplyStart::Interim);
    assert!(
        link.send([text("data"), packet(1, b"")].concat())
            .is_empty()
    );
    link.check(text("delete x from a x"), "DELETE a", Write);
    link.check_variations();
}

#[test]
fn redis_commands_are_named_by_key_pattern() {
    let mut link = TestConnection::default();
    link.check(command("AUTH secret"), "AUTH", Handshake);
    link.check_values("");
    assert_eq!(link.reply("-ERR\r\n"), ReplyStart::Error);
    link.check(command("del product:k17"), "DEL product:*", Write);
    link.check(command("get user:a@b.org"), "GET user:*", Read);
    link.check(command("novel secret"), "NOVEL", Write);
    link.check(command("xread count 1 streams s 0"), "XREAD s", Read);
    let long = format!("rpush events {} 7", "x".repeat(70_000));
    link.check(command(&long), "RPUSH events", Write);
    link.check_values("7 events");
    link.check(command("eval a 0 secret"), "EVAL (script nqjs)", Write);
    let scripts = link.send(command("eval a 1 p:1") + &command("eval b 1 p:1"));
    assert_ne!(scripts[0].name, scripts[1].name);
    assert!(scripts[0].actions().contains(&"EVAL p:*".into()));
    link.check_values("1 p");
    let queued = ["multi", "lpop q", "lpop q", "set k 1"].map(command);
    assert!(link.send(queued.concat()).is_empty());
    link.check(command("exec"), "MULTI [LPOP q, SET k]", Write);
    link.check_values("1 q k");
    link.check_actions("EXEC|LPOP|LPOP q|MULTI|MULTI [LPOP q, SET k]|SET|SET k");
    link.check_variations();
}

#[test]
fn names_and_values_are_bounded() {
    let mut link = TestConnection::default();
    let words = Vec::from_iter((1..60).map(|length| "x".repeat(length)));
    for word in &words {
        link.send(command(&format!("eval {word} 1 {word}")));
    }
    assert_eq!(link.requests.last().unwrap().name, "EVAL * (script *)");
    assert_eq!(link.patterns.borrow_mut().pattern_of("/a").0, "/a");
    let request = &link.send(command(&format!("del {} k7", words.join(" "))))[0];
    assert_eq!(request.value_hashes.len(), 16);
    assert!(request.value_hashes.contains(&hash_value(b"k7")));
}

#[test]
fn http_bodies_are_skipped() {
    let mut link = TestConnection::default();
    link.check("GET /o/7?q=x HTTP/1.1\r\nA: b\r\n\r\n", "GET /o/*", Read);
    link.check_values("7 o q x");
    link.check_actions("GET|GET /o/*|GET /o/7");
    let head = |headers: &str| format!("PUT /a HTTP/1.1\r\n{headers}\r\n\r\n");
    link.check(head("Content-Length: 90000"), "PUT /a", Write);
    assert!(link.send("GET / HTTP/1.1\r\n\r\n".repeat(5000)).is_empty());
    link.check(head("Transfer-Encoding: chunked"), "PUT /a", Write);
    link.send("2\r\nk1\r\n3;x\r\n k2\r\n0\r\nA: b\r\n\r\n");
    link.check_values("k1 k2 a");
    link.send(head("Expect: 100-continue\r\nContent-Length: 9"));
    assert_eq!(link.reply("HTTP/1.1 412 No\r\n\r\n"), ReplyStart::Error);
    link.check("GET http://u:pw@h/ HTTP/1.1\r\n\r\n", "GET h/", Read);
    for byte in "HTTP/1.1 103 A\r\nB: c\r\n\r\nHTTP/1.1 100 Continue\r\n\r\n".bytes() {
        assert_eq!(link.reply([byte]), ReplyStart::Interim);
    }
    assert_eq!(link.reply("HTTP/1.1 101 Switch\r\n\r\n"), ReplyStart::Ok);
    assert_eq!(link.parser.protocol(), Protocol::Unknown);
    link.check_variations();
}

#[test]
fn a_protocol_is_found_after_stray_bytes() {
    for (request, name, protocol) in [
        (
            b"PUT /a HTTP/1.1\r\n\r\n".to_vec(),
            "PUT /a",
            Protocol::Http,
        ),
        (command("incr a").into(), "INCR a", Protocol::Redis),
        (query("update a"), "UPDATE a", Protocol::Postgres),
        (packet(0, b"\x03update a"), "UPDATE a", Protocol::Mysql),
    ] {
        let mut link = TestConnection::default();
        for stray in ["upload", "the rest of an upload", "upload"] {
            link.send(stray);
            link.check(&request, name, Write);
            assert_eq!(link.parser.protocol(), protocol);
        }
    }
}

#[test]
fn json_lines_are_named_by_their_type() {
    let mut link = TestConnection::default();
    let line =
        |name| format!(r#"{{"body":{{"entries":[{{"type":"x"}}],"type":"{name}"}}}}"#) + "\n";
    link.check(line("ask_vote").repeat(2), "ask_vote", Write);
    link.check_actions("ask_vote|request 1 of a connection");
    assert_eq!(link.send(line("vote") + &line("append")).len(), 2);
    let long = "x".repeat(70_000);
    link.check(line(&long), "request 1 of a connection", Write);
    link.check("{\"body\":1,\"type\":\"ping\"}\n", "ping", Write);
    link.check_variations();
}

#[test]
fn other_messages_are_named_by_their_start_or_position() {
    let mut link = TestConnection::default();
    for (bytes, name) in [
        (&b"\x01\x85\xa4Term"[..], "message type 1"),
        (b"\0\0\0\x04\0\x03\0\0", "request 2 of a connection"),
        (b"{\"a\":1}", "request 3 of a connection"),
        (b"set k 0 0 6\r\n", "SET"),
    ] {
        link.reply("x");
        link.check(bytes, name, Write);
    }
    link.check("secret\r\n", "request 4 of a connection", Write);
}

#[test]
fn tls_leaves_only_positions() {
    let mut links: [TestConnection; 3] = Default::default();
    links[0].check(CLIENT_HELLO, "request 1 of a connection", Handshake);
    links[1].send(SSL_REQUEST);
    links[2].reply(packet(0, b"\x0a8.0\0"));
    let negotiation = [&packet(1, &[8; 32]), CLIENT_HELLO].concat();
    links[2].check(negotiation, "login", Handshake);
    for mut link in links {
        link.reply("S");
        link.check(query("commit"), "request 2 of a connection", Write);
    }
}

#[test]
fn no_fragment_of_a_known_secret_is_named() {
    // The letters occur nowhere else in the requests, so each one in a name is a fragment.
    const ALPHABET: &[u8] = b"qwzqwzqwz7-_.:/?@+=";
    let mut rng = rand_pcg::Pcg64Mcg::new(1);
    for _ in 0..500 {
        let (mut secret, mut sent) = (String::from("q"), String::from("q"));
        let is_encoded = rng.random_bool(0.5);
        for _ in 0..rng.random_range(8..40) {
            let byte = ALPHABET[rng.random_range(0..ALPHABET.len())];
            secret.push(char::from(byte));
            match rng.random_range(0..6) {
                0 if is_encoded => sent += &format!("%{byte:02x}"),
                1 if is_encoded => sent += &format!("%{byte:02X}"),
                _ => sent.push(char::from(byte)),
            }
        }
        // The longer prefixes put the secret where a path or a key is cut.
        let prefix = "n".repeat([1, 500, 1005][rng.random_range(0..3_usize)]);
        let key = format!("{prefix}:{sent}:n");
        let key = format!("${}\r\n{key}\r\n", key.len());
        for request in [
            format!("GET /{prefix}/{sent}/n HTTP/1.1\r\n\r\n"),
            format!("*2\r\n$3\r\nGET\r\n{key}"),
            format!("*3\r\n$6\r\nOBJECT\r\n$4\r\nFREQ\r\n{key}"),
        ] {
            let mut link = TestConnection {
                secret: Some(secret.clone()),
                ..TestConnection::default()
            };
            let name = &link.send(&request)[0].name;
            assert!(!name.contains(['q', 'w', 'z', '7', '%']), "{sent}: {name}");
        }
    }
}

#[test]
fn refined_names_keep_their_earlier_ones() {
    for (request, name, earlier) in [
        (
            b"GET /v1/feed HTTP/1.1\r\n\r\n".to_vec(),
            "GET /v1/feed",
            "GET /*/*",
        ),
        (
            command("get app:stock/k7").into(),
            "GET app:stock/*",
            "GET app:*",
        ),
        (
            ["multi", "del a/1", "del b/1", "exec"]
                .map(command)
                .concat()
                .into(),
            "MULTI [DEL a/*, DEL b/*]",
            "MULTI [DEL *]",
        ),
        (
            query("begin; select f(v) from a; commit"),
            "BEGIN, SELECT f() FROM a, COMMIT [f()]",
            "BEGIN, SELECT a, COMMIT",
        ),
        (b"PUT k1 7\n".to_vec(), "PUT", "request 1 of a connection"),
        (b"stats\n".to_vec(), "STATS", "request 1 of a connection"),
        (
            b"{\"method\":\"put\"}\n".to_vec(),
            "put",
            "request 1 of a connection",
        ),
    ] {
        let mut link = TestConnection::default();
        let request = &link.send(request)[0];
        assert_eq!((&*request.name, request.earlier_name()), (name, earlier));
        assert!(request.actions().contains(&earlier.into()));
    }
}

#[test]
fn graphql_and_json_rpc_are_named_by_operation() {
    let mut link = TestConnection::default();
    link.check(
        "GET /graphql?query=%7B+me+%7D HTTP/1.1\r\n\r\n",
        "GET /graphql (query me)",
        Read,
    );
    let cases = r#"Read | /graphql (query cart) | {"query":"{ c: cart(id: \")x\") { sum } }"}
        Write | /api (mutation B: pay) | {"query":"query A { a } mutation B($i: I = {a: 1}) { pay @x }","operationName":"B"}
        Write | / (get, put) | [{"jsonrpc":"2.0","method":"put"},{"jsonrpc":"2.0","method":"get"}]
        Write | /rpc (prepare) | {"type":"prepare"}
        Write | /api (erc721_mint) | {"jsonrpc":"2.0","method":"erc721_mint"}
        Write | /orders | {"type":"book","method":"card","query":"red"}
        Write | /graphql | {"id":7}"#;
    for case in cases.lines() {
        let [kind, name, body] = Vec::from_iter(case.trim().split(" | "))[..] else {
            panic!("{case}")
        };
        let (path, size) = (name.split(' ').next().unwrap(), body.len());
        let head = format!("POST {path} HTTP/1.1\r\nContent-Length: {size}\r\n\r\n");
        link.check(
            head + body,
            &format!("POST {name}"),
            if kind == "Read" { Read } else { Write },
        );
        assert_eq!(
            link.requests.last().unwrap().is_ambiguous,
            name == "/graphql"
        );
    }
    link.check_variations();
}

#[test]
fn websocket_messages_are_named_by_operation() {
    let frame = |flags: u8, payload: &[u8]| {
        let mut frame = vec![flags, 0x80 | payload.len() as u8, 1, 2, 3, 4];
        frame.extend(
            payload
                .iter()
                .zip((1..=4).cycle())
                .map(|(byte, mask)| byte ^ mask),
        );
        frame
    };
    let mut link = TestConnection::default();
    link.send("GET / HTTP/1.1\r\nUpgrade: websocket\r\n\r\n");
    link.reply("HTTP/1.1 101");
    link.check(frame(0x81, br#"42["join",7]"#), "WebSocket join", Write);
    assert!(link.send(frame(0x01, br#"{"op":"#)).is_empty());
    link.check(frame(0x89, b""), "WebSocket control frame", Handshake);
    link.check(frame(0x80, br#""put"}"#), "WebSocket put", Write);
    assert!(link.send(frame(0x82, b"\x08\x96"))[0].is_ambiguous);
    let mut deflater = flate2::Compress::new(flate2::Compression::best(), false);
    for _ in 0..2 {
        let (plain, mut packed) = (
            br#"{"payload":{"query":"{ me }"}}"#,
            Vec::with_capacity(100),
        );
        deflater
            .compress_vec(plain, &mut packed, flate2::FlushCompress::Sync)
            .unwrap();
        link.check(
            frame(0xc1, &packed[..packed.len() - 4]),
            "WebSocket query me",
            Read,
        );
    }
    link.check_variations();
}
