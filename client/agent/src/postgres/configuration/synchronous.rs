//! The standbys that a commit waits for: the value of `synchronous_standby_names`, and the places in it.

use regent_core::agent::Waits;
use regent_core::ids::InstanceName;
use std::fmt;

use super::names::StreamNames;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Synchronous {
    /// Commits wait for no standby.
    #[default]
    Off,
    /// The first `count` connected standbys, in this order.
    First {
        count: usize,
        /// The instances, by priority.
        names: Vec<String>,
    },
    /// Any `count` of these standbys.
    Any { count: usize, names: Vec<String> },
}

impl fmt::Display for Synchronous {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (word, count, names) = match self {
            Synchronous::Off => return Ok(()),
            Synchronous::First { count, names } => ("FIRST", count, names),
            Synchronous::Any { count, names } => ("ANY", count, names),
        };
        let quoted: Vec<_> = names.iter().map(|name| format!("\"{}\"", name.replace('"', "\"\""))).collect();
        write!(f, "{word} {count} ({})", quoted.join(", "))
    }
}

/// Fills a place without a standby. No instance can have this name.
const NOBODY: &str = "regent: nobody";

/// The value that makes commits wait for the instances at these places. A place without a standby is kept, so
/// that the others keep theirs.
pub fn at_places(waits: &Waits, called: &StreamNames) -> Synchronous {
    if waits.places.is_empty() {
        return Synchronous::Off;
    }
    let name = |at: &Option<InstanceName>| at.as_ref().map_or_else(|| NOBODY.to_owned(), |at| called.of(at));
    let (count, names) = (waits.needed(), waits.places.iter().map(name).collect());
    match waits.any {
        Some(_) => Synchronous::Any { count, names },
        None => Synchronous::First { count, names },
    }
}

/// The places in a value; `None` if the agent did not write it.
///
/// A value with the former name of an instance counts as a wait for nobody. It is still the agent's: in `async` it
/// would otherwise stay, and all commits would hang.
pub fn places(value: &str, called: &StreamNames) -> Option<Waits> {
    if is_own(value) && value.split('"').any(|name| called.is_former(name)) {
        return Some(Waits { places: vec![None], any: None });
    }
    let place = |name: &str| match name {
        NOBODY => Some(None),
        name => called.instance(name).map(Some),
    };
    let any = value.starts_with("ANY ");
    let list = value.strip_prefix(if any { "ANY " } else { "FIRST " });
    let list = list.and_then(|rest| rest.strip_suffix("\")")).and_then(|rest| rest.split_once(" (\""));
    let waits = match list {
        Some((count, list)) => Waits {
            places: list.split("\", \"").map(place).collect::<Option<_>>()?,
            any: any.then(|| count.parse().ok()).flatten(),
        },
        None => Waits::default(),
    };
    (at_places(&waits, called).to_string() == value).then_some(waits)
}

/// Whether the agent has written this value. Operators do not quote the names.
pub fn is_own(value: &str) -> bool {
    let list = value.strip_prefix("ANY ").or_else(|| value.strip_prefix("FIRST "));
    value.is_empty() || list.is_some_and(|list| list.contains(" (\"") && list.ends_with("\")"))
}

/// How many standbys a commit waits for by a value that an operator wrote. Without a number it is one.
pub fn wanted(value: &str) -> usize {
    let before_list = value.split_once('(').map_or("", |(words, _)| words);
    let count = before_list.split_whitespace().last().and_then(|word| word.parse().ok());
    count.unwrap_or_else(|| usize::from(!value.trim().is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use regent_core::ids::Life;

    #[test]
    fn an_operators_value_says_how_many_standbys_it_wants() {
        let table = [
            ("", 0),
            ("nobody", 1),
            ("*", 1),
            ("any, b", 1),
            ("2 (a, b)", 2),
            ("first 2 (a, b)", 2),
            (" ANY 3(a, b, c)", 3),
        ];
        for (value, count) in table {
            assert_eq!(wanted(value), count, "{value}");
        }
    }

    #[test]
    fn places_are_read_as_they_are_written() {
        let plain = StreamNames::default();
        let name = |text: &str| InstanceName::new(text).ok();
        let list = vec![name("a"), None, name("c-1")];
        let any = Waits { places: list.clone(), any: Some(1) };
        assert_eq!(at_places(&any, &plain).to_string(), "ANY 1 (\"a\", \"regent: nobody\", \"c-1\")");
        let some = Waits { places: list, any: None };
        let value = at_places(&some, &plain).to_string();
        assert_eq!(value, "FIRST 2 (\"a\", \"regent: nobody\", \"c-1\")");
        for waits in [Waits::default(), Waits { places: vec![None], any: None }, some, any] {
            assert_eq!(places(&at_places(&waits, &plain).to_string(), &plain), Some(waits));
        }
        for strange in
            ["*", "a, b", "ANY x (\"a\")", "ANY 01 (\"a\")", "FIRST 1 (\"a\", \"b\")", "FIRST 1 (\"A b\")"]
        {
            assert_eq!(places(strange, &plain), None, "{strange}");
        }
    }

    /// A former primary keeps its last value while it is a standby, and the machines of its standbys are rebooted.
    #[test]
    fn a_value_with_former_names_is_still_that_of_the_agent() {
        let name = |text: &str| InstanceName::new(text).unwrap();
        let called = StreamNames::new([(name("b"), Life(1)), (name("c"), Life(2))].into());
        for former in ["b:00000007", "b", "removed:00000007"] {
            let value = format!("FIRST 2 (\"{former}\", \"c:00000002\")");
            let read = places(&value, &called).map(|waits| waits.places);
            assert_eq!(read, Some(vec![None]), "{former}");
        }
        let present =
            places("FIRST 1 (\"regent: nobody\", \"c:00000002\")", &called).map(|waits| waits.places);
        assert_eq!(present, Some(vec![None, Some(name("c"))]));
        assert_eq!(places("b", &called), None, "an operator has written that");
    }

    #[test]
    fn names_are_quoted() {
        let names = vec!["eu-1".to_owned(), "us\"2".to_owned()];
        assert_eq!(Synchronous::Off.to_string(), "");
        assert_eq!(
            Synchronous::First { count: 1, names: names.clone() }.to_string(),
            "FIRST 1 (\"eu-1\", \"us\"\"2\")"
        );
        assert_eq!(Synchronous::Any { count: 2, names }.to_string(), "ANY 2 (\"eu-1\", \"us\"\"2\")");
    }
}
