//! What the first words of a statement say about its effect on a transaction.
//!
//! The syntax of string literals depends on settings and on the encoding. Every doubt leads to the more careful
//! answer: a text whose literals could end in two places counts as a script.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// `is_read_only` is `None` if the session's default applies.
    Begin {
        is_read_only: Option<bool>,
    },
    Commit,
    Rollback,
    RollbackToSavepoint,
    /// `SET`, `RESET`, `SHOW`, `DISCARD`.
    Setting,
    /// Also `DISCARD ALL`.
    Deallocate,
    /// Looks like a read, but may call a function that writes.
    Query,
    /// Any other statement that commits only with its transaction.
    Write,
    /// May commit several times, but only outside a transaction block.
    Procedure,
    /// May commit at any point.
    Script {
        may_begin: bool,
    },
    /// A command of two-phase commit. No transaction block is open after it.
    TwoPhase,
}

/// The statements of a `Query` message, or `None` if a setting or the encoding decides where they end.
pub(crate) fn split(text: &[u8]) -> Option<Vec<&[u8]>> {
    let first_end = text.iter().position(|byte| *byte == b';').unwrap_or(text.len());
    if text[first_end..].iter().all(|byte| *byte == b';' || byte.is_ascii_whitespace()) {
        return Some(vec![text]);
    }
    let mut statements = Vec::new();
    let mut words = Words(text);
    let mut start = 0;
    while let Some(token) = words.token() {
        let end = text.len() - words.0.len();
        match token {
            b";" => statements.push(&text[std::mem::replace(&mut start, end)..end]),
            b"'" if words.skip_past(b"'")?.ends_with(b"\\") => return None,
            [b'$', rest @ ..] if rest.contains(&b'$') => {
                let tag = &token[..rest.iter().position(|byte| *byte == b'$')? + 2];
                let begin = end - token.len();
                // In some encodings, the byte before it may be the second half of a letter.
                if !text[begin.saturating_sub(2)..begin + tag.len()].is_ascii() {
                    return None;
                }
                words.0 = &text[begin + tag.len()..];
                words.skip_past(tag)?;
            }
            [b'$', ..] if !token.is_ascii() => return None,
            _ => {}
        }
    }
    statements.push(&text[start..]);
    statements.retain(|statement| Words(statement).next().is_some());
    Some(statements)
}

/// For a text that may have several statements, or of which only the beginning is known.
pub(crate) fn script(text: &[u8]) -> Kind {
    Kind::Script { may_begin: kinds(text).iter().any(|kind| matches!(kind, Kind::Begin { .. })) }
}

/// Those of a script's statements, as far as they can be told apart.
pub(crate) fn kinds(text: &[u8]) -> Vec<Kind> {
    // In a function body, `BEGIN` starts no transaction.
    let before_bodies = text.split(|byte| *byte == b'$').next().unwrap_or_default();
    let parts = split(text).unwrap_or_else(|| before_bodies.split(|byte| *byte == b';').collect());
    parts.into_iter().map(classify).collect()
}

/// Whether its first statement rolls the whole transaction back.
pub(crate) fn starts_with_rollback(text: &[u8]) -> bool {
    let mut words = Words(text);
    let mut space = [0; 16];
    matches!(lower_case(words.next().unwrap_or_default(), &mut space), b"rollback" | b"abort")
        && !std::iter::from_fn(|| words.token())
            .take_while(|word| *word != b";")
            .any(|word| word.eq_ignore_ascii_case(b"to") || word.eq_ignore_ascii_case(b"prepared"))
}

