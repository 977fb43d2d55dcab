//! Shows the problems of a suite on its own lines.

use std::fmt;
use std::ops::Range;

use annotate_snippets::{AnnotationKind, Element, Group, Level, Origin, Renderer, Snippet};
use tribunal_results::options::OptionError;

use super::locate::{DuplicateKey, EntryPart, SpanIndex, ValuePath};
use crate::program::secrets;

const PROBLEMS_LISTED_MAX: usize = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SuiteProblem {
    /// Relative, until [`SuiteProblem::under`] adds the path above it.
    pub(super) path: ValuePath,
    pub(super) part: EntryPart,
    /// One sentence.
    pub(super) title: String,
    /// A few words beside the place; may be empty.
    pub(super) label: String,
    /// Another place that is involved, with a label. Its path begins at the root.
    pub(super) related: Option<Box<(ValuePath, String)>>,
    /// Advice, or the names that exist; one sentence each.
    pub(super) help: Vec<String>,
}

impl SuiteProblem {
    pub(super) fn new(title: impl Into<String>) -> Self {
        Self {
            title: title.into(),
            ..Self::default()
        }
    }

    #[must_use]
    pub(super) fn at(mut self, path: ValuePath) -> Self {
        self.path = path;
        self
    }

    #[must_use]
    pub(super) fn on(mut self, part: EntryPart) -> Self {
        self.part = part;
        self
    }

    #[must_use]
    pub(super) fn label(mut self, label: impl Into<String>) -> Self {
        self.label = label.into();
        self
    }

    #[must_use]
    pub(super) fn related(mut self, path: ValuePath, label: impl Into<String>) -> Self {
        self.related = Some(Box::new((path, label.into())));
        self
    }

    #[must_use]
    pub(super) fn help(mut self, help: impl Into<String>) -> Self {
        self.help.push(help.into());
        self
    }

    /// Adds the path above this one.
    #[must_use]
    pub(super) fn under(mut self, above: &ValuePath) -> Self {
        self.path = above.join(&self.path);
        self
    }

    /// An unknown name; suggests the most similar known one.
    pub(super) fn unknown(what: &str, name: &str, known: &[&str]) -> Self {
        let mut problem = Self::new(format!("unknown {what} `{name}`"));
        if let Some(near) = nearest(name, known) {
            problem = problem.label(format!("did you mean `{near}`?"));
        }
        match known {
            [] => problem.help("there are none"),
            _ => problem.help(format!("available: {}", known.join(", "))),
        }
    }
}

impl From<OptionError> for SuiteProblem {
    /// Rewords the errors of serde for people who write YAML.
    fn from(error: OptionError) -> Self {
        let path = ValuePath::parse(&error.path);
        let message = error.message.as_str();
        // In these messages, names are in backticks: first the wrong one, then the allowed ones.
        let names: Vec<&str> = message.split('`').skip(1).step_by(2).collect();
        let problem = match (message, &names[..]) {
            (_, [name, known @ ..]) if message.starts_with("unknown field") => {
                return Self::unknown("key", name, known)
                    .at(path)
                    .on(EntryPart::Key);
            }
            (_, [name, known @ ..]) if message.starts_with("unknown variant") => {
                return Self::unknown("value", name, known).at(path);
            }
            (_, [name]) if message.starts_with("missing field") => {
                Self::new(format!("missing key `{name}`"))
            }
            _ => {
                let must = message.starts_with("must ").then(|| message.to_owned());
                let Some(words) = must.or_else(|| wrong_type(message)) else {
                    return Self::new(message).at(path).on(EntryPart::Entry);
                };
                let subject = path
                    .last_key()
                    .map_or("this".into(), |key| format!("`{key}`"));
                return Self::new(format!("{subject} {words}")).at(path);
            }
        };
        problem.at(path).on(EntryPart::Entry)
    }
}

/// Rewords an error about a type as `must be …, not …`.
fn wrong_type(message: &str) -> Option<String> {
    let types = ["invalid type: ", "invalid value: "];
    let rest = types.iter().find_map(|start| message.strip_prefix(start))?;
    let (found, expected) = rest.rsplit_once(", expected ")?;
    let found = match found {
        "sequence" => "a list",
        "map" => "a mapping",
        "null" | "unit value" => "nothing",
        // The value of a scalar follows the name of its type.
        _ => found
            .split_once(['"', '`'])
            .map_or(found, |(kind, _)| &found[kind.len()..]),
    };
    let expected = match expected {
        "a boolean" => "true or false",
        "a string" => "text",
        "a sequence" => "a list",
        "a map" => "a mapping",
        "f64" | "f32" => "a number",
        "u8" | "u16" | "u32" | "u64" | "usize" | "i64" => "a whole number",
        _ if expected.starts_with("struct ") => "a mapping",
        other => other,
    };
    Some(format!(
        "must be {expected}, not {}",
        found.trim_matches('`')
    ))
}

/// The known name that is most similar to a mistyped one, if any is.
pub(crate) fn nearest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    known
        .iter()
        .map(|candidate| (strsim::damerau_levenshtein(name, candidate), *candidate))
        .filter(|(distance, candidate)| *distance <= (candidate.chars().count() / 3).max(1))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

/// Each problem once, and no more than are shown.
#[derive(Debug, Default)]
pub(super) struct SuiteProblems(Vec<SuiteProblem>);

