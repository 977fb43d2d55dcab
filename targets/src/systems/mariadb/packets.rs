//! Packets and statements of MySQL's client/server protocol, version 4.1, as text.

use std::io;
use std::pin::Pin;
use std::task::{Context, Waker};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};

use crate::systems::sql::SqlRow;

/// A packet of this length is continued by the next one.
const PACKET_MAX: usize = (1 << 24) - 1;
/// The longest message that is read, in bytes.
pub(super) const MESSAGE_MAX: usize = 1 << 26;

/// The first bytes of the server's messages.
pub(super) const OK: u8 = 0x00;
pub(super) const END: u8 = 0xfe;
const ERROR: u8 = 0xff;
const NULL: u8 = 0xfb;

/// The first bytes of commands.
const QUIT: u8 = 0x01;
const QUERY: u8 = 0x03;

/// The status flag that announces the result of another statement.
const MORE_RESULTS: u16 = 0x0008;

#[derive(Debug, thiserror::Error)]
pub(crate) enum MySqlError {
    /// The server's answer. The connection can be used again.
    #[error("{message} (error {code})")]
    Server { code: u16, message: String },
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub(super) fn malformed() -> io::Error {
    let text = "the server's answer is not in MySQL's protocol";
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// The rest of a message, from which fields are taken.
pub(super) struct MessageFields<'a>(pub(super) &'a [u8]);

impl<'a> MessageFields<'a> {
    pub(super) fn bytes(&mut self, count: usize) -> io::Result<&'a [u8]> {
        self.0.split_off(..count).ok_or_else(malformed)
    }

    /// A number of `width` bytes, the lowest first.
    pub(super) fn number(&mut self, width: usize) -> io::Result<u64> {
        let bytes = self.bytes(width)?.iter().rev();
        Ok(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// The bytes before the next zero, or all if there is none.
    pub(super) fn terminated(&mut self) -> &'a [u8] {
        let mut parts = self.0.splitn(2, |byte| *byte == 0);
        let field = parts.next().unwrap_or_default();
        self.0 = parts.next().unwrap_or_default();
        field
    }

    /// A number whose first byte tells its width; `None` for null.
    fn length(&mut self) -> io::Result<Option<u64>> {
        match self.number(1)? as u8 {
            NULL => Ok(None),
            0xfc => self.number(2).map(Some),
            0xfd => self.number(3).map(Some),
            0xfe => self.number(8).map(Some),
            small => Ok(Some(small.into())),
        }
    }

    fn cell(&mut self) -> io::Result<Option<String>> {
        let Some(length) = self.length()? else {
            return Ok(None);
        };
        let bytes = self.bytes(length.try_into().map_err(|_| malformed())?)?;
        Ok(Some(String::from_utf8_lossy(bytes).into_owned()))
    }
}

pub(super) trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

pub(super) struct PacketStream {
    socket: BufReader<Box<dyn Socket>>,
    /// The number of the next packet. Both sides count together, from 0 for each command.
    sequence: u8,
}

impl PacketStream {
    pub(super) fn new(socket: Box<dyn Socket>) -> Self {
        Self {
            socket: BufReader::new(socket),
            sequence: 0,
        }
    }

    pub(super) async fn send(&mut self, message: &[u8]) -> io::Result<()> {
        let mut packets = Vec::with_capacity(message.len() + 4);
        for start in (0..=message.len()).step_by(PACKET_MAX) {
            let part = &message[start..message.len().min(start + PACKET_MAX)];
            packets.extend((part.len() as u32 | u32::from(self.sequence) << 24).to_le_bytes());
            packets.extend(part);
            self.sequence = self.sequence.wrapping_add(1);
        }
        self.socket.write_all(&packets).await
    }

    /// The next message, unless it reports an error.
    pub(super) async fn receive(&mut self) -> Result<Vec<u8>, MySqlError> {
        let mut message = Vec::new();
        loop {
            let header = self.socket.read_u32_le().await.map_err(closed)?;
            let (start, length) = (message.len(), header as usize & PACKET_MAX);
            if (header >> 24) as u8 != self.sequence {
                let text = "the server ends the connection, or does not speak MySQL's protocol";
                return Err(io::Error::new(io::ErrorKind::InvalidData, text).into());
            }
            if start + length > MESSAGE_MAX {
                return Err(io::Error::other("a row is longer than 64 MiB").into());
            }
            self.sequence = self.sequence.wrapping_add(1);
            message.resize(start + length, 0);
            let read = self.socket.read_exact(&mut message[start..]).await;
            if read.map_err(closed)? < PACKET_MAX {
                break;
            }
        }
        let Some((&ERROR, error)) = message.split_first() else {
            return Ok(message);
        };
        let mut fields = MessageFields(error);
        let code = fields.number(2)? as u16;
        // The SQL state, such as `#40001`, is missing before the login.
        if fields.0.starts_with(b"#") {
            fields.bytes(6)?;
        }
        let message = String::from_utf8_lossy(fields.0).into_owned();
        Err(MySqlError::Server { code, message })
    }

    /// Runs one or more statements, and returns the rows of the first.
    pub(super) async fn query(&mut self, statements: &str) -> Result<Vec<SqlRow>, MySqlError> {
        self.sequence = 0;
        let command = [&[QUERY], statements.as_bytes()].concat();
        self.send(&command).await?;
        let mut first = None;
        loop {
            let (rows, status) = self.receive_result().await?;
            first.get_or_insert(rows);
            if status & MORE_RESULTS == 0 {
                return Ok(first.unwrap_or_default());
            }
        }
    }

