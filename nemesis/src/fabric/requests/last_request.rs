//! Names each message of a connection after the request that it is, or that it follows.

use tribunal_results::NodeId;

use crate::fabric::messages::Message;

#[derive(Debug, Default)]
pub(super) struct LastRequest {
    /// The names of the request and of its replies, if the protocol is known.
    names: Option<(String, String)>,
    first_byte: u8,
    unanswered: u32,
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
        Message {
            from: link.0,
            to: link.1,
            name: self
                .names
                .as_ref()
                .map_or("request", |(request, _)| request),
            request_byte: self.first_byte,
            is_reply: false,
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
        Message {
            from: link.0,
            to: link.1,
            is_reply,
            name: self.names.as_ref().map_or("reply", |(_, reply)| reply),
            request_byte: self.first_byte,
            bytes,
        }
    }
}
