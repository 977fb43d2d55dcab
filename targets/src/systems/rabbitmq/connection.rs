//! One connection to a server, with the part of AMQP 0-9-1 that queues need: frames, methods, and
//! their arguments.
//!
//! A message is a method, a frame with the length of its content, and the content in as many frames
//! as necessary.
//!
//! No client library is used: little of the protocol is needed, and the client must know for
//! certain whether any part of a message was sent. Libraries that reconnect and republish by
//! themselves hide that.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncRead, AsyncReadExt as _, BufReader};
use tokio::net::TcpStream;
use tribunal_results::Reason;

use crate::target::{Failure, peek_readable, write_request};

/// The name and password of clients.
pub(super) const USER: (&str, &str) = ("guest", "guest");

#[derive(Debug)]
pub(super) struct AmqpConnection {
    stream: BufReader<TcpStream>,
}

/// Builds the failure for a message that the client did not expect. The failure is always
/// indeterminate, even if the message closes the channel and gives a reason.
pub(super) fn unexpected_message(message: &AmqpMessage) -> Failure {
    let mut arguments = message.arguments.clone();
    let closes = matches!(
        message.method,
        AmqpMethod::CLOSE | AmqpMethod::CHANNEL_CLOSE
    );
    let reason = closes.then(|| (arguments.take_u16(), arguments.take_short_string()));
    Failure::Unknown(match reason {
        Some((Some(code), Some(text))) => Reason::new(format!("amqp-{code}"), text),
        _ if message.method == AmqpMethod::NACK => {
            Reason::new("nack", "the broker did not confirm the message")
        }
        _ => {
            let AmqpMethod(class, method) = message.method;
            let content = String::from_utf8_lossy(&message.content);
            let text = format!("unexpected AMQP method {class}.{method} {content}");
            Reason::new("bad-answer", text.trim_end())
        }
    })
}

impl AmqpConnection {
    /// Connects, and logs in.
    pub(super) async fn open(address: SocketAddr) -> Result<Self, Reason> {
        let no_connection = |e: io::Error| Reason::new("no-connection", format!("{address}: {e}"));
        let stream = TcpStream::connect(address).await.map_err(no_connection)?;
        stream.set_nodelay(true).map_err(no_connection)?;
        let mut connection = Self {
            stream: BufReader::new(stream),
        };
        connection.handshake().await.map_err(Failure::reason)?;
        Ok(connection)
    }

    async fn handshake(&mut self) -> Result<(), Failure> {
        // The handshake: protocol header, start (login), tune (limits), open (virtual host).
        self.send_bytes(PROTOCOL_HEADER).await?;
        self.expect_method(0, AmqpMethod::START).await?;
        let secret = format!("\0{}\0{}", USER.0, USER.1);
        let login = MethodArguments::default()
            .put_table(&[])
            .put_short_string("PLAIN");
        let login = login
            .put_long_string(secret.as_bytes())
            .put_short_string("en_US");
        self.send_method(0, AmqpMethod::START_OK, &login).await?;
        let mut offered = self.expect_method(0, AmqpMethod::TUNE).await?;
        let limits = (offered.arguments.take_u16(), offered.arguments.take_u32());
        let (Some(channels), Some(frame)) = limits else {
            return Err(unexpected_message(&offered));
        };
        // Disable heartbeats: callers apply a timeout to each request.
        let tuning = MethodArguments::default()
            .put_u16(channels)
            .put_u32(frame)
            .put_u16(0);
        self.send_method(0, AmqpMethod::TUNE_OK, &tuning).await?;
        let host = MethodArguments::default()
            .put_short_string("/")
            .put_short_string("")
            .put_u8(0);
        self.call_method(0, AmqpMethod::OPEN, &host).await?;
        Ok(())
    }

