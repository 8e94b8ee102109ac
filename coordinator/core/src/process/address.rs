//! Addresses as people type them. One rule for files, variables, flags and commands.

/// A text that is no address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected host:port, like 10.1.0.10:7400, got {got:?}{}", remedy(.got))]
pub struct NotAnAddress {
    /// The text. A user and password before the host are left out.
    pub got: String,
}

/// Removes what is often copied along with an address: spaces, `http://`, and a slash at the end.
pub fn bare(text: &str) -> &str {
    const SCHEME: &str = "http://";
    let text = text.trim();
    let text = match text.get(..SCHEME.len()) {
        Some(scheme) if scheme.eq_ignore_ascii_case(SCHEME) => &text[SCHEME.len()..],
        _ => text,
    };
    text.strip_suffix('/').unwrap_or(text)
}

/// Reads `host:port`. An IPv6 address gets the brackets that it needs beside a port.
pub fn address(text: &str) -> Result<String, NotAnAddress> {
    let parts = bare(text).rsplit_once(':').and_then(|(host, port)| {
        let port: u16 = port.parse().ok().filter(|port| *port > 0)?;
        Some(format!("{}:{port}", beside_a_port(host)?))
    });
    parts.ok_or_else(|| NotAnAddress { got: without_login(text) })
}

fn without_login(text: &str) -> String {
    let Some((login, host)) = text.rsplit_once('@') else { return text.to_owned() };
    let scheme = login.split_once("://").map_or(String::new(), |(scheme, _)| format!("{scheme}://"));
    format!("{scheme}...@{host}")
}

/// The host as it is written before a port; `None` if it is no host.
fn beside_a_port(host: &str) -> Option<String> {
    if host.is_empty()
        || host.contains(|c: char| c.is_whitespace() || c.is_control() || matches!(c, '/' | '@'))
    {
        return None;
    }
    if host.starts_with('[') || !host.contains(':') {
        return Some(host.to_owned());
    }
    let is_ipv6 = host.chars().all(|c| c.is_ascii_hexdigit() || matches!(c, ':' | '.'));
    let is_whole = !host.ends_with(':') || host.ends_with("::");
    (is_ipv6 && is_whole).then(|| format!("[{host}]"))
}

/// What to do about a text that is no address, if that is certain: the end of a message, or nothing.
pub fn remedy(text: &str) -> String {
    match text.trim().split_once("://") {
        Some((scheme, _)) if !scheme.eq_ignore_ascii_case("http") => format!("; leave {scheme}:// out"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_taken_as_people_type_them() {
        for (typed, expected) in [
            ("10.1.0.10:7400", "10.1.0.10:7400"),
            (" node-1.example:7400\t", "node-1.example:7400"),
            ("http://10.1.0.10:7400", "10.1.0.10:7400"),
            ("HTTP://10.1.0.10:7400/", "10.1.0.10:7400"),
            ("[fd00::1]:7400", "[fd00::1]:7400"),
            ("fd00::1:7400", "[fd00::1]:7400"),
            ("::1:65535", "[::1]:65535"),
        ] {
            assert_eq!(address(typed).as_deref(), Ok(expected), "{typed:?}");
        }
    }

    #[test]
    fn what_is_no_address_is_refused_with_the_remedy() {
        let bad =
            ["", "host", "host:", ":7400", "host:0", "host:65536", "a b:1", "http://host", "h/x:1", "x:y:1"];
        for typed in bad {
            assert_eq!(address(typed), Err(NotAnAddress { got: typed.to_owned() }));
        }
        let refusal = |typed| address(typed).unwrap_err().to_string();
        assert_eq!(refusal("host"), "expected host:port, like 10.1.0.10:7400, got \"host\"");
        assert!(refusal("https://host:7400").ends_with("got \"https://host:7400\"; leave https:// out"));
        for typed in ["postgresql://app:hush@host:5432", "app:hush@host:5432"] {
            let text = refusal(typed);
            assert!(!text.contains("hush") && text.contains("...@host:5432"), "{text}");
        }
    }
}