/// The text of one statement.
pub(crate) fn classify(text: &[u8]) -> Kind {
    let mut words = Words(text);
    let mut space = [0; 16];
    match lower_case(words.next().unwrap_or_default(), &mut space) {
        b"select" | b"with" | b"values" | b"table" | b"(" | b"explain" | b"" => Kind::Query,
        b"begin" | b"start" if words.has("write") || words.has("serializable") => {
            Kind::Begin { is_read_only: Some(false) }
        }
        b"begin" | b"start" => Kind::Begin { is_read_only: words.has("only").then_some(true) },
        b"commit" | b"rollback" if words.has("prepared") => Kind::TwoPhase,
        b"prepare" if words.clone().next().is_some_and(|word| word.eq_ignore_ascii_case(b"transaction")) => {
            Kind::TwoPhase
        }
        b"commit" | b"end" if words.is_noise() => Kind::Commit,
        b"rollback" | b"abort" if words.is_noise() => Kind::Rollback,
        b"rollback" if words.has("to") => Kind::RollbackToSavepoint,
        b"commit" | b"end" | b"rollback" | b"abort" => Kind::Script { may_begin: false },
        // Drivers ask this to find out whether they have reached the primary.
        b"show" if words.has("transaction_read_only") => Kind::Write,
        b"discard" if words.has("all") => Kind::Deallocate,
        b"set" | b"reset" | b"show" | b"discard" => Kind::Setting,
        b"deallocate" => Kind::Deallocate,
        b"call" | b"do" | b"vacuum" | b"analyze" | b"analyse" | b"cluster" | b"reindex" | b"repack" => {
            Kind::Procedure
        }
        b"create" | b"drop" | b"alter"
            if ["concurrently", "database", "tablespace", "subscription", "system"]
                .iter()
                .any(|word| contains(text, word)) =>
        {
            Kind::Procedure
        }
        _ => Kind::Write,
    }
}

/// The name in `DEALLOCATE [PREPARE] name`, or `None` for all. Some drivers close statements of the extended protocol
/// in this way.
pub(crate) fn deallocated(text: &[u8]) -> Option<Vec<u8>> {
    match Words(text).last()? {
        [b'"', name @ .., b'"'] => Some(name.to_vec()),
        name if name.eq_ignore_ascii_case(b"all") => None,
        name => Some(name.to_ascii_lowercase()),
    }
}

pub(crate) fn contains(text: &[u8], word: &str) -> bool {
    text.windows(word.len()).any(|window| window.eq_ignore_ascii_case(word.as_bytes()))
}

/// Cuts a word that is longer than any keyword.
fn lower_case<'a>(word: &[u8], space: &'a mut [u8; 16]) -> &'a [u8] {
    let length = word.len().min(space.len());
    space[..length].copy_from_slice(&word[..length]);
    space.make_ascii_lowercase();
    &space[..length]
}

/// Words, quoted identifiers and single characters, without white space, semicolons and comments.
#[derive(Clone)]
struct Words<'a>(&'a [u8]);

impl<'a> Words<'a> {
    fn has(&self, keyword: &str) -> bool {
        self.clone().any(|word| word.eq_ignore_ascii_case(keyword.as_bytes()))
    }

    fn is_noise(&self) -> bool {
        self.clone()
            .all(|word| word.eq_ignore_ascii_case(b"work") || word.eq_ignore_ascii_case(b"transaction"))
    }

    fn advance(&mut self, length: Option<usize>) -> &'a [u8] {
        let (word, rest) = self.0.split_at(length.unwrap_or(self.0.len()));
        self.0 = rest;
        word
    }

    /// Block comments nest.
    fn skip_comment(&mut self) {
        let mut depth = 0_usize;
        loop {
            (depth, self.0) = match self.0 {
                [b'/', b'*', rest @ ..] => (depth + 1, rest),
                [b'*', b'/', rest @ ..] => (depth - 1, rest),
                [_, rest @ ..] => (depth, rest),
                [] => return,
            };
            if depth == 0 {
                return;
            }
        }
    }

    /// Returns what precedes `end`.
    fn skip_past(&mut self, end: &[u8]) -> Option<&'a [u8]> {
        let length = self.0.windows(end.len()).position(|window| window == end)?;
        Some(&self.advance(Some(length + end.len()))[..length])
    }

    /// The next word or semicolon.
    fn token(&mut self) -> Option<&'a [u8]> {
        loop {
            match self.0 {
                [] => return None,
                [b' ' | b'\t'..=b'\r', rest @ ..] => self.0 = rest,
                [b'/', b'*', ..] => self.skip_comment(),
                [b'-', b'-', ..] => {
                    self.advance(self.0.iter().position(|byte| matches!(byte, b'\n' | b'\r')));
                }
                [b'"', rest @ ..] => {
                    return Some(self.advance(rest.iter().position(|byte| *byte == b'"').map(|end| end + 2)));
                }
                text => {
                    let end = text.iter().position(|byte| !is_of_word(*byte));
                    return Some(self.advance(end.map(|end| end.max(1))));
                }
            }
        }
    }
}

impl<'a> Iterator for Words<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        std::iter::from_fn(|| self.token()).find(|word| *word != b";")
    }
}

fn is_of_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}
