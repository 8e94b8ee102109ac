//! Which values of PostgreSQL parameters the status prints. People paste it into chats and tickets, and `regent config`
//! shows all values.

pub const HIDDEN: &str = "(hidden)";

/// Hides all that could be a secret: the parameters of extensions and applications, which have a dot in their name,
/// commands, connection strings, and any other value that is more than a quantity or a list of names.
pub fn shown<'a>(name: &str, value: &'a str) -> &'a str {
    let is_free_text = name.contains('.') || name.ends_with("_command") || name.ends_with("_conninfo");
    let is_names = value.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-,./ ".contains(letter));
    if is_names && !is_free_text { value } else { HIDDEN }
}
