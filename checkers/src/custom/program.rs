//! The interface to a user's model or rules.

use std::fmt;

use serde::de::DeserializeOwned;

/// The maximum length of a question or an answer that an error quotes, in characters.
const QUOTED_MAX: usize = 600;

/// A user's model or rules.
pub trait Program {
    /// Sends each question as one line, and returns one line for each, in the same order.
    ///
    /// # Errors
    /// If the program cannot be started, exits, or does not answer in time.
    fn ask(&mut self, questions: &[String]) -> Result<Vec<String>, ProgramError>;

    /// Announces that the verdict is decided, and that all further questions only test the program
    /// itself. An implementation may limit their total time, and hide the program's output.
    fn begin_self_test(&mut self) {}
}

/// The user's program failed. This is an error of the test, and says nothing about the system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProgramError(pub String);

impl fmt::Display for ProgramError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ProgramError {}

impl ProgramError {
    pub(super) fn unstable(question: &str, first: &str, second: &str) -> Self {
        Self(format!(
            "it gave different answers to the same question; it must not use global variables, \
             clocks or random numbers\nquestion: {}\nfirst:    {}\nsecond:   {}",
            clip(question),
            clip(first),
            clip(second)
        ))
    }
}

/// Asks one question.
pub(super) fn ask_one(program: &mut dyn Program, question: &str) -> Result<String, ProgramError> {
    let answer = program.ask(&[question.to_owned()])?.pop();
    answer.ok_or_else(|| ProgramError("it gave no answer".into()))
}

/// Parses an answer. `{"error": TEXT}` is an exception in the user's code.
pub(super) fn parse_answer<T: DeserializeOwned>(line: &str) -> Result<T, ProgramError> {
    #[derive(serde::Deserialize)]
    struct Exception {
        error: String,
    }
    serde_json::from_str(line).map_err(|reason| match serde_json::from_str(line) {
        Ok(Exception { error }) => {
            let error = error.trim_end();
            ProgramError(format!("it raised an exception\n{error}"))
        }
        Err(_) => ProgramError(format!(
            "it wrote {:?}, which is not a valid answer ({reason}); all other output belongs on \
             standard error",
            clip(line)
        )),
    })
}

/// Shortens a text for an error message.
pub(super) fn clip(text: &str) -> String {
    clip_to(text, QUOTED_MAX)
}

pub(super) fn clip_to(text: &str, length: usize) -> String {
    tribunal_results::text::clip(text, length).into_owned()
}
