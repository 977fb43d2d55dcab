//! The name server of a container, at the address that Docker's has.
//!
//! The container routes that address to the switch, which answers on its own thread. No socket is
//! bound in the container, so its programs can bind port 53 themselves, and no link rule affects a
//! lookup. Queries are never forwarded. A name resolves whether or not its node is running.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use simple_dns::rdata::{A, PTR, RData};
use simple_dns::{CLASS, Name, OPCODE, Packet, PacketFlag, QTYPE, RCODE, ResourceRecord, TYPE};
use tribunal_targets::node::service::network::layout::{NameZone, NodeAddress};

pub(super) const DNS_PORT: u16 = 53;
/// The time to live of a record in seconds, as in Docker.
const TTL: u32 = 600;
/// The size of the largest reply that every resolver accepts over UDP (RFC 1035).
const REPLY_BYTES_MAX: usize = 512;

#[derive(Debug)]
pub(super) struct NameServer {
    /// The addresses of each name, in the order of the next reply.
    addresses: HashMap<String, Vec<Ipv4Addr>>,
    /// The host name for each name in `in-addr.arpa`.
    reverse: HashMap<String, String>,
    has_fallback: bool,
}

impl NameServer {
    pub(super) fn new(zone: &NameZone, resolve: impl Fn(NodeAddress) -> Ipv4Addr) -> Self {
        let addresses = zone.addresses.iter().map(|(name, addresses)| {
            let addresses = addresses.iter().map(|address| resolve(*address));
            (name.clone(), addresses.collect())
        });
        let reverse = zone.names.iter().map(|(address, name)| {
            let [a, b, c, d] = resolve(*address).octets();
            (format!("{d}.{c}.{b}.{a}.in-addr.arpa"), name.clone())
        });
        Self {
            addresses: addresses.collect(),
            reverse: reverse.collect(),
            has_fallback: zone.has_fallback,
        }
    }

    /// Returns the reply to a datagram; `None` if it is not a DNS query.
    pub(super) fn answer(&mut self, datagram: &[u8]) -> Option<Vec<u8>> {
        let id = u16::from_be_bytes(*datagram.first_chunk()?);
        let mut reply = Packet::new_reply(id);
        // Go's resolver and nginx take a reply without these flags for a referral.
        reply.set_flags(PacketFlag::AUTHORITATIVE_ANSWER | PacketFlag::RECURSION_AVAILABLE);
        let Ok(query) = Packet::parse(datagram) else {
            *reply.rcode_mut() = RCODE::FormatError;
            return reply.build_bytes_vec().ok();
        };
        if query.has_flags(PacketFlag::RESPONSE) {
            return None;
        }
        if query.has_flags(PacketFlag::RECURSION_DESIRED) {
            reply.set_flags(PacketFlag::RECURSION_DESIRED);
        }
        let ([question], OPCODE::StandardQuery) = (&query.questions[..], query.opcode()) else {
            *reply.rcode_mut() = RCODE::NotImplemented;
            return reply.build_bytes_vec().ok();
        };
        reply.questions.push(question.clone());
        let name = question.qname.to_string().to_ascii_lowercase();
        match self.look_up(&name, question.qtype) {
            Some(records) => reply.answers.extend(
                (records.into_iter())
                    .map(|data| ResourceRecord::new(question.qname.clone(), CLASS::IN, TTL, data)),
            ),
            // After a refusal, a resolver asks the next server in `resolv.conf`.
            None if self.has_fallback => *reply.rcode_mut() = RCODE::Refused,
            None => *reply.rcode_mut() = RCODE::NameError,
        }
        // A truncated reply would send the resolver to TCP, which is not served. Omit addresses
        // instead; the rotation brings them into later replies.
        loop {
            let bytes = reply.build_bytes_vec_compressed().ok()?;
            if bytes.len() <= REPLY_BYTES_MAX || reply.answers.pop().is_none() {
                return Some(bytes);
            }
        }
    }

