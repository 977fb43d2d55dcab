//! The client of RabbitMQ against servers that fail in every way.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use serde_json::Value as Json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tribunal_results::{Answer, Operation, Outcome};
use tribunal_targets::{ClientSpec, Session};

use crate::timeouts::perform;

/// What a server says when something is published.
#[derive(Clone, Copy, Debug)]
enum Says {
    Ack,
    Nack,
    /// It has no such queue.
    Returned,
    /// It ends the channel, or the connection, with a reason.
    Closed(u16, Method),
    /// A message of its queue.
    Holds(&'static str),
    /// The very message that was published.
    TheSame,
    /// Half a frame, and nothing more ever.
    Ends,
}
use Says::{Ack, Closed, Ends, Holds, Nack, Returned, TheSame};

type Method = (u16, u16);
const CHANNEL_CLOSE: Method = (20, 40);
const DECLARE: Method = (50, 10);

/// What a server does: what it says to each publication, and what to a declaration unless it agrees.
#[derive(Clone, Debug, Default)]
struct Script {
    declared: Option<Says>,
    published: Vec<Vec<Says>>,
}

fn frame(kind: u8, channel: u16, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap();
    let begin = [&[kind][..], &channel.to_be_bytes(), &length.to_be_bytes()].concat();
    [&begin, payload, &[0xCE]].concat()
}

fn method(channel: u16, (class, number): Method, arguments: &[u8]) -> Vec<u8> {
    let name = [class.to_be_bytes(), number.to_be_bytes()].concat();
    frame(1, channel, &[&name, arguments].concat())
}

fn content(channel: u16, bytes: &[u8]) -> Vec<u8> {
    let length = (bytes.len() as u64).to_be_bytes();
    let header = [&[0, 60, 0, 0][..], &length, &[0, 0]].concat();
    [frame(2, channel, &header), frame(3, channel, bytes)].concat()
}

impl Says {
    /// As it is sent on that channel, when that was published; `None` ends the connection.
    fn bytes(self, channel: u16, published: &[u8]) -> Option<Vec<u8>> {
        const FIRST: [u8; 9] = [0, 0, 0, 0, 0, 0, 0, 1, 0];
        let deliver = |bytes: &[u8]| {
            let begin = method(channel, (60, 60), &[b"\x01t", &FIRST[..], b"\0\0"].concat());
            [begin, content(channel, bytes)].concat()
        };
        Some(match self {
            Ack => method(channel, (60, 80), &FIRST),
            Nack => method(channel, (60, 120), &FIRST),
            Returned => {
                let begin = method(channel, (60, 50), b"\x01\x38\x08NO_ROUTE\0\0");
                [begin, content(channel, published)].concat()
            }
            Closed(code, by) => {
                let channel = if by == CHANNEL_CLOSE { channel } else { 0 };
                let why = [&code.to_be_bytes()[..], b"\x03why\0\0\0\0"].concat();
                method(channel, by, &why)
            }
            Holds(text) => deliver(text.as_bytes()),
            TheSame => deliver(published),
            Ends => return None,
        })
    }
}

async fn next(stream: &mut TcpStream) -> io::Result<(u16, Vec<u8>)> {
    let _kind = stream.read_u8().await?;
    let channel = stream.read_u16().await?;
    let mut payload = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut payload).await?;
    stream.read_u8().await?;
    Ok((channel, payload))
}

/// Answers as a server does, but for what the script says.
async fn serve(mut stream: TcpStream, mut script: Script) -> io::Result<()> {
    stream.read_exact(&mut [0; 8]).await?;
    stream.write_all(&method(0, (10, 10), &[0; 6])).await?;
    loop {
        let (channel, payload) = next(&mut stream).await?;
        let number = |at: usize| u16::from_be_bytes([payload[at], payload[at + 1]]);
        let said = match ((number(0), number(2)), script.declared) {
            ((60, 40), _) => {
                next(&mut stream).await?;
                let (_, published) = next(&mut stream).await?;
                let says = match script.published.is_empty() {
                    true => Vec::new(),
                    false => script.published.remove(0),
                };
                let said = says.into_iter().map(|says| says.bytes(channel, &published));
                said.collect::<Option<Vec<_>>>().map(|said| said.concat())
            }
            (DECLARE, Some(says)) => says.bytes(channel, b""),
            ((10, 11), _) => Some(method(0, (10, 30), &[0, 9, 0, 1, 0, 0, 0, 60])),
            // Of limits, and of messages that were dealt with.
            ((10, 31) | (60, 80), _) => continue,
            // A reader's name; all others may say nothing.
            ((60, 20), _) => Some(method(channel, (60, 21), b"\x02me")),
            ((class, number), _) => Some(method(channel, (class, number + 1), &[0; 9])),
        };
        let Some(said) = said else {
            return stream.write_all(&[1, 0, 1]).await;
        };
        stream.write_all(&said).await?;
    }
}

