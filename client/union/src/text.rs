//! Puts users' text into SQL, so that it stays text.

pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// It means the same with any `standard_conforming_strings`.
pub fn literal(text: &str) -> String {
    let escapes = if text.contains('\\') { "E" } else { "" };
    format!("{escapes}'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// Replaces each `{{name}}` of a template by its value, and `{{quote}}` by a dollar quote that no value has. Values are
/// not searched for further names.
pub(crate) fn fill(template: &str, values: &[(&str, String)]) -> String {
    let mut tag = "$regent".to_owned();
    while values.iter().any(|(_, value)| value.contains(&tag)) {
        tag.push('_');
    }
    let quote = tag + "$";
    let mut parts = template.split("{{");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once("}}").unwrap_or(("", part));
        let value = values.iter().find(|(known, _)| *known == name).map(|(_, value)| value);
        debug_assert!(
            value.is_some() || name == "quote",
            "a template names only values that exist, not {name}"
        );
        text += value.unwrap_or(&quote);
        text += rest;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_cannot_end_a_body_or_name_another_value() {
        let values = [("a", "$regent$ {{b}}".to_owned()), ("b", "x".to_owned())];
        assert_eq!(fill("{{quote}}{{a}}{{quote}} {{b}}", &values), "$regent_$$regent$ {{b}}$regent_$ x");
        assert_eq!(identifier("a\"b"), "\"a\"\"b\"");
        assert_eq!([literal("it's"), literal("a\\b")], ["'it''s'", "E'a\\\\b'"]);
    }
}