    /// The rows of one statement, and the status flags after it.
    async fn receive_result(&mut self) -> Result<(Vec<SqlRow>, u16), MySqlError> {
        let first = self.receive().await?;
        let mut fields = MessageFields(&first);
        let columns = fields.length()?.ok_or_else(malformed)?;
        if columns == u64::from(OK) {
            let (_changed_rows, _last_id) = (fields.length()?, fields.length()?);
            return Ok((Vec::new(), fields.number(2)? as u16));
        }
        for _description in 0..columns {
            self.receive().await?;
        }
        end_status(&self.receive().await?).ok_or_else(malformed)?;
        let mut rows = Vec::new();
        loop {
            let message = self.receive().await?;
            if let Some(status) = end_status(&message) {
                return Ok((rows, status));
            }
            let mut fields = MessageFields(&message);
            let cells = (0..columns).map(|_| fields.cell());
            rows.push(cells.collect::<io::Result<_>>()?);
        }
    }

    /// Says goodbye, if that needs no waiting. Otherwise the server logs an aborted connection.
    pub(super) fn quit(&mut self) {
        let mut context = Context::from_waker(Waker::noop());
        let _unsent = Pin::new(&mut self.socket).poll_write(&mut context, &[1, 0, 0, 0, QUIT]);
    }
}

/// The status flags, if the message ends the columns or the rows. A row that begins with the same
/// byte is longer.
fn end_status(message: &[u8]) -> Option<u16> {
    match message {
        [END, _, _, low, high] => Some(u16::from_le_bytes([*low, *high])),
        _ => None,
    }
}

fn closed(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::new(error.kind(), "connection closed"),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The packets of a server's answer to a command.
    fn packets(messages: &[&[u8]]) -> Vec<u8> {
        let numbered = messages.iter().zip(1_u32..);
        let packet = |(message, number): (&&[u8], u32)| {
            let header = (message.len() as u32 | number << 24).to_le_bytes();
            [&header, *message].concat()
        };
        numbered.flat_map(packet).collect()
    }

    async fn query(answer: &[u8]) -> Result<Vec<SqlRow>, MySqlError> {
        let socket = tokio::io::join(io::Cursor::new(answer.to_vec()), tokio::io::sink());
        PacketStream::new(Box::new(socket)).query("…").await
    }

    const LAST: &[u8] = &[END, 0, 0, 2, 0];
    const NOT_LAST: &[u8] = &[END, 0, 0, 10, 0];
    const DONE: &[u8] = &[OK, 0xfc, 1, 1, 0, 2, 0, 0, 0];
    const DEADLOCK: &[u8] = b"\xff\xbd\x04#40001Deadlock";

    #[tokio::test]
    async fn the_rows_of_the_first_statement_count_only_if_all_results_are_complete() {
        let long = [b"\xfc\x2c\x01".as_slice(), &[b'x'; 300], b"\0"].concat();
        let rows: [&[u8]; 3] = [b"\x02\xc3\xa4\xfb", &long, b"\0\x011"];
        let columns: [&[u8]; 4] = [&[2], b"a", b"b", LAST];
        let answer = packets(&[&columns[..], &rows, &[NOT_LAST, DONE]].concat());
        let text = |text: &str| Some(text.to_owned());
        let expected = [
            [text("ä"), None],
            [text(&"x".repeat(300)), text("")],
            [text(""), text("1")],
        ];
        assert_eq!(query(&answer).await.unwrap(), expected);
        for length in 0..answer.len() {
            let part = query(&answer[..length]).await;
            assert!(matches!(part, Err(MySqlError::Io(_))), "{length}: {part:?}");
        }
    }

    #[tokio::test]
    async fn an_error_ends_the_answer_wherever_it_comes() {
        let messages: [&[u8]; 5] = [&[1], b"a", LAST, b"\x011", NOT_LAST];
        for before in 0..=messages.len() {
            let answer = packets(&[&messages[..before], &[DEADLOCK]].concat());
            let error = query(&answer).await.unwrap_err();
            assert_eq!(error.to_string(), "Deadlock (error 1213)", "after {before}");
        }
    }

    #[tokio::test]
    async fn a_packet_out_of_turn_or_of_another_form_is_no_answer() {
        let mut unasked = packets(&[DEADLOCK]);
        unasked[3] = 0;
        let short_row = packets(&[&[2], b"a", b"b", LAST, b"\x011", LAST]);
        let http = b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec();
        for answer in [
            unasked,
            short_row,
            http,
            packets(&[b""]),
            packets(&[&[NULL]]),
        ] {
            let result = query(&answer).await;
            assert!(matches!(result, Err(MySqlError::Io(_))), "{result:?}");
        }
    }

    #[tokio::test]
    async fn messages_around_the_length_of_a_packet_arrive_whole() {
        let (near, far) = tokio::io::duplex(1 << 20);
        let mut near = PacketStream::new(Box::new(near));
        let mut far = PacketStream::new(Box::new(far));
        for length in [0, PACKET_MAX - 1, PACKET_MAX, PACKET_MAX + 1] {
            let message = vec![7; length];
            let (sent, received) = tokio::join!(near.send(&message), far.receive());
            sent.unwrap();
            assert!(received.unwrap() == message, "{length}");
        }
    }
}
