//! Types of values that are typed in several ways, for `#[serde(deserialize_with = "...")]`.

use regent_core::process::address;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

/// A text that is no name.
pub(crate) struct Text;

impl Visitor<'_> for Text {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a text")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }
}

/// `host:port`.
pub fn address<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    address::address(&from.deserialize_str(Text)?).map_err(D::Error::custom)
}

/// `host:port`, or nothing. The field needs `#[serde(default)]`.
pub fn optional_address<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    address(from).map(Some)
}

/// A table of `name = "host:port"`.
pub fn addresses<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    struct Address(String);

    impl<'de> Deserialize<'de> for Address {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Address, D::Error> {
            address(from).map(Address)
        }
    }

    let found = BTreeMap::<String, Address>::deserialize(from)?;
    Ok(found.into_iter().map(|(name, Address(address))| (name, address)).collect())
}

/// An address to listen on, which has no name in it. Port 0 is allowed.
pub fn socket<'de, D: Deserializer<'de>>(from: D) -> Result<SocketAddr, D::Error> {
    parse_socket(&from.deserialize_str(Text)?).map_err(D::Error::custom)
}

/// The same for a flag.
pub fn parse_socket(text: &str) -> Result<SocketAddr, String> {
    let wrong = |_| format!("expected an IP address and a port, like 10.1.0.10:7400, got {text:?}");
    address::bare(text).parse().map_err(wrong)
}

/// A number of bytes, as the status and PostgreSQL's parameters show it: 16777216, 16MiB or 16 MB.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let factor = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => Some(1),
        "kb" | "kib" => Some(1 << 10),
        "mb" | "mib" => Some(1 << 20),
        "gb" | "gib" => Some(1 << 30),
        _ => None,
    };
    let bytes =
        number.parse::<u64>().ok().zip(factor).and_then(|(number, factor)| number.checked_mul(factor));
    bytes.ok_or_else(|| "expected a number of bytes, such as 16777216 or 16MB".to_owned())
}

/// A list, or one text with commas.
pub fn list<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    struct List;

    impl<'de> Visitor<'de> for List {
        type Value = Vec<String>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list, or a text with commas")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<Vec<String>, E> {
            // A variable may have the brackets and quotes of a list.
            let bare =
                |item: &str| item.trim_matches(|c: char| c.is_whitespace() || "[]\"'".contains(c)).to_owned();
            Ok(text.split(',').map(bare).filter(|item| !item.is_empty()).collect())
        }

        fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Vec<String>, A::Error> {
            Vec::deserialize(SeqAccessDeserializer::new(items))
        }
    }

    from.deserialize_any(List)
}

/// PostgreSQL's parameters as in its own files: texts, numbers, `true` and `false`. The dot in the name of an
/// extension's parameter makes a table in TOML.
pub fn parameters<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    enum Parameter {
        Value(String),
        Of(BTreeMap<String, Parameter>),
    }

    struct Parameters;

    impl<'de> Visitor<'de> for Parameters {
        type Value = Parameter;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a text, a number, true or false")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<Parameter, E> {
            Ok(Parameter::Value(text.to_owned()))
        }

        fn visit_seq<A: SeqAccess<'de>>(self, _: A) -> Result<Parameter, A::Error> {
            Err(A::Error::custom("expected a text, a number, true or false, got a list: write \"a, b\""))
        }

        fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Parameter, A::Error> {
            BTreeMap::deserialize(MapAccessDeserializer::new(entries)).map(Parameter::Of)
        }
    }

    impl<'de> Deserialize<'de> for Parameter {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Parameter, D::Error> {
            from.deserialize_any(Parameters)
        }
    }

    fn flatten(before: &str, parameters: BTreeMap<String, Parameter>, found: &mut BTreeMap<String, String>) {
        for (name, parameter) in parameters {
            let name = format!("{before}{name}");
            match parameter {
                Parameter::Value(value) => drop(found.insert(name, value)),
                Parameter::Of(more) => flatten(&format!("{name}."), more, found),
            }
        }
    }

    let mut found = BTreeMap::new();
    flatten("", BTreeMap::deserialize(from)?, &mut found);
    Ok(found)
}
