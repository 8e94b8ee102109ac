//! The types that a server gave a prepared statement. Drivers keep them, so every later server must use the same.

use crate::frame::split_string;

/// OIDs from here on are assigned by each database, so they differ between the regions of a union.
pub(crate) const FIRST_LOCAL_OID: u32 = 16384;
/// `oid` and `regtype`, in which drivers read the catalog of types.
const OID_TYPES: [u32; 2] = [26, 2206];
/// What follows the name of a column in `RowDescription`.
const COLUMN_SIZE: usize = 18;

/// In all methods, type OIDs from `limit` on count as unknown.
pub(crate) struct Description {
    /// The body of `ParameterDescription`, which is also how a `Parse` ends.
    parameters: Vec<u8>,
    has_rows: bool,
    exact_hash: u64,
    portable_hash: u64,
}

impl Description {
    /// `columns` is the body of `RowDescription` or `NoData`.
    pub fn new(parameters: Vec<u8>, columns: &[u8]) -> Description {
        Description {
            has_rows: !columns.is_empty(),
            exact_hash: hash(&parameters, columns, u32::MAX),
            portable_hash: hash(&parameters, columns, FIRST_LOCAL_OID),
            parameters,
        }
    }

    /// The body of a `Parse` after the name, with these parameter types.
    pub fn typed(&self, text: &[u8], limit: u32) -> Vec<u8> {
        let (count, types) = self.parameters.split_at(self.parameters.len().min(2));
        let mut body = [split_string(text).0, b"\0", count].concat();
        body.extend(types.chunks(4).flat_map(|oid| known(oid, limit)));
        body
    }

    /// Whether a server that is given [`Description::typed`] can still describe the statement differently.
    pub fn can_change(&self, limit: u32) -> bool {
        self.has_rows || self.hash(limit) != self.exact_hash
    }

    pub fn hash(&self, limit: u32) -> u64 {
        if limit == FIRST_LOCAL_OID { self.portable_hash } else { self.exact_hash }
    }

    /// The body of a `Parse` of an empty statement. It tells the gate what the next description must be.
    pub fn expectation(&self, limit: u32) -> Vec<u8> {
        format!("--regent.expect {limit:x} {:x}\0\0\0", self.hash(limit)).into_bytes()
    }
}

/// For the body of `ParameterDescription`, or the end of a `Parse`.
pub(crate) fn has_local_parameter(parameters: &[u8]) -> bool {
    parameters.get(2..).unwrap_or_default().chunks(4).any(|oid| known(oid, FIRST_LOCAL_OID) != oid)
}

/// Whether a client can learn the OID of a user-defined type from this `RowDescription`, or from its rows.
pub(crate) fn reveals_local_type(columns: &[u8]) -> bool {
    let mut rest = columns.get(2..).unwrap_or_default();
    while let Some((column, next)) = split_string(rest).1.split_at_checked(COLUMN_SIZE) {
        let oid = u32::from_be_bytes([column[6], column[7], column[8], column[9]]);
        if oid >= FIRST_LOCAL_OID || OID_TYPES.contains(&oid) {
            return true;
        }
        rest = next;
    }
    false
}

fn known(oid: &[u8], limit: u32) -> &[u8] {
    if oid < &limit.to_be_bytes()[..] { oid } else { &[0; 4] }
}

/// Of the parameter types, and each column's name, type and modifier. `client/gate/session/descriptions.c` computes the same.
fn hash(parameters: &[u8], columns: &[u8], limit: u32) -> u64 {
    let types = parameters.get(2..).unwrap_or_default().chunks(4);
    let mut hash = types.map(|oid| known(oid, limit)).fold(0xcbf2_9ce4_8422_2325, fnv1a);
    let mut rest = columns.get(2..).unwrap_or_default();
    loop {
        let (name, after_name) = split_string(rest);
        let Some((column, next)) = after_name.split_at_checked(COLUMN_SIZE) else { return hash };
        hash = [name, b"\0", known(&column[6..10], limit), &column[12..16]].into_iter().fold(hash, fnv1a);
        rest = next;
    }
}

fn fnv1a(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}
