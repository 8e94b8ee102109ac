//! The key `http_listen` of nodes and agents.

use crate::fields::{Text, parse_socket};
use serde::de::{Deserialize, Deserializer, Error};
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HttpListen {
    /// On the addresses of its service, and the usual port.
    #[default]
    Usual,
    Off,
    /// On the same addresses, and this port.
    Port(u16),
    Address(SocketAddr),
}

impl HttpListen {
    /// The addresses to listen on. `service` are those of the node or of PostgreSQL.
    pub fn addresses(self, service: &[IpAddr], usual_port: u16) -> Vec<SocketAddr> {
        let port = match self {
            HttpListen::Off => return Vec::new(),
            HttpListen::Address(address) => return vec![address],
            HttpListen::Usual => usual_port,
            HttpListen::Port(port) => port,
        };
        service.iter().map(|ip| SocketAddr::new(*ip, port)).collect()
    }
}

impl FromStr for HttpListen {
    type Err = String;

    fn from_str(text: &str) -> Result<HttpListen, String> {
        let text = text.trim();
        if ["off", "false", "no"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
            return Ok(HttpListen::Off);
        }
        match (text.trim_start_matches(':').parse(), parse_socket(text)) {
            (Ok(port @ 1..), _) => Ok(HttpListen::Port(port)),
            (_, Ok(address)) => Ok(HttpListen::Address(address)),
            _ => Err(format!(
                "expected a port like 8009, an IP address and a port like \"0.0.0.0:8009\", or \"off\", got {text:?}"
            )),
        }
    }
}

impl<'de> Deserialize<'de> for HttpListen {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<HttpListen, D::Error> {
        from.deserialize_str(Text)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_a_port_an_address_or_off() {
        let service = ["10.1.0.20".parse().unwrap(), "::1".parse().unwrap()];
        for (text, expected) in [
            ("8009", Some("10.1.0.20:8009 [::1]:8009")),
            (" :8009", Some("10.1.0.20:8009 [::1]:8009")),
            ("0.0.0.0:80", Some("0.0.0.0:80")),
            ("Off", Some("")),
            ("false", Some("")),
            ("0", None),
            ("65536", None),
            ("localhost:80", None),
            ("", None),
        ] {
            let addresses = text.parse::<HttpListen>().ok().map(|listen| listen.addresses(&service, 8008));
            let words =
                addresses.map(|all| all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "));
            assert_eq!(words.as_deref(), expected, "{text:?}");
        }
        assert_eq!(HttpListen::Usual.addresses(&service[..1], 8008), ["10.1.0.20:8008".parse().unwrap()]);
    }
}
