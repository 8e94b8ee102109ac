//! The DNS protocol around a lookup: which queries are valid, EDNS (RFC 6891) and Client Subnet (RFC 7871).

use super::Network;
use super::edns::{Malformed, Opt};
use hickory_proto::op::{
    Edns, Header, HeaderCounts, Message, MessageType, Metadata, OpCode, Query, ResponseCode,
};
use hickory_proto::rr::rdata::opt::EdnsCode;
use hickory_proto::rr::{DNSClass, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder, BinEncodable, BinEncoder};
use ipnet::IpNet;
use std::net::IpAddr;

/// Fits into one packet on any IPv6 path.
pub const LARGEST_DATAGRAM: u16 = 1232;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

/// A query on its way to become its response.
pub struct Exchange {
    pub response: Message,
    /// Whether the answer depends on the user's network.
    pub is_tailored: bool,
    /// The prefix length of the user's entry in the location file.
    pub location_prefix: u8,
    subnet: Option<IpNet>,
    most_bytes: u16,
}

impl Exchange {
    /// `None` for what deserves no response. Answering a response could start a loop.
    pub fn begin(packet: &[u8], transport: Transport) -> Option<Exchange> {
        let mut decoder = BinDecoder::new(packet);
        let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
        if metadata.message_type != MessageType::Query {
            return None;
        }
        let mut response = Message::response(metadata.id, metadata.op_code);
        response.metadata = Metadata::response_from_request(&metadata);
        let mut exchange =
            Exchange { response, is_tailored: false, location_prefix: 0, subnet: None, most_bytes: 512 };
        let code = exchange.accept(&mut decoder, counts).unwrap_or(ResponseCode::FormErr);
        let is_query = metadata.op_code == OpCode::Query;
        exchange.response.metadata.response_code = if is_query { code } else { ResponseCode::NotImp };
        if transport == Transport::Tcp {
            exchange.most_bytes = u16::MAX;
        }
        Some(exchange)
    }

    fn accept(
        &mut self,
        decoder: &mut BinDecoder<'_>,
        counts: HeaderCounts,
    ) -> Result<ResponseCode, Malformed> {
        // No query needs more, and parsing is the only cost that its sender controls.
        if counts.queries > 1 || counts.answers.max(counts.authorities).max(counts.additionals) > 2 {
            return Err(Malformed);
        }
        if counts.queries == 1 {
            self.response.queries.push(Query::read(decoder).or(Err(Malformed))?);
        }
        let first_additional = counts.answers + counts.authorities;
        for index in 0..first_additional + counts.additionals {
            let Some(opt) = Opt::read(decoder)? else { continue };
            let is_repeated = self.response.edns.is_some();
            self.most_bytes = opt.max_payload.clamp(512, LARGEST_DATAGRAM);
            self.response.edns.insert(Edns::new()).set_dnssec_ok(opt.is_dnssec_ok);
            if is_repeated || index < first_additional || !opt.is_at_root {
                return Err(Malformed);
            }
            if opt.version > 0 {
                return Ok(ResponseCode::BADVERS);
            }
            self.subnet = opt.subnet()?;
        }
        Ok(match self.response.queries.first().map(|question| (question.query_class, question.query_type)) {
            None => ResponseCode::FormErr,
            Some((_, RecordType::AXFR | RecordType::IXFR)) => ResponseCode::Refused,
            Some((DNSClass::IN, _)) => ResponseCode::NoError,
            Some(_) => ResponseCode::Refused,
        })
    }

    /// `None` if the query was rejected.
    pub fn question(&self) -> Option<&Query> {
        if self.response.metadata.response_code == ResponseCode::NoError {
            self.response.queries.first()
        } else {
            None
        }
    }

    /// A subnet of length 0 says that the user wants to stay unknown.
    pub fn user_address(&self, resolver: IpAddr) -> IpAddr {
        match self.subnet {
            Some(subnet) if subnet.prefix_len() > 0 => subnet.addr(),
            _ => resolver,
        }
    }

    pub fn finish(mut self, packet: &mut Vec<u8>) -> Option<()> {
        self.encode(packet)?;
        if packet.len() > usize::from(self.most_bytes) {
            self.response = self.response.truncate();
            self.encode(packet)?;
        }
        Some(())
    }

    /// Writes the parts of a usual answer directly. `Message::emit` allocates for every label and option.
    fn encode(&self, packet: &mut Vec<u8>) -> Option<()> {
        let Message { metadata, queries, answers, authorities, edns, .. } = &self.response;
        let counts = HeaderCounts {
            queries: queries.len() as u16,
            answers: answers.len() as u16,
            authorities: authorities.len() as u16,
            additionals: edns.is_some().into(),
        };
        packet.clear();
        Header { metadata: *metadata, counts }.emit(&mut BinEncoder::new(packet)).ok()?;
        for question in queries {
            for label in question.name.iter() {
                packet.push(label.len() as u8);
                packet.extend_from_slice(label);
            }
            packet.push(0);
            put_words(packet, &[question.query_type.into(), question.query_class.into()]);
        }
        for record in answers.iter().chain(authorities) {
            let offset = packet.len() as u32;
            match &record.data {
                RData::A(address) => put_address(packet, record, &address.octets()),
                RData::AAAA(address) => put_address(packet, record, &address.octets()),
                _ => record.emit(&mut BinEncoder::with_offset(packet, offset)).ok()?,
            }
        }
        if let Some(edns) = edns {
            // The root owns it. The upper bits of the response code, the version 0 and the flags are its TTL.
            let code = u16::from(metadata.response_code.high()) << 8;
            packet.push(0);
            put_words(
                packet,
                &[RecordType::OPT.into(), LARGEST_DATAGRAM, code, u16::from(edns.flags().dnssec_ok) << 15],
            );
            self.put_options(packet);
        }
        Some(())
    }

    /// The prefix length of the addresses that share this answer. It may exceed the query's: a resolver would give an
    /// answer with a shorter scope to networks that have their own (RFC 7871, 7.2.1).
    fn scope(&self, subnet: IpNet) -> u8 {
        if !self.is_tailored || subnet.prefix_len() == 0 {
            return 0;
        }
        let address = subnet.addr().to_canonical();
        let mapping_bits = if address == subnet.addr() { 0 } else { 96 };
        mapping_bits + Network::prefix_length(address).max(self.location_prefix)
    }

    fn put_options(&self, packet: &mut Vec<u8>) {
        let Some(subnet) = self.subnet else { return put_words(packet, &[0]) };
        let (family, bits) = match subnet.addr() {
            IpAddr::V4(address) => (1, u128::from(address.to_bits()) << 96),
            IpAddr::V6(address) => (2, address.to_bits()),
        };
        let prefix = subnet.prefix_len();
        let length = u16::from(prefix.div_ceil(8));
        put_words(packet, &[length + 8, EdnsCode::Subnet.into(), length + 4, family]);
        packet.extend([prefix, self.scope(subnet)]);
        packet.extend_from_slice(&bits.to_be_bytes()[..usize::from(length)]);
    }
}

/// Its owner is always the name in the question.
fn put_address(packet: &mut Vec<u8>, record: &Record, address: &[u8]) {
    const POINTER_TO_QUESTION: u16 = 0xc00c;
    put_words(packet, &[POINTER_TO_QUESTION, record.record_type().into(), record.dns_class.into()]);
    packet.extend(record.ttl.to_be_bytes());
    put_words(packet, &[address.len() as u16]);
    packet.extend_from_slice(address);
}

fn put_words(packet: &mut Vec<u8>, words: &[u16]) {
    words.iter().for_each(|word| packet.extend(word.to_be_bytes()));
}