    /// Returns the records of a name that have this type; `None` if the name does not exist.
    fn look_up(&mut self, name: &str, kind: QTYPE) -> Option<Vec<RData<'static>>> {
        let is_wanted = |wanted: TYPE| kind == QTYPE::ANY || kind == QTYPE::TYPE(wanted);
        if let Some(host) = self.reverse.get(name) {
            let record = RData::PTR(PTR(Name::new_unchecked(host).into_owned()));
            return Some(is_wanted(TYPE::PTR).then_some(record).into_iter().collect());
        }
        let addresses = self.addresses.get_mut(name)?;
        if !is_wanted(TYPE::A) || addresses.is_empty() {
            return Some(Vec::new());
        }
        let records = addresses.iter().map(|it| A {
            address: it.to_bits(),
        });
        let records = records.map(RData::A).collect();
        addresses.rotate_left(1);
        Some(records)
    }
}

#[cfg(test)]
mod tests {
    use simple_dns::Question;

    use super::*;

    fn server(replicas: usize) -> NameServer {
        let mut zone = NameZone::default();
        let addresses = (0..replicas).map(NodeAddress::Switch).collect();
        zone.addresses.insert("my_db".into(), addresses);
        zone.names.insert(NodeAddress::Switch(0), "db.n1".into());
        NameServer::new(&zone, |address| match address {
            NodeAddress::Switch(index) => Ipv4Addr::new(10, 0, 0, index as u8 + 1),
            NodeAddress::Network(address) => address,
        })
    }

    fn ask(server: &mut NameServer, name: &str, kind: TYPE) -> (RCODE, Vec<String>) {
        let mut query = Packet::new_query(7);
        let question = Question::new(
            Name::new_unchecked(name),
            kind.into(),
            CLASS::IN.into(),
            false,
        );
        query.questions.push(question);
        let bytes = server.answer(&query.build_bytes_vec().unwrap()).unwrap();
        assert!(bytes.len() <= REPLY_BYTES_MAX);
        let reply = Packet::parse(&bytes).unwrap();
        assert_eq!(reply.id(), 7);
        assert_eq!(reply.questions[0].qname.to_string(), name);
        let answers = reply.answers.iter().map(|record| match &record.rdata {
            RData::A(record) => Ipv4Addr::from(record.address).to_string(),
            RData::PTR(record) => record.0.to_string(),
            other => panic!("{other:?}"),
        });
        (reply.rcode(), answers.collect())
    }

    #[test]
    fn replicas_rotate_and_case_is_ignored() {
        let server = &mut server(2);
        assert_eq!(ask(server, "My_DB", TYPE::A).1, ["10.0.0.1", "10.0.0.2"]);
        // Resolvers ask for both types at once, which must rotate the addresses only once.
        assert_eq!(ask(server, "my_db", TYPE::AAAA), (RCODE::NoError, vec![]));
        assert_eq!(ask(server, "my_db", TYPE::A).1, ["10.0.0.2", "10.0.0.1"]);
        assert_eq!(ask(server, "1.0.0.10.in-addr.arpa", TYPE::PTR).1, ["db.n1"]);
    }

    #[test]
    fn unknown_names_fail_unless_another_server_may_know_them() {
        let server = &mut server(1);
        assert_eq!(ask(server, "other", TYPE::A).0, RCODE::NameError);
        server.has_fallback = true;
        assert_eq!(ask(server, "other", TYPE::A).0, RCODE::Refused);
    }

    #[test]
    fn a_reply_fits_one_small_datagram() {
        assert_eq!(ask(&mut server(50), "my_db", TYPE::A).1.len(), 30);
    }

    #[test]
    fn a_malformed_query_gets_an_error() {
        assert_eq!(server(1).answer(&[1]), None);
        let reply = server(1).answer(&[0, 7, 0, 0, 0, 1]).unwrap();
        assert_eq!(Packet::parse(&reply).unwrap().rcode(), RCODE::FormatError);
    }
}
