//! The command that leads out of a problem.

use super::Problem;
use std::fmt;

/// A command that the cluster would accept as it is now. It has neither a placeholder nor `--yes`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Advice {
    /// Its words, beginning with `regent`.
    pub command: Vec<String>,
    /// What a person must check first, because no node can. It follows the word "if".
    pub condition: Option<String>,
}

impl Advice {
    pub fn new(command: Vec<String>, condition: Option<String>) -> Advice {
        Advice { command, condition }
    }

    /// The command as a shell reads it.
    pub fn line(&self) -> String {
        self.command.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ")
    }

    /// The line may contain names, which have no spaces, but no other text of a user.
    pub(super) fn run(line: &str) -> Advice {
        Advice::new(line.split(' ').map(String::from).collect(), None)
    }

    /// Adds a condition.
    pub(super) fn only_if(self, condition: impl Into<String>) -> Advice {
        let all: Vec<String> = self.condition.into_iter().chain([condition.into()]).collect();
        Advice { condition: Some(all.join(", and ")), ..self }
    }
}

fn quoted(word: &str) -> String {
    if !word.is_empty()
        && word.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_./:,+".contains(letter))
    {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.condition {
            Some(condition) => write!(f, "If {condition}, run `{}`", self.line()),
            None => write!(f, "Run `{}`", self.line()),
        }
    }
}

impl Problem {
    /// The text gets the advice too, because earlier releases show nothing else.
    pub(super) fn advising(self, advice: Option<Advice>) -> Problem {
        let Some(advice) = advice else { return self };
        Problem { text: format!("{}. {advice}", self.text), advice: Some(advice), ..self }
    }

    /// The same problem, for a display that shows the advice elsewhere.
    pub fn without_advice(&self) -> Problem {
        let rest = self.advice.as_ref().and_then(|advice| self.text.strip_suffix(&format!(". {advice}")));
        Problem { text: rest.unwrap_or(&self.text).to_owned(), advice: None, ..self.clone() }
    }
}
