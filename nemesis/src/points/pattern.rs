//! Reduces paths of files and URLs, and keys, to patterns, so that `wal/000017.log` and
//! `wal/000018.log` are the same point.

use std::collections::{HashMap, HashSet, VecDeque};

use super::words::{
    NameTemplate, is_fixed_name, looks_random, push_name_pattern, replace_marked_part,
};

/// The number of distinct names that a directory may have. Further names become `*`, which bounds
/// the patterns for names that do not look generated, such as those of users.
const NAMES_MAX: usize = 24;
/// With this many distinct names, a directory holds data, and its first names become `*`, too.
const DATA_NAMES_MIN: usize = 64;
/// Among data, a name stays if it is used this many times as often as the median one.
const FIXED_NAME_FACTOR: u64 = 8;
/// The number of templates of a directory, and of recent names from which they are inferred.
const TEMPLATES_MAX: usize = 16;
/// With this many files that are named by a letter, as a workload's locks are, the letter is data.
const LETTERS_MIN: usize = 3;
/// The number of directories whose names are remembered.
const DIRECTORIES_MAX: usize = 1000;

#[derive(Debug, Default)]
struct DirectoryNames {
    /// The patterns that are told apart, and how often each was used.
    uses: HashMap<String, u64>,
    surplus: HashSet<String>,
    has_data: bool,
    letters: HashSet<char>,
    templates: VecDeque<NameTemplate>,
    random_names: VecDeque<String>,
}

/// Splits `a.lock` after its letter.
fn split_letter(name: &str) -> Option<(char, &str)> {
    let rest = name.strip_prefix(|first: char| first.is_ascii_lowercase())?;
    (rest.is_empty() || rest.starts_with(['.', '*'])).then_some((name.chars().next()?, rest))
}

impl DirectoryNames {
    /// Replaces a file's letter by a digit. Passes the patterns that had letters to `retire`.
    fn replace_letter(&mut self, name: &str, mut retire: impl FnMut(&str)) -> Option<String> {
        let (letter, rest) = split_letter(name)?;
        if self.letters.insert(letter) && self.letters.len() == LETTERS_MIN {
            self.uses
                .extract_if(|name, _| split_letter(name).is_some())
                .for_each(|(name, _)| retire(&name));
        }
        (self.letters.len() >= LETTERS_MIN).then(|| format!("0{rest}"))
    }

    fn replace_random_part(&mut self, name: &str) -> Option<String> {
        if self.uses.contains_key(name) {
            return None;
        }
        let replaced = replace_marked_part(name).or_else(|| {
            self.templates
                .iter()
                .find_map(|template| template.apply(name))
        });
        if replaced.is_some()
            || !looks_random(name)
            || self.random_names.iter().any(|known| known == name)
        {
            return replaced;
        }
        let template = self
            .random_names
            .iter()
            .find_map(|known| NameTemplate::infer(known, name));
        self.random_names.push_front(name.into());
        self.random_names.truncate(TEMPLATES_MAX);
        self.templates.push_front(template?);
        self.templates.truncate(TEMPLATES_MAX);
        self.templates.front()?.apply(name)
    }

    /// Returns `false` if there is no room for the pattern. Passes those that turn out to be data to `retire`.
    fn admit(&mut self, name: &str, mut retire: impl FnMut(&str)) -> bool {
        if let Some(uses) = self.uses.get_mut(name) {
            *uses += 1;
            return true;
        }
        // Patterns such as `*.tmp` are no data.
        let is_generic = |name: &str| name.starts_with('*');
        if name == "*" || (self.uses.len() < NAMES_MAX && (!self.has_data || is_generic(name))) {
            self.uses.insert(name.into(), 1);
            return true;
        }
        if !self.has_data
            && self.surplus.insert(name.into())
            && NAMES_MAX + self.surplus.len() >= DATA_NAMES_MIN
        {
            let mut counts = Vec::from_iter(self.uses.values().copied());
            counts.sort_unstable();
            let limit = FIXED_NAME_FACTOR * counts[counts.len() / 2];
            self.uses
                .extract_if(|name, uses| *uses < limit && !is_generic(name))
                .for_each(|(name, _)| retire(&name));
            (self.has_data, self.surplus) = (true, HashSet::new());
        }
        false
    }
}