    /// Sends bytes. The error says whether some of them may have arrived.
    pub(super) async fn send_bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        write_request(self.stream.get_mut(), bytes).await
    }

    pub(super) async fn send_method(
        &mut self,
        channel: u16,
        method: AmqpMethod,
        arguments: &MethodArguments,
    ) -> Result<(), Failure> {
        self.send_bytes(&encode_method(channel, method, arguments))
            .await
    }

    /// Sends a method, and waits for its `-ok` reply, which has the next method number.
    pub(super) async fn call_method(
        &mut self,
        channel: u16,
        method: AmqpMethod,
        arguments: &MethodArguments,
    ) -> Result<AmqpMessage, Failure> {
        self.send_method(channel, method, arguments).await?;
        let AmqpMethod(class, number) = method;
        self.expect_method(channel, AmqpMethod(class, number + 1))
            .await
    }

    /// Reads the next message, which must be this method.
    pub(super) async fn expect_method(
        &mut self,
        channel: u16,
        method: AmqpMethod,
    ) -> Result<AmqpMessage, Failure> {
        let message = self.next_message().await?;
        match message.method == method && message.channel == channel {
            true => Ok(message),
            false => Err(unexpected_message(&message)),
        }
    }

    pub(super) async fn next_message(&mut self) -> Result<AmqpMessage, Failure> {
        read_message(&mut self.stream).await.map_err(Failure::lost)
    }

    /// Whether nothing is waiting to be read. Between requests, any input means that the connection
    /// is closing.
    pub(super) fn is_idle(&mut self) -> bool {
        self.stream.buffer().is_empty() && peek_readable(self.stream.get_ref()).is_pending()
    }
}

/// The first bytes of a client: the protocol and its version.
pub(super) const PROTOCOL_HEADER: &[u8] = b"AMQP\0\0\x09\x01";
/// The maximum size of a frame that the client reads, in bytes. It is above the frame size that
/// servers propose in the handshake.
const FRAME_MAX: usize = 1 << 20;
/// The longest content that is read, in bytes.
const CONTENT_MAX: u64 = 1 << 20;
/// The maximum payload of a body frame: every server accepts frames of 4096 bytes.
const BODY_FRAME_MAX: usize = 4_096 - 8;
/// The last byte of each frame.
const FRAME_END: u8 = 0xCE;

/// The types of frames.
const METHOD: u8 = 1;
const HEADER: u8 = 2;
const BODY: u8 = 3;
const HEARTBEAT: u8 = 8;

/// A method: its class, and its number in the class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AmqpMethod(pub(super) u16, pub(super) u16);

impl AmqpMethod {
    pub(super) const START: Self = Self(10, 10);
    pub(super) const START_OK: Self = Self(10, 11);
    pub(super) const TUNE: Self = Self(10, 30);
    pub(super) const TUNE_OK: Self = Self(10, 31);
    pub(super) const OPEN: Self = Self(10, 40);
    /// The server ends the connection.
    pub(super) const CLOSE: Self = Self(10, 50);
    pub(super) const CHANNEL_OPEN: Self = Self(20, 10);
    /// Either side ends a channel.
    pub(super) const CHANNEL_CLOSE: Self = Self(20, 40);
    pub(super) const CHANNEL_CLOSE_OK: Self = Self(20, 41);
    pub(super) const DECLARE: Self = Self(50, 10);
    pub(super) const QOS: Self = Self(60, 10);
    pub(super) const CONSUME: Self = Self(60, 20);
    pub(super) const PUBLISH: Self = Self(60, 40);
    /// The server returns a published message, because the message could not be routed to any queue.
    pub(super) const RETURN: Self = Self(60, 50);
    pub(super) const DELIVER: Self = Self(60, 60);
    /// A client has processed a message, or a server has accepted one.
    pub(super) const ACK: Self = Self(60, 80);
    const NACK: Self = Self(60, 120);
    pub(super) const SELECT: Self = Self(85, 10);