async fn outcome(script: Script, falls_silent: bool, operation: &Operation) -> Outcome {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address: SocketAddr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, script.clone()));
        }
    });
    perform(|timeout| session(address, timeout), falls_silent, operation).await
}

fn session(address: SocketAddr, timeout: Duration) -> Session {
    let target = tribunal_targets::find("rabbitmq").unwrap();
    let spec = ClientSpec {
        process: 1,
        node: "n1".into(),
        address,
        nodes: [("n1".into(), address)].into(),
        timeout,
    };
    Session::new(target.configure(&Json::Null).unwrap(), spec)
}

fn add() -> Operation {
    Operation::Add {
        key: "s".into(),
        value: 1.into(),
    }
}

fn failed(outcome: &Outcome, code: &str) -> bool {
    matches!(outcome, Outcome::Fail(reason) if reason.code == code)
}

#[tokio::test]
async fn an_addition_is_done_only_if_the_server_confirms_it() {
    let add_to = async |says: &[Says]| {
        let script = Script {
            declared: None,
            published: vec![says.to_vec()],
        };
        outcome(script, matches!(says, [] | [Returned]), &add()).await
    };
    assert_eq!(add_to(&[Ack]).await, Outcome::Ok(Answer::Done));
    assert_eq!(add_to(&[Nack]).await.reason().unwrap().code, "nack");
    let ended = add_to(&[Returned, Ack]).await;
    assert!(failed(&ended, "unroutable"), "{ended:?}");
    for says in [
        &[][..],
        &[Ends],
        &[Nack],
        &[Returned],
        &[Returned, Nack],
        &[Holds("1")],
        &[Closed(404, CHANNEL_CLOSE)],
        &[Closed(320, (10, 50))],
    ] {
        let ended = add_to(says).await;
        assert!(matches!(ended, Outcome::Info(_)), "{says:?}: {ended:?}");
    }
}

#[tokio::test]
async fn nothing_is_added_to_a_queue_that_was_not_declared() {
    for (says, code) in [
        (Closed(406, CHANNEL_CLOSE), "amqp-406"),
        (Closed(320, (10, 50)), "amqp-320"),
        (Ends, "connection-lost"),
        (Ack, "bad-answer"),
    ] {
        let script = Script {
            declared: Some(says),
            published: vec![vec![Ack]],
        };
        let ended = outcome(script, false, &add()).await;
        assert!(failed(&ended, code), "{says:?}: {ended:?}");
    }
}

#[tokio::test]
async fn a_set_is_read_up_to_the_readers_own_last_mark_or_not_at_all() {
    const OTHERS: Says = Holds(r#"{"reader":"other","last":true}"#);
    let read = async |published: &[&[Says]]| {
        let script = Script {
            declared: None,
            published: published.iter().map(|says| says.to_vec()).collect(),
        };
        let members = Operation::Members { key: "s".into() };
        let falls_silent = matches!(published.last().unwrap(), [] | [Holds(_)]);
        outcome(script, falls_silent, &members).await
    };
    let whole = Outcome::Ok(Answer::Values(vec![1.into(), 2.into(), "a".into()]));
    // The first message says that it is this reader's turn; one comes twice.
    let first = [Holds("2"), OTHERS, TheSame];
    let rest = [Holds("1"), Holds("2"), Holds("\"a\""), TheSame, Holds("7")];
    assert_eq!(read(&[&first, &rest]).await, whole);
    let nothing = Outcome::Ok(Answer::Values(Vec::new()));
    assert_eq!(read(&[&[TheSame], &[TheSame]]).await, nothing);
    for published in [
        // It is never its turn, or not all arrives.
        &[&[][..]][..],
        &[&[Holds("1"), TheSame], &[]],
        &[&[Holds("1"), TheSame], &[OTHERS]],
        &[&[Holds("1"), TheSame], &[Holds("2"), Ends]],
        &[&[Holds("1"), TheSame], &[Holds("?"), TheSame]],
        &[&[Holds("1")], &[Closed(404, CHANNEL_CLOSE)]],
    ] {
        let ended = read(published).await;
        assert!(
            matches!(ended, Outcome::Fail(_)),
            "{published:?}: {ended:?}"
        );
    }
}