/// Whether the name of a point has this pattern of a path, or one below it.
pub(super) fn mentions_path(point: &str, path: &str) -> bool {
    let path = path.strip_prefix(':').unwrap_or(path);
    let mut rests = point
        .split([' ', '(', ')', ',', ']'])
        .filter_map(|word| word.strip_prefix(path));
    !path.is_empty() && rests.any(|rest| rest.is_empty() || rest.starts_with(['/', ':']))
}

/// The patterns that were seen so far.
#[derive(Debug, Default)]
pub(crate) struct PathPatterns {
    /// By the directory's pattern.
    directories: HashMap<String, DirectoryNames>,
    /// The patterns that will not be returned again.
    pub(super) retired: Vec<String>,
    /// The names in each directory, for [`Self::earlier_pattern_of`].
    earlier_names: HashMap<String, HashSet<String>>,
}

impl PathPatterns {
    /// Returns the pattern of a path whose parts are separated by `/`, and by `:` if it begins with
    /// one. The second form is for keys, which thus do not use up the names of any directory.
    ///
    /// Also returns whether a name that may not be data became `*` for lack of room.
    pub(crate) fn pattern_of(&mut self, path: &str) -> (String, bool) {
        let separators: &[char] = if path.starts_with(':') {
            &[':', '/']
        } else {
            &['/']
        };
        let (mut pattern, mut is_ambiguous) = (String::with_capacity(path.len()), false);
        for part in path.split_inclusive(separators) {
            let name = part.trim_end_matches(separators);
            is_ambiguous |= !name.is_empty() && self.push_name(&mut pattern, name);
            pattern.push_str(&part[name.len()..]);
        }
        (pattern, is_ambiguous)
    }

    /// Appends a name to the pattern of its directory, and returns whether that is ambiguous.
    fn push_name(&mut self, pattern: &mut String, name: &str) -> bool {
        if self.directories.len() < DIRECTORIES_MAX && !self.directories.contains_key(pattern) {
            self.directories
                .insert(pattern.clone(), DirectoryNames::default());
        }
        let Some(names) = self.directories.get_mut(pattern) else {
            pattern.push('*');
            return true;
        };
        let start = pattern.len();
        let is_file = !pattern.starts_with(['/', ':']);
        let retire = |data: &str| self.retired.push([pattern.as_str(), data].concat());
        let numbered = is_file
            .then(|| names.replace_letter(name, retire))
            .flatten();
        let name = numbered.as_deref().unwrap_or(name);
        match names.replace_random_part(name) {
            None if !is_file && is_fixed_name(pattern, name) => pattern.push_str(name),
            replaced => push_name_pattern(pattern, replaced.as_deref().unwrap_or(name)),
        }
        let (directory, name) = pattern.split_at(start);
        if names.admit(name, |data| self.retired.push([directory, data].concat())) {
            return false;
        }
        pattern.replace_range(start.., "*");
        !names.has_data
    }

    /// The pattern that earlier releases gave a path. Their stored runs and suites still use it.
    pub(crate) fn earlier_pattern_of(&mut self, path: &str) -> String {
        let separator = if path.starts_with(':') { ':' } else { '/' };
        let mut pattern = String::with_capacity(path.len());
        for (i, name) in path.split(separator).enumerate() {
            if i > 0 {
                pattern.push(separator);
            }
            let start = pattern.len();
            push_name_pattern(&mut pattern, name);
            let (directory, name) = pattern.split_at(start);
            if !self.admit_earlier_name(directory, name) {
                pattern.replace_range(start.., "*");
            }
        }
        pattern
    }

