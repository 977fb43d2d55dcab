//! Suggests what a mistyped path or name of a suite may have meant.

use std::path::{Path, PathBuf};

use walkdir::WalkDir;

use super::error::closest_name;

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// The most directory entries that are examined.
const ENTRIES_MAX: usize = 5_000;

/// Advice for a suite that cannot be read. `names` are those of the built-in suites.
pub(super) fn advise_on_path(path: &Path, names: &[&str]) -> String {
    if let Some(near) = closest_name(&path.to_string_lossy(), names) {
        return format!("did you mean `{near}`? See `tribunal list suites`");
    }
    if let Some(file) = find_similar_file(path) {
        return format!("did you mean `{}`?", file.display());
    }
    match path.extension().is_some() && !has_suite_extension(path) {
        true => "a suite is a YAML file that says what to run and how; `tribunal init` makes one for your own server",
        false => "give the path of a YAML file, or a name from `tribunal list suites`",
    }
    .into()
}

fn has_suite_extension(path: &Path) -> bool {
    path.extension()
        .is_some_and(|own| EXTENSIONS.iter().any(|it| own == *it))
}

/// Searches the nearest directory of the path that exists, one level deeper than the path goes.
fn find_similar_file(path: &Path) -> Option<PathBuf> {
    let here = Path::new(".");
    let base = path.ancestors().find(|it| here.join(it).is_dir())?;
    let (root, rest) = (here.join(base), path.strip_prefix(base).ok()?);
    let walk = WalkDir::new(&root)
        .min_depth(1)
        .max_depth(rest.components().count() + 1);
    let walk = walk.sort_by_file_name().into_iter();
    let entries = walk.filter_entry(|it| !it.file_name().to_string_lossy().starts_with('.'));
    let files = entries
        .take(ENTRIES_MAX)
        .flatten()
        .filter(|it| it.file_type().is_file());
    let mut files =
        Vec::from_iter(files.filter_map(|it| Some(it.path().strip_prefix(&root).ok()?.to_owned())));
    files.retain(|file| has_suite_extension(file) && here.join(base).join(file) != here.join(path));
    // `init` calls its suite this, so it is what a directory stands for.
    let wanted = if rest.as_os_str().is_empty() {
        Path::new("suite")
    } else {
        rest
    };
    let find = |shorten: fn(&Path) -> PathBuf| {
        let texts = Vec::from_iter(files.iter().map(|file| shorten(file).display().to_string()));
        let near = closest_name(
            &shorten(wanted).display().to_string(),
            &Vec::from_iter(texts.iter().map(String::as_str)),
        )?;
        files.get(texts.iter().position(|text| text == near)?)
    };
    let file = find(|it| it.with_extension(""))
        .or_else(|| find(|it| it.file_stem().unwrap_or_default().into()))?;
    Some(base.join(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_file_or_name_is_suggested() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("tribunal")).unwrap();
        for file in [
            "tribunal/suite.yaml",
            "tribunal/resource.yaml",
            "tribunal/client.py",
        ] {
            std::fs::write(folder.path().join(file), "").unwrap();
        }
        for (given, expected) in [
            ("tribunal/suit.yaml", "/tribunal/suite.yaml`?"),
            ("tribunal/suite.yml", "/tribunal/suite.yaml`?"),
            ("tribunal/resource", "/tribunal/resource.yaml`?"),
            ("tribnual/suite.yaml", "/tribunal/suite.yaml`?"),
            ("suite.yaml", "/tribunal/suite.yaml`?"),
            ("tribunal", "/tribunal/suite.yaml`?"),
            ("tribunal/client.yaml", "`tribunal list suites`"),
        ] {
            let advice = advise_on_path(&folder.path().join(given), &["demo"]);
            assert!(advice.ends_with(expected), "{given}: {advice}");
        }
        assert!(advise_on_path(Path::new("dmeo"), &["demo"]).contains("`demo`"));
    }
}