impl SuiteProblems {
    pub(super) fn push(&mut self, problem: SuiteProblem) {
        if self.0.len() <= PROBLEMS_LISTED_MAX && !self.0.contains(&problem) {
            self.0.push(problem);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A range of bytes in the text, with a label.
type LabeledSpan = (Range<usize>, String);

#[derive(Clone, Debug, PartialEq, Eq)]
struct LocatedProblem {
    title: String,
    mark: Option<LabeledSpan>,
    related: Option<LabeledSpan>,
    help: Vec<String>,
}

/// The problems of a suite that cannot be run. `Display` shows them without colour.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuiteError {
    file: String,
    text: String,
    findings: Vec<LocatedProblem>,
    nothing_selected: bool,
}

impl SuiteError {
    /// A problem of the whole file.
    pub(super) fn whole(file: &str, title: impl Into<String>, help: impl Into<String>) -> Self {
        let finding = LocatedProblem {
            title: title.into(),
            mark: None,
            related: None,
            help: vec![help.into()],
        };
        Self::of(file, "", vec![finding])
    }

    /// The text is not valid YAML, from the byte `at` on.
    pub(super) fn syntax(file: &str, text: &str, at: Option<usize>, title: String) -> Self {
        let before = at.and_then(|at| text.get(..at)).unwrap_or(text);
        let line = before.rsplit('\n').next().unwrap_or_default();
        let tab = line.contains('\t')
            || at.is_some_and(|at| text.get(at..).is_some_and(|rest| rest.starts_with('\t')));
        let finding = LocatedProblem {
            title,
            mark: at.map(|at| (at..at, String::new())),
            related: None,
            help: tab
                .then(|| "YAML is indented with spaces, not with tabs".into())
                .into_iter()
                .collect(),
        };
        Self::of(file, text, vec![finding])
    }

    pub(super) fn duplicates(file: &str, text: &str, index: &SpanIndex) -> Self {
        let finding = |duplicate: &DuplicateKey| LocatedProblem {
            title: format!("`{}` is given twice", duplicate.key),
            mark: Some((duplicate.again.clone(), "again here".into())),
            related: Some((duplicate.first.clone(), "first here".into())),
            help: Vec::new(),
        };
        Self::of(file, text, index.duplicates.iter().map(finding).collect())
    }

    /// `problems` must not be empty.
    pub(super) fn values(
        file: &str,
        text: &str,
        index: &SpanIndex,
        problems: SuiteProblems,
    ) -> Self {
        let finding = |problem: SuiteProblem| LocatedProblem {
            mark: index
                .find(&problem.path, problem.part)
                .map(|range| (range, problem.label)),
            title: problem.title,
            related: problem.related.and_then(|related| {
                let (path, label) = *related;
                let range = index.find(&path, EntryPart::Value)?;
                Some((range, label))
            }),
            help: problem.help,
        };
        let mut findings: Vec<LocatedProblem> = problems.0.into_iter().map(finding).collect();
        findings.sort_by_key(|finding| finding.mark.as_ref().map(|(range, _)| range.start));
        Self::of(file, text, findings)
    }

    fn of(file: &str, text: &str, mut findings: Vec<LocatedProblem>) -> Self {
        let text = secrets::mask_source(text);
        for finding in &mut findings {
            for message in finding.help.iter_mut().chain([&mut finding.title]) {
                *message = secrets::mask(message);
            }
        }
        Self {
            file: file.to_owned(),
            text,
            findings,
            nothing_selected: false,
        }
    }

    pub(super) fn no_match(file: &str, only: &str, names: &[String]) -> Self {
        let title = format!("no run of the suite matches `{only}`");
        let mut error = Self::whole(file, title, format!("its runs: {}", bounded(names)));
        error.nothing_selected = true;
        error
    }

    /// Whether the suite is valid, but no run was selected.
    pub fn nothing_selected(&self) -> bool {
        self.nothing_selected
    }

    /// Renders each problem with file, line and column, and the lines themselves.
    pub fn render(&self, colour: bool) -> String {
        let renderer = if colour {
            Renderer::styled()
        } else {
            Renderer::plain()
        };
        let shown = self.findings.iter().take(PROBLEMS_LISTED_MAX);
        let mut parts: Vec<String> = shown
            .map(|finding| renderer.render(&[self.group(finding)]))
            .collect();
        if self.findings.len() > PROBLEMS_LISTED_MAX {
            parts.push("and more".into());
        }
        parts.join("\n\n")
    }

    fn group<'a>(&'a self, finding: &'a LocatedProblem) -> Group<'a> {
        let group = Group::with_title(Level::ERROR.primary_title(finding.title.as_str()));
        let place: Element<'a> = match &finding.mark {
            Some(mark) => self.snippet(mark, finding.related.as_ref()).into(),
            None => Origin::path(self.file.as_str()).into(),
        };
        let help = finding.help.iter();
        group
            .element(place)
            .elements(help.map(|text| Level::HELP.message(text.as_str())))
    }

    fn snippet<'a>(
        &'a self,
        (range, label): &'a LabeledSpan,
        related: Option<&'a LabeledSpan>,
    ) -> Snippet<'a, annotate_snippets::Annotation<'a>> {
        let label = (!label.is_empty()).then_some(label.as_str());
        let primary = AnnotationKind::Primary.span(range.clone()).label(label);
        let context = related.map(|(range, label)| {
            AnnotationKind::Context
                .span(range.clone())
                .label(label.as_str())
        });
        Snippet::source(self.text.as_str())
            .path(self.file.as_str())
            .annotation(primary)
            .annotations(context)
    }
}

/// Lists the first names, and the number of further ones.
fn bounded(names: &[String]) -> String {
    const SHOWN: usize = 20;
    let shown = names.get(..SHOWN).unwrap_or(names).join(", ");
    match names.len().saturating_sub(SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

impl fmt::Display for SuiteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.render(false))
    }
}

impl std::error::Error for SuiteError {}
