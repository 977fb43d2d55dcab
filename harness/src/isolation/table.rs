//! The result as a table in a terminal.

use std::fmt::Write as _;

use super::cases::ANOMALIES;
use super::{IsolationResult, LevelResult, Protection};

impl Protection {
    pub(super) const fn symbol(self) -> &'static str {
        match self {
            Self::Prevented => "✓",
            Self::Possible => "–",
            Self::ForReads => "R/O",
            Self::Partly => "some",
            Self::FoundUnderLoad => "✗",
            Self::Unknown => "?",
        }
    }

    pub(super) const fn meaning(self) -> &'static str {
        match self {
            Self::Prevented => "prevented",
            Self::Possible => "possible",
            Self::ForReads => "prevented, except for predicate writes",
            Self::Partly => "prevented in some cases",
            Self::FoundUnderLoad => "prevented in the scripted cases, possible under load",
            Self::Unknown => "undecided",
        }
    }
}

const LEVEL_WIDTH: usize = 27;

/// The header line: the database and the anomalies.
pub(super) fn format_header(result: &IsolationResult) -> String {
    let names = ANOMALIES.iter().map(|(anomaly, _)| *anomaly);
    format_line(&result.database, names)
}

/// Formats the table row of one isolation level.
pub(super) fn format_row(level: &LevelResult) -> String {
    let cells = ANOMALIES.iter().map(|(anomaly, _)| {
        let protection = level.anomalies.get(anomaly);
        protection.map_or("", |protection| protection.symbol())
    });
    format_line(&level.level, cells)
}

fn format_line<'a>(first: &str, cells: impl Iterator<Item = &'a str>) -> String {
    let mut line = format!("{first:<LEVEL_WIDTH$}");
    for ((anomaly, _), cell) in ANOMALIES.iter().zip(cells) {
        let width = anomaly.chars().count().max(3);
        // Writing to a string cannot fail.
        let _infallible = write!(line, " {cell:<width$}");
    }
    line.trim_end().to_owned()
}

/// Explains the symbols that occur in a result.
pub(super) fn format_legend(result: &IsolationResult) -> String {
    let protections = [
        Protection::Prevented,
        Protection::Possible,
        Protection::ForReads,
        Protection::Partly,
        Protection::FoundUnderLoad,
        Protection::Unknown,
    ];
    let occurs = |wanted: &Protection| {
        let mut levels = result.levels.iter();
        levels.any(|level| {
            level
                .anomalies
                .values()
                .any(|protection| protection == wanted)
        })
    };
    let entries = protections.into_iter().filter(occurs);
    let entries =
        entries.map(|protection| format!("{} {}", protection.symbol(), protection.meaning()));
    entries.collect::<Vec<_>>().join(" · ")
}

/// Shortens a server's version string to its name and number.
pub(super) fn short_version(full_version: &str) -> String {
    let version = full_version
        .split([' ', ','])
        .next()
        .unwrap_or(full_version);
    if !full_version.starts_with(|c: char| c.is_ascii_digit()) {
        let words: Vec<&str> = full_version.split_whitespace().take(2).collect();
        return words.join(" ").trim_end_matches(',').to_owned();
    }
    let number = version.split('-').next().unwrap_or(version);
    let name = ["MariaDB", "TiDB"]
        .into_iter()
        .find(|name| full_version.contains(name));
    format!("{} {number}", name.unwrap_or("MySQL"))
}

impl IsolationResult {
    /// Formats the row of the level at `index`, preceded by the header if it is the first. `None`
    /// if the level has no results yet.
    pub(crate) fn format_level(&self, index: usize) -> Option<String> {
        let level = self.levels.get(index);
        let row = format_row(level.filter(|level| !level.anomalies.is_empty())?);
        Some(match index {
            0 => format!("{}\n{row}", format_header(self)),
            _ => row,
        })
    }

    /// Explains the symbols in the table.
    pub(crate) fn legend(&self) -> String {
        format_legend(self)
    }
}

#[cfg(test)]
mod tests {
    use super::short_version;

    #[test]
    fn a_version_is_shortened_to_two_words() {
        for (full_version, short) in [
            (
                "PostgreSQL 15.18 (Debian 15.18-0+deb12u1) on x86_64-pc-linux-gnu",
                "PostgreSQL 15.18",
            ),
            ("10.11.19-MariaDB-0+deb12u1", "MariaDB 10.11.19"),
            ("8.4.3", "MySQL 8.4.3"),
            ("SQLite 3.40.1", "SQLite 3.40.1"),
        ] {
            assert_eq!(short_version(full_version), short);
        }
    }
}
