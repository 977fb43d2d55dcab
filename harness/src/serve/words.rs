//! The words of each operation, by which a filter finds it. Values are not in the index of a history,
//! so collecting them takes a pass over its file.

use tribunal_results::history::journal::index::NameInterner;
use tribunal_results::report::window::{TimelineOperation, split_words};

#[derive(Debug, Default)]
pub(super) struct OperationWords {
    names: NameInterner,
    /// The numbers of the words of all operations, one operation after another.
    words: Vec<u32>,
    /// Where the words of each operation end.
    ends: Vec<usize>,
}

impl OperationWords {
    pub(super) fn collect<'a>(operations: impl Iterator<Item = TimelineOperation<'a>>) -> Self {
        let mut all = Self::default();
        for operation in operations {
            let text = operation.searched_text();
            (all.words).extend(split_words(&text).map(|word| all.names.number(&word)));
            all.ends.push(all.words.len());
        }
        all
    }

    /// For each operation, whether it has all words of the filter.
    pub(super) fn find_matches(&self, filter: &str) -> Vec<bool> {
        let wanted: Option<Vec<u32>> = split_words(filter)
            .map(|word| self.names.find(&word))
            .collect();
        let starts = std::iter::once(&0).chain(&self.ends);
        let has_all = |(start, end): (&usize, &usize)| {
            let own = &self.words[*start..*end];
            (wanted.as_ref()).is_some_and(|words| words.iter().all(|word| own.contains(word)))
        };
        starts.zip(&self.ends).map(has_all).collect()
    }
}
