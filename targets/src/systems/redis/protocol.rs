//! Requests and replies in RESP2, the protocol that every Redis speaks unless it is asked for another
//! ("Redis serialization protocol specification").

use std::{fmt, io};

use tokio::io::{AsyncBufRead, AsyncReadExt as _};

use crate::systems::line::read_line;

/// The longest string that is read, in bytes.
const STRING_MAX: usize = 1 << 24;
/// The deepest nesting of arrays. The reply to `ROLE` has three levels.
const DEPTH_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RedisReply {
    /// A missing string or array.
    Nil,
    /// A word such as `OK` or `PONG`.
    Status(String),
    Error {
        code: String,
        text: String,
    },
    Integer(i64),
    Bytes(Vec<u8>),
    Array(Vec<Self>),
}

impl RedisReply {
    pub(super) fn is_ok(&self) -> bool {
        matches!(self, Self::Status(word) if word == "OK")
    }

    /// The text of a status, or of a string in UTF-8.
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Status(word) => Some(word),
            Self::Bytes(bytes) => std::str::from_utf8(bytes).ok(),
            _ => None,
        }
    }

    pub(super) fn items(&self) -> Option<&[Self]> {
        match self {
            Self::Array(items) => Some(items),
            _ => None,
        }
    }
}

impl fmt::Display for RedisReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("nil"),
            Self::Status(word) => f.write_str(word),
            Self::Error { code, text } => write!(f, "{code} {text}"),
            Self::Integer(number) => write!(f, "{number}"),
            Self::Bytes(bytes) => f.write_str(&String::from_utf8_lossy(bytes)),
            Self::Array(items) => {
                let items: Vec<String> = items.iter().map(Self::to_string).collect();
                write!(f, "[{}]", items.join(", "))
            }
        }
    }
}

pub(super) fn encode_request(words: &[&[u8]]) -> Vec<u8> {
    let mut request = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        request.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        request.extend_from_slice(word);
        request.extend_from_slice(b"\r\n");
    }
    request
}

/// Reads the next reply. Fails if the source ends, or does not speak RESP2.
pub(super) async fn read_reply(source: &mut (impl AsyncBufRead + Unpin)) -> io::Result<RedisReply> {
    // The arrays that have begun, outermost first, each with its final length.
    let mut open: Vec<(Vec<RedisReply>, usize)> = Vec::new();
    loop {
        let line = read_line(source).await?;
        let mut reply = match line.split_at_checked(1) {
            Some(("+", word)) => RedisReply::Status(word.to_owned()),
            Some(("-", error)) => {
                let (code, text) = error.split_once(' ').unwrap_or((error, ""));
                let (code, text) = (code.to_owned(), text.to_owned());
                RedisReply::Error { code, text }
            }
            Some((":", number)) => RedisReply::Integer(number.parse().map_err(|_| invalid(&line))?),
            Some(("$" | "*", "-1")) => RedisReply::Nil,
            Some(("$", length)) => {
                let length = length.parse::<usize>().ok().filter(|it| *it <= STRING_MAX);
                let mut bytes = vec![0; length.ok_or_else(|| invalid(&line))? + 2];
                source.read_exact(&mut bytes).await?;
                if !bytes.drain(bytes.len() - 2..).eq(*b"\r\n") {
                    return Err(invalid(&line));
                }
                RedisReply::Bytes(bytes)
            }
            Some(("*", length)) if open.len() < DEPTH_MAX => match length.parse() {
                Ok(0) => RedisReply::Array(Vec::new()),
                Ok(length) => {
                    open.push((Vec::new(), length));
                    continue;
                }
                Err(_) => return Err(invalid(&line)),
            },
            _ => return Err(invalid(&line)),
        };
        // The last item of an array completes it, and perhaps those around it.
        loop {
            let Some((mut items, length)) = open.pop() else {
                return Ok(reply);
            };
            items.push(reply);
            if items.len() < length {
                open.push((items, length));
                break;
            }
            reply = RedisReply::Array(items);
        }
    }
}

fn invalid(line: &str) -> io::Error {
    let text = format!("not a reply of Redis: {line:?}");
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {
    use tokio::io::BufReader;

    use super::*;
    use crate::target::SplitMix64;

    /// A random reply with at most `depth` levels of arrays. Appends its bytes to `wire`.
    fn random_reply(random: &mut SplitMix64, depth: usize, wire: &mut String) -> RedisReply {
        let mut send = |line: &str| wire.extend([line, "\r\n"]);
        match random.below(if depth == 0 { 5 } else { 9 }) {
            0 => {
                send(["$-1", "*-1"][random.below(2)]);
                RedisReply::Nil
            }
            1 => {
                send("+OK");
                RedisReply::Status("OK".into())
            }
            2 => {
                let text = ["", "no more memory"][random.below(2)];
                send(format!("-OOM {text}").trim_end());
                let (code, text) = ("OOM".into(), text.into());
                RedisReply::Error { code, text }
            }
            3 => {
                let number = [0, -1, i64::MIN, i64::MAX][random.below(4)];
                send(&format!(":{number}"));
                RedisReply::Integer(number)
            }
            4 => {
                let text = ["", "ä", "\r\n", "a\r\n+OK"][random.below(4)];
                send(&format!("${}\r\n{text}", text.len()));
                RedisReply::Bytes(text.into())
            }
            _ => {
                let length = random.below(4);
                send(&format!("*{length}"));
                let items = (0..length).map(|_| random_reply(random, depth - 1, wire));
                RedisReply::Array(items.collect())
            }
        }
    }

    #[tokio::test]
    async fn a_reply_is_read_to_its_end_in_chunks_of_any_size_and_no_part_of_it_is_a_reply() {
        for seed in 0..300 {
            let (mut random, mut wire) = (SplitMix64(seed), String::new());
            let reply = random_reply(&mut random, 4, &mut wire);
            let twice = wire.repeat(2);
            let mut source = BufReader::with_capacity(1 + random.below(9), twice.as_bytes());
            for _ in 0..2 {
                assert_eq!(read_reply(&mut source).await.unwrap(), reply, "{wire:?}");
            }
            for length in 0..wire.len() {
                let part = read_reply(&mut &wire.as_bytes()[..length]).await;
                assert!(part.is_err(), "{length} bytes of {wire:?}");
            }
        }
    }

    #[tokio::test]
    async fn other_protocols_and_replies_past_the_limits_are_refused() {
        let too_deep = "*1\r\n".repeat(DEPTH_MAX + 1) + ":1\r\n";
        let too_long = format!("${}\r\n", STRING_MAX + 1);
        for wire in [
            "\r\n",
            "ä\r\n",
            "HTTP/1.1 400 Bad Request\r\n",
            ":one\r\n",
            "$-2\r\n",
            "*-2\r\n",
            "$1\r\nab\r\n",
            &too_deep,
            &too_long,
        ] {
            let error = read_reply(&mut wire.as_bytes()).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{wire:?}");
        }
    }

    #[test]
    fn a_request_is_an_array_of_strings() {
        let request = encode_request(&[b"GET", b"a\r\n"]);
        assert_eq!(request, b"*2\r\n$3\r\nGET\r\n$3\r\na\r\n\r\n");
    }
}
