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
            Self::ForReads => "prevented, unless a transaction writes by a condition",
            Self::Partly => "prevented in some cases",
            Self::FoundUnderLoad => "prevented with two careful sessions, possible under load",
            Self::Unknown => "undecided",
        }
    }
}

const LEVEL_WIDTH: usize = 27;

/// A line with what all levels have in common.
pub(super) fn header(result: &IsolationResult) -> String {
    let names = ANOMALIES.iter().map(|(anomaly, _)| *anomaly);
    line(&result.database, names)
}

/// The line of a level.
pub(super) fn row(level: &LevelResult) -> String {
    let cells = ANOMALIES.iter().map(|(anomaly, _)| {
        let protection = level.anomalies.get(anomaly);
        protection.map_or("", |protection| protection.symbol())
    });
    line(&level.level, cells)
}

fn line<'a>(first: &str, cells: impl Iterator<Item = &'a str>) -> String {
    let mut line = format!("{first:<LEVEL_WIDTH$}");
    for ((anomaly, _), cell) in ANOMALIES.iter().zip(cells) {
        let width = anomaly.chars().count().max(3);
        // Writing to a string cannot fail.
        let _infallible = write!(line, " {cell:<width$}");
    }
    line.trim_end().to_owned()
}

/// What the symbols of a result mean.
pub(super) fn legend(result: &IsolationResult) -> String {
    let all = [
        Protection::Prevented,
        Protection::Possible,
        Protection::ForReads,
        Protection::Partly,
        Protection::FoundUnderLoad,
        Protection::Unknown,
    ];
    let occurs = |wanted: &Protection| {
        let mut levels = result.levels.iter();
        levels.any(|level| level.anomalies.values().any(|it| it == wanted))
    };
    let told = all.into_iter().filter(occurs);
    let told = told.map(|it| format!("{} {}", it.symbol(), it.meaning()));
    told.collect::<Vec<_>>().join(" · ")
}

/// What a server says of its version, without where and how it was built.
pub(super) fn short_version(said: &str) -> String {
    let version = said.split([' ', ',']).next().unwrap_or(said);
    if !said.starts_with(|c: char| c.is_ascii_digit()) {
        let words: Vec<&str> = said.split_whitespace().take(2).collect();
        return words.join(" ").trim_end_matches(',').to_owned();
    }
    let number = version.split('-').next().unwrap_or(version);
    let name = ["MariaDB", "TiDB"]
        .into_iter()
        .find(|name| said.contains(name));
    format!("{} {number}", name.unwrap_or("MySQL"))
}

impl IsolationResult {
    /// The line of a level, after the header if it is the first.
    pub(crate) fn lines(&self, at: usize) -> Option<String> {
        let level = self.levels.get(at);
        let row = row(level.filter(|level| !level.anomalies.is_empty())?);
        Some(match at {
            0 => format!("{}\n{row}", header(self)),
            _ => row,
        })
    }

    /// What the symbols mean.
    pub(crate) fn legend(&self) -> String {
        legend(self)
    }
}

#[cfg(test)]
mod tests {
    use super::short_version;

    #[test]
    fn a_version_is_told_in_two_words() {
        for (said, short) in [
            (
                "PostgreSQL 15.18 (Debian 15.18-0+deb12u1) on x86_64-pc-linux-gnu",
                "PostgreSQL 15.18",
            ),
            ("10.11.19-MariaDB-0+deb12u1", "MariaDB 10.11.19"),
            ("8.4.3", "MySQL 8.4.3"),
            ("SQLite 3.40.1", "SQLite 3.40.1"),
        ] {
            assert_eq!(short_version(said), short);
        }
    }
}
