//! The status of a cluster as text for people and as JSON for programs. The command `regent` prints both, and a
//! node serves them on its page.

mod causes;
pub mod explanation;
pub mod intervention;
mod outlook;
pub mod page;
pub mod parameters;
pub mod picture;
pub mod problems;
mod processes;
mod protection;
pub mod table;
pub mod union;
pub mod view;
pub mod words;

/// Where text is shown.
#[derive(Debug, Clone, Copy)]
pub struct Terminal {
    /// In columns. `None` when the output is no terminal: then nothing is shortened.
    pub width: Option<usize>,
    pub colour: bool,
    /// Whether questions can be asked.
    pub interactive: bool,
}
