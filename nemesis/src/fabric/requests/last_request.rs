//! Names each message of a connection after the request that it is, or that it follows.

use tribunal_results::NodeId;

use crate::fabric::messages::Message;

/// More reads in a row than a request or a reply takes belong to a stream.
const MESSAGE_READS_MAX: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct LastRequest {
    /// The names of the request and of its replies, if the protocol is known.
    names: Option<(String, String)>,
    first_byte: u8,
    unanswered: u32,
    /// The reads from the client since the last from the server, and the reverse.
    reads_in_a_row: (u32, u32),
}

impl LastRequest {
    pub(super) fn set_name(&mut self, name: Option<&String>) {
        if name != self.names.as_ref().map(|(request, _)| request) {
            self.names = name.map(|name| (name.clone(), format!("reply to {name}")));
        }
    }

    /// Reads bytes from the client. `link` is their sender and their receiver.
    pub(super) fn read_request<'a>(
        &'a mut self,
        link: (&'a NodeId, &'a NodeId),
        bytes: &'a [u8],
    ) -> Message<'a> {
        self.first_byte = bytes
            .first()
            .copied()
            .filter(|_| self.names.is_none())
            .unwrap_or(0);
        self.unanswered = self.unanswered.saturating_add(1);
        self.reads_in_a_row = (self.reads_in_a_row.0.saturating_add(1), 0);
        Message {
            from: link.0,
            to: link.1,
            name: self
                .names
                .as_ref()
                .map_or("request", |(request, _)| request),
            request_byte: self.first_byte,
            is_reply: false,
            is_streamed: self.reads_in_a_row.0 > MESSAGE_READS_MAX,
            bytes,
        }
    }

    /// Reads bytes from the server.
    pub(super) fn read_reply<'a>(
        &'a mut self,
        link: (&'a NodeId, &'a NodeId),
        bytes: &'a [u8],
    ) -> Message<'a> {
        let is_reply = self.unanswered > 0;
        self.unanswered = self.unanswered.saturating_sub(1);
        self.reads_in_a_row = (0, self.reads_in_a_row.1.saturating_add(1));
        let is_streamed = !is_reply && self.reads_in_a_row.1 > MESSAGE_READS_MAX;
        // Streams have no name, since some have begun before anyone observed them.
        let names = self.names.as_ref().filter(|_| !is_streamed);
        Message {
            from: link.0,
            to: link.1,
            is_reply,
            is_streamed,
            name: names.map_or("reply", |(_, reply)| reply),
            request_byte: self.first_byte,
            bytes,
        }
    }
}