    const fn has_content(self) -> bool {
        matches!(self, Self::RETURN | Self::DELIVER)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AmqpMessage {
    pub(super) channel: u16,
    pub(super) method: AmqpMethod,
    pub(super) arguments: MethodArguments,
    /// Empty for methods without content.
    pub(super) content: Vec<u8>,
}

/// The arguments of a method, which are written and read in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MethodArguments(Vec<u8>);

impl MethodArguments {
    pub(super) fn put_u8(mut self, value: u8) -> Self {
        self.0.push(value);
        self
    }

    pub(super) fn put_u16(mut self, value: u16) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub(super) fn put_u32(mut self, value: u32) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub(super) fn put_u64(mut self, value: u64) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    /// Writes a short string. At most 255 bytes of the text are written.
    pub(super) fn put_short_string(mut self, text: &str) -> Self {
        let bytes = text.as_bytes();
        let length = u8::try_from(bytes.len()).unwrap_or(u8::MAX);
        self.0.push(length);
        self.0.extend(&bytes[..usize::from(length)]);
        self
    }

    pub(super) fn put_long_string(self, bytes: &[u8]) -> Self {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let mut arguments = self.put_u32(length);
        arguments.0.extend(bytes);
        arguments
    }

    pub(super) fn put_table(self, fields: &[(&str, TableValue<'_>)]) -> Self {
        let written = fields
            .iter()
            .fold(Self::default(), |table, (name, field)| match field {
                TableValue::Text(text) => table
                    .put_short_string(name)
                    .put_u8(b'S')
                    .put_long_string(text.as_bytes()),
                TableValue::Flag(flag) => table
                    .put_short_string(name)
                    .put_u8(b't')
                    .put_u8(u8::from(*flag)),
                TableValue::Count(count) => {
                    table.put_short_string(name).put_u8(b'I').put_u32(*count)
                }
            });
        self.put_long_string(&written.0)
    }

    fn take_bytes<const N: usize>(&mut self) -> Option<[u8; N]> {
        let chunk = *self.0.first_chunk::<N>()?;
        self.0.drain(..N);
        Some(chunk)
    }

    pub(super) fn take_u16(&mut self) -> Option<u16> {
        self.take_bytes().map(u16::from_be_bytes)
    }

    pub(super) fn take_u32(&mut self) -> Option<u32> {
        self.take_bytes().map(u32::from_be_bytes)
    }

    pub(super) fn take_u64(&mut self) -> Option<u64> {
        self.take_bytes().map(u64::from_be_bytes)
    }

    pub(super) fn take_short_string(&mut self) -> Option<String> {
        let [length] = self.take_bytes()?;
        let length = usize::from(length);
        let text = String::from_utf8(self.0.get(..length)?.to_vec()).ok()?;
        self.0.drain(..length);
        Some(text)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum TableValue<'a> {
    Text(&'a str),
    Flag(bool),
    /// An integer value. It must be at most 2³¹ − 1, since it is encoded as a signed 32-bit number.
    Count(u32),
}

fn encode_method(channel: u16, method: AmqpMethod, arguments: &MethodArguments) -> Vec<u8> {
    let AmqpMethod(class, number) = method;
    let prefix = MethodArguments::default().put_u16(class).put_u16(number);
    encode_frame(
        METHOD,
        channel,
        &[prefix.0.as_slice(), &arguments.0].concat(),
    )
}

/// Encodes the frames that publish a persistent message to `queue`. The server sends the message
/// back if the queue does not exist.
pub(super) fn encode_publish(channel: u16, queue: &str, content: &[u8]) -> Vec<u8> {
    const MANDATORY: u8 = 1;
    /// The only property: the persistent delivery mode.
    const PERSISTENT: (u16, u8) = (1 << 12, 2);
    let route = MethodArguments::default()
        .put_u16(0)
        .put_short_string("")
        .put_short_string(queue);
    let header = MethodArguments::default()
        .put_u16(AmqpMethod::PUBLISH.0)
        .put_u16(0)
        .put_u64(content.len() as u64)
        .put_u16(PERSISTENT.0)
        .put_u8(PERSISTENT.1);
    let mut frames = encode_method(channel, AmqpMethod::PUBLISH, &route.put_u8(MANDATORY));
    frames.extend(encode_frame(HEADER, channel, &header.0));
    for piece in content.chunks(BODY_FRAME_MAX) {
        frames.extend(encode_frame(BODY, channel, piece));
    }
    frames
}

fn encode_frame(kind: u8, channel: u16, payload: &[u8]) -> Vec<u8> {
    let prefix = MethodArguments::default().put_u8(kind).put_u16(channel);
    prefix.put_long_string(payload).put_u8(FRAME_END).0
}

fn protocol_error(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("not AMQP: {problem}"))
}

/// Reads the server's next message, with its content.
pub(super) async fn read_message(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<AmqpMessage> {
    let (channel, payload) = read_frame(stream, METHOD).await?;
    let mut arguments = MethodArguments(payload);
    let name = (arguments.take_u16(), arguments.take_u16());
    let (Some(class), Some(number)) = name else {
        return Err(protocol_error(
            "a method frame lacks its class and method ids",
        ));
    };
    let method = AmqpMethod(class, number);
    let content = match method.has_content() {
        true => read_content(stream, channel).await?,
        false => Vec::new(),
    };
    Ok(AmqpMessage {
        channel,
        method,
        arguments,
        content,
    })
}

/// Reads the content that follows a method. Only one channel is used at a time.
async fn read_content(stream: &mut (impl AsyncRead + Unpin), channel: u16) -> io::Result<Vec<u8>> {
    let (frame_channel, header) = read_frame(stream, HEADER).await?;
    let mut header = MethodArguments(header);
    let (_class, _weight) = (header.take_u16(), header.take_u16());
    let length = header.take_u64();
    let length = length.filter(|length| frame_channel == channel && *length <= CONTENT_MAX);
    let length = length.ok_or_else(|| protocol_error("invalid content header"))?;
    let mut content = Vec::new();
    while (content.len() as u64) < length {
        let (frame_channel, piece) = read_frame(stream, BODY).await?;
        if frame_channel != channel || piece.is_empty() {
            return Err(protocol_error(
                "a body frame is empty or arrived on the wrong channel",
            ));
        }
        content.extend(piece);
    }
    match content.len() as u64 == length {
        true => Ok(content),
        false => Err(protocol_error("more content than the header announced")),
    }
}

/// Reads the next frame, which must be of this type, and returns its channel and payload.
async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
    expected: u8,
) -> io::Result<(u16, Vec<u8>)> {
    loop {
        // A frame is its type, channel and payload length, the payload, and a frame-end byte.
        let kind = stream.read_u8().await?;
        let channel = stream.read_u16().await?;
        let length = stream.read_u32().await? as usize;
        if length > FRAME_MAX || ![METHOD, HEADER, BODY, HEARTBEAT].contains(&kind) {
            return Err(protocol_error("invalid frame header"));
        }
        let mut payload = vec![0; length];
        stream.read_exact(&mut payload).await?;
        if stream.read_u8().await? != FRAME_END {
            return Err(protocol_error("missing frame-end byte"));
        }
        match kind {
            HEARTBEAT => {}
            kind if kind == expected => return Ok((channel, payload)),
            _ => return Err(protocol_error("unexpected frame type")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(bytes: &[u8]) -> io::Result<AmqpMessage> {
        read_message(&mut &*bytes).await
    }

    fn delivery(pieces: &[&[u8]], length: u64) -> Vec<u8> {
        let header = MethodArguments::default()
            .put_u16(60)
            .put_u16(0)
            .put_u64(length);
        let mut frames = encode_method(
            2,
            AmqpMethod::DELIVER,
            &MethodArguments::default().put_short_string("tag"),
        );
        frames.extend(encode_frame(HEARTBEAT, 0, b""));
        frames.extend(encode_frame(HEADER, 2, &header.put_u16(0).0));
        let pieces = pieces.iter().map(|piece| encode_frame(BODY, 2, piece));
        frames.extend(pieces.flatten());
        frames
    }

    #[tokio::test]
    async fn a_message_is_read_with_all_of_its_content() {
        let mut message = read(&delivery(&[b"ab", b"c"], 3)).await.unwrap();
        assert_eq!((message.channel, message.method), (2, AmqpMethod::DELIVER));
        assert_eq!(
            message.arguments.take_short_string().as_deref(),
            Some("tag")
        );
        assert_eq!(message.content, b"abc");
        let empty = read(&delivery(&[], 0)).await.unwrap();
        assert_eq!(empty.content, b"");
        for wrong in [
            delivery(&[b"ab"], 3),
            delivery(&[b"abcd"], 3),
            delivery(&[b""], 3),
            delivery(&[], CONTENT_MAX + 1),
        ] {
            assert!(read(&wrong).await.is_err());
        }
    }

    #[tokio::test]
    async fn what_is_no_frame_is_refused() {
        let fine = encode_method(
            0,
            AmqpMethod::CLOSE,
            &MethodArguments::default().put_u16(320),
        );
        assert_eq!(read(&fine).await.unwrap().method, AmqpMethod::CLOSE);
        for place in [0, fine.len() - 1] {
            let mut wrong = fine.clone();
            wrong[place] ^= 1;
            assert!(read(&wrong).await.is_err(), "{place}");
        }
        assert!(read(&fine[..fine.len() - 1]).await.is_err());
        assert!(read(PROTOCOL_HEADER).await.is_err());
        assert!(read(&encode_frame(METHOD, 0, &[0, 10, 0])).await.is_err());
        assert!(read(&encode_frame(BODY, 0, &[0, 10, 0, 10])).await.is_err());
    }

    #[test]
    fn long_content_is_sent_in_pieces_that_every_server_takes() {
        let content = vec![b'x'; BODY_FRAME_MAX + 1];
        let frames = encode_publish(1, "q", &content);
        let [short, long] =
            [encode_publish(1, "q", b""), encode_publish(1, "q", b"x")].map(|frames| frames.len());
        let per_frame = long - short - 1;
        assert_eq!(frames.len(), short + content.len() + 2 * per_frame);
    }
}