    /// Returns `false` if there is no room for the name.
    fn admit_earlier_name(&mut self, directory: &str, name: &str) -> bool {
        if let Some(names) = self.earlier_names.get_mut(directory) {
            return names.contains(name) || (names.len() < NAMES_MAX && names.insert(name.into()));
        }
        let has_room = self.earlier_names.len() < DIRECTORIES_MAX;
        if has_room {
            self.earlier_names
                .insert(directory.into(), [name.into()].into());
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use rand::seq::IteratorRandom as _;
    use rand_pcg::Pcg64Mcg;

    use super::*;

    #[test]
    fn files_of_many_locks_are_one_point_but_routes_are_not() {
        let mut patterns = PathPatterns::default();
        let paths = ["a.lock", "b.lock", "c.lock", "a.lock", "/a", "/b", "/c"];
        let found = paths.map(|path| patterns.pattern_of(path).0);
        assert_eq!(
            found,
            ["a.lock", "b.lock", "*.lock", "*.lock", "/a", "/b", "/c"]
        );
        assert_eq!(patterns.retired.len(), 2);
    }

    #[test]
    fn generated_parts_become_stars() {
        for (path, pattern) in [
            ("k17.tmp", "*.tmp"),
            ("k1.3.tmp", "*.tmp"),
            ("pg_wal/000000010000000000000002", "pg_wal/*"),
            ("temp-4711.rdb", "temp*.rdb"),
            ("appendonly.aof.2.incr.aof", "appendonly.aof*.incr.aof"),
            ("tmpa_qxwzkp", "tmp*"),
            ("data.qXbTzA", "data*"),
            ("MANIFEST-000004", "MANIFEST*"),
            (
                "/holds/6f1c2a9e-beef-4c1d-8e2f-0a1b2c3d4e5f/pay",
                "/holds/*/pay",
            ),
            ("/getUserById", "/getUserById"),
            ("größe.db-wal", "größe.db-wal"),
            (".", "."),
            (":product:k17:floor", ":product:*:floor"),
            ("/jobs/7:cancel", "/jobs/*"),
        ] {
            assert_eq!(PathPatterns::default().pattern_of(path).0, pattern);
            assert_eq!(PathPatterns::default().earlier_pattern_of(path), pattern);
        }
    }

    #[test]
    fn a_directory_has_a_bounded_number_of_patterns() {
        let mut patterns = PathPatterns::default();
        let users = (1..DATA_NAMES_MIN).map(|length| format!("/users/{}/name", "x".repeat(length)));
        let distinct: HashSet<_> = users.map(|path| patterns.pattern_of(&path)).collect();
        assert_eq!(distinct.len(), NAMES_MAX + 1);
        assert_eq!(patterns.pattern_of("/users/x/name").0, "/users/x/name");
        assert!(distinct.contains(&("/users/*/name".into(), true)));
    }

    #[test]
    fn routes_that_look_like_ids_are_kept() {
        for path in [
            "/feed",
            "/v1",
            "/api/v2/news-feed",
            "/v1beta1/phase2",
            ":jobs/dead",
        ] {
            assert_eq!(PathPatterns::default().pattern_of(path).0, path);
        }
    }

    fn draw(rng: &mut Pcg64Mcg, alphabet: &str, length: usize) -> String {
        (0..length)
            .filter_map(|_| alphabet.chars().choose(rng))
            .collect()
    }

    #[test]
    fn temporary_names_of_one_form_are_one_pattern() {
        let rng = &mut Pcg64Mcg::new(1);
        let python = "abcdefghijklmnopqrstuvwxyz0123456789_";
        let mixed = python[..36].to_owned() + &python[..26].to_uppercase();
        for (alphabet, length) in [(python, 8), (&mixed, 6), (&mixed, 10), ("0123456789", 9)] {
            for form in [
                "tmp?",
                ".tmp?",
                ".a.tmp-?/new",
                "data.?",
                "state?.json",
                "db_?.tmp",
                "?.part",
            ] {
                let mut patterns = PathPatterns::default();
                let all = Vec::from_iter((0..300).map(|_| {
                    patterns.pattern_of(&form.replace('?', &draw(rng, alphabet, length)))
                }));
                assert!(
                    all[6..].iter().all(|pattern| *pattern == all[6]),
                    "{form}: {all:?}"
                );
                assert_eq!(patterns.pattern_of("manifest").0, "manifest");
            }
        }
    }

    #[test]
    fn many_keys_are_one_pattern_beside_a_frequent_route() {
        let (mut patterns, rng) = (PathPatterns::default(), &mut Pcg64Mcg::new(1));
        for i in 0..3000 {
            let [lock, owner] = [5, 7].map(|length| draw(rng, "ghijklmnop", length));
            let pattern = patterns.pattern_of(&format!("/acquire/{lock}/{owner}"));
            assert!(i < 100 || pattern == ("/acquire/*/*".into(), false));
            assert_eq!(patterns.pattern_of("/acquire/all").0, "/acquire/all");
        }
    }
}
