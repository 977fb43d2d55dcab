//! Finds code that searches a text for a phrase. Rewording a message must not change a verdict.

use std::collections::{BTreeMap, BTreeSet};

use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Expr, ExprMethodCall, ImplItemConst, ItemConst, Macro, Token};

use super::untyped::{subject, text};
use super::{SOURCES, root};

/// The files and folders that may search for phrases, each with the number of its places.
const READERS: &[(&str, usize)] = &[
    // These read stored files.
    ("checkers/src/run/protocol.rs", 2),
    ("harness/src/campaign/stored_symptom.rs", 2),
    ("harness/src/campaign/symptom.rs", 1),
    ("harness/src/record/logs/cut.rs", 2),
    ("harness/src/run/network/deterministic", 2),
    ("harness/src/suite/environment.rs", 1),
    ("nemesis/src/faults/aimed/lose_reply.rs", 1),
    ("results/src/history", 4),
    ("results/src/operation/client_failure.rs", 3),
    ("results/src/record.rs", 2),
    ("results/src/verdict/parts.rs", 1),
    // These only lay out stored text.
    ("checkers/src/run/evidence/coverage.rs", 1),
    ("harness/src/cli", 4),
    ("results/src/report", 7),
    ("results/src/text", 11),
    // These read the output of other processes or of libraries.
    ("checkers/src/custom/model/pattern.rs", 3),
    ("checkers/src/run/crash_log.rs", 1),
    ("checkers/src/run/crash_message.rs", 4),
    ("checkers/src/run/exceptions.rs", 2),
    ("harness/src/campaign/crash.rs", 1),
    ("harness/src/campaign/engine/process.rs", 1),
    ("harness/src/cluster/guard.rs", 1),
    ("harness/src/cluster/localhost.rs", 1),
    ("harness/src/init", 7),
    ("harness/src/suite/error.rs", 6),
    ("harness/src/suite/resolve.rs", 1),
    ("harness/src/vm", 4),
    ("nemesis/src/faults/elsewhere/error_output.rs", 1),
    ("nemesis/src/faults/mod.rs", 2),
    ("targets/src/custom", 3),
    ("targets/src/systems", 5),
    // These names only look like those of sentences.
    ("checkers/src/judge/verify/watches/mod.rs", 2),
    ("harness/src/program/scratch.rs", 1),
];

#[rustfmt::skip]
const SEARCHES: [&str; 11] = [
    "contains", "starts_with", "ends_with", "strip_prefix", "strip_suffix", "split_once", "rsplit_once",
    "split", "find", "rfind", "matches",
];
/// The fields that hold nothing but our own sentences.
const PROSE: [&str; 5] = ["claim", "sentence", "summary", "remedy", "subject"];

fn is_phrase(text: &str) -> bool {
    text.contains(' ') && text.chars().filter(char::is_ascii_lowercase).count() > 3
}

#[derive(Default)]
struct PhraseSearches {
    /// The names of the constants that are phrases.
    constants: BTreeSet<String>,
    /// The line of each search, with the name of the constant on which it depends.
    found: Vec<(usize, Option<String>)>,
}

impl PhraseSearches {
    fn of(code: &str) -> Self {
        let mut searches = Self::default();
        searches.visit_file(&syn::parse_file(code).unwrap());
        searches
    }

    fn lines(&self, constants: &BTreeSet<String>) -> BTreeSet<usize> {
        let found = self
            .found
            .iter()
            .filter(|(_, name)| name.as_ref().is_none_or(|it| constants.contains(it)));
        found.map(|it| it.0).collect()
    }

    fn add_constant(&mut self, name: &syn::Ident, value: &Expr) {
        self.constants.extend(
            text(value)
                .filter(|it| is_phrase(it))
                .map(|_| name.to_string()),
        );
    }
}

impl Visit<'_> for PhraseSearches {
    fn visit_item_const(&mut self, item: &ItemConst) {
        self.add_constant(&item.ident, &item.expr);
    }

    fn visit_impl_item_const(&mut self, item: &ImplItemConst) {
        self.add_constant(&item.ident, &item.expr);
    }

    fn visit_expr_method_call(&mut self, call: &ExprMethodCall) {
        if let Some(pattern) = call
            .args
            .first()
            .filter(|_| SEARCHES.iter().any(|it| call.method == it))
        {
            let (line, literal) = (call.span().end().line, text(pattern));
            let is_separator = matches!(pattern, Expr::Lit(_) | Expr::Closure(_))
                && literal
                    .as_ref()
                    .is_none_or(|it| !it.contains(char::is_alphabetic));
            if literal.is_some_and(|it| is_phrase(&it))
                || (PROSE.contains(&&*subject(&call.receiver)) && !is_separator)
            {
                self.found.push((line, None));
            } else {
                self.found.push((line, Some(subject(pattern))));
            }
        }
        visit::visit_expr_method_call(self, call);
    }

    fn visit_macro(&mut self, call: &Macro) {
        let args = call.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated);
        args.iter().flatten().for_each(|it| self.visit_expr(it));
    }
}

#[test]
fn only_readers_search_for_phrases() {
    let searches = Vec::from_iter(
        SOURCES
            .iter()
            .map(|it| (it, PhraseSearches::of(&it.production))),
    );
    let constants = searches
        .iter()
        .flat_map(|it| it.1.constants.clone())
        .collect();
    let mut wrong = BTreeMap::new();
    for (source, searches) in &searches {
        let file = source.file.strip_prefix(root()).unwrap().to_str().unwrap();
        for line in searches
            .lines(&constants)
            .into_iter()
            .filter(|_| !file.ends_with("tests.rs"))
        {
            wrong.insert(
                format!("{file}:{line}"),
                source.production.lines().nth(line - 1).unwrap().trim(),
            );
        }
    }
    for (reader, count) in READERS {
        let found = wrong.keys().filter(|it| it.starts_with(reader)).count();
        assert!(found >= *count, "lower the number for {reader} to {found}");
        wrong.retain(|place, _| found > *count || !place.starts_with(reader));
    }
    assert!(
        wrong.is_empty(),
        "pass a type instead of parsing a sentence: {wrong:#?}"
    );
}

#[test]
fn each_form_of_a_search_is_found() {
    for (code, count) in [
        (r#"error.contains("cannot write the history")"#, 1),
        (r#"gap.and_then(|it| it.strip_prefix("incomplete "))"#, 1),
        ("reason.text.starts_with(Reason::INVALID)", 1),
        (r#"matches!(run.claim.contains("listens"), true)"#, 1),
        ("claim.split('\\n')", 0),
        (r#"code.starts_with("status-5")"#, 0),
    ] {
        let searches = PhraseSearches::of(&format!(
            r#"const INVALID: &str = "cannot build"; fn f() {{ {code} }}"#
        ));
        assert_eq!(searches.lines(&searches.constants).len(), count, "{code}");
    }
}
