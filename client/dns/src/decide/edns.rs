//! Reads a query's OPT record (RFC 6891) and its Client Subnet (RFC 7871). `Message::read` would accept some malformed
//! options, and for others drop the question and the record, which the error response must repeat.

use hickory_proto::rr::rdata::opt::EdnsCode;
use hickory_proto::rr::{Name, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use ipnet::IpNet;
use std::net::IpAddr;

/// The query gets FORMERR.
pub(super) struct Malformed;

pub(super) struct Opt<'a> {
    pub is_at_root: bool,
    pub max_payload: u16,
    pub version: u8,
    pub is_dnssec_ok: bool,
    options: &'a [u8],
}

impl<'a> Opt<'a> {
    /// Reads one record. `None` if it has another type.
    pub fn read(decoder: &mut BinDecoder<'a>) -> Result<Option<Opt<'a>>, Malformed> {
        let is_at_root = Name::read(decoder).or(Err(Malformed))?.is_root();
        let kind = word(decoder)?;
        let max_payload = word(decoder)?;
        let [_, version] = word(decoder)?.to_be_bytes();
        let is_dnssec_ok = word(decoder)? >> 15 == 1;
        let opt = Opt { is_at_root, max_payload, version, is_dnssec_ok, options: counted_bytes(decoder)? };
        Ok((RecordType::from(kind) == RecordType::OPT).then_some(opt))
    }

    pub fn subnet(&self) -> Result<Option<IpNet>, Malformed> {
        let mut decoder = BinDecoder::new(self.options);
        let mut first = None;
        while !decoder.is_empty() {
            let code = word(&mut decoder)?;
            let data = counted_bytes(&mut decoder)?;
            if EdnsCode::from(code) == EdnsCode::Subnet {
                first.get_or_insert(subnet(data).ok_or(Malformed)?);
            }
        }
        Ok(first)
    }
}

/// The address has exactly the bytes that its prefix needs, and no bit beyond it.
fn subnet(data: &[u8]) -> Option<IpNet> {
    let [0, family, prefix, _scope, bytes @ ..] = data else { return None };
    let mut octets = [0_u8; 16];
    octets.get_mut(..bytes.len())?.copy_from_slice(bytes);
    let address = match family {
        1 => IpAddr::from(*octets.first_chunk::<4>()?),
        2 => IpAddr::from(octets),
        _ => return None,
    };
    let network = IpNet::new(address, *prefix).ok()?;
    (bytes.len() == usize::from(prefix.div_ceil(8)) && network == network.trunc()).then_some(network)
}

fn word(decoder: &mut BinDecoder<'_>) -> Result<u16, Malformed> {
    Ok(decoder.read_u16().or(Err(Malformed))?.unverified())
}

fn counted_bytes<'a>(decoder: &mut BinDecoder<'a>) -> Result<&'a [u8], Malformed> {
    let length = word(decoder)?;
    Ok(decoder.read_slice(length.into()).or(Err(Malformed))?.unverified())
}
