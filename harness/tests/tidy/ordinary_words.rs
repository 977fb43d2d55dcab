//! Masking a password must not change a verdict, even if the password is a word that Tribunal looks for.

use std::collections::BTreeSet;

use proc_macro2::{TokenStream, TokenTree};

use super::{root, sources_in};

const LIST: &str = "harness/src/program/secrets/ordinary_words.txt";
/// The code that searches masked text, and whose findings affect a verdict.
const READERS: [&str; 12] = [
    "checkers/src/run/crash_log.rs",
    "checkers/src/run/error_words.rs",
    "checkers/src/run/exceptions.rs",
    "checkers/src/run/crash_message.rs",
    "checkers/src/run/protocol.rs",
    "checkers/src/run/restarts.rs",
    "harness/src/cluster/logs.rs",
    "harness/src/record/logs/cut.rs",
    "results/src/history/fault.rs",
    "results/src/history/holds.rs",
    "results/src/operation/client_failure.rs",
    "results/src/text/logged_error.rs",
];

/// Collects the words of string literals, without those of attributes and doc comments.
fn collect_words(tokens: TokenStream, words: &mut BTreeSet<String>) {
    let mut is_attribute = false;
    for token in tokens {
        match &token {
            TokenTree::Group(group) if !is_attribute => collect_words(group.stream(), words),
            TokenTree::Literal(literal) => {
                if let syn::Lit::Str(text) = syn::Lit::new(literal.clone()) {
                    let text = text.value().to_ascii_lowercase();
                    let parts = text.split(|c: char| !c.is_ascii_alphabetic());
                    words.extend(parts.filter(|word| word.len() > 3).map(str::to_owned));
                }
            }
            _ => {}
        }
        is_attribute = matches!(&token, TokenTree::Punct(mark)
            if mark.as_char() == '#' || (is_attribute && mark.as_char() == '!'));
    }
}

#[test]
fn every_word_that_affects_a_verdict_is_ordinary() {
    let list = std::fs::read_to_string(root().join(LIST)).unwrap();
    let mut words = BTreeSet::new();
    for reader in READERS {
        let source = sources_in(&root().join(reader)).next().expect(reader);
        collect_words(source.production.parse().unwrap(), &mut words);
    }
    assert!(words.contains("panicked"));
    words.retain(|word| !list.contains(word));
    assert!(words.is_empty(), "add these words to {LIST}: {words:?}");
}
