//! Makes the CI files run every suite that `init` writes, with the variables that those need.

use tribunal_results::text::join;

use super::{GeneratedFile, is_suite, list_variables};

/// The line of the GitHub workflow that begins a step which runs a suite.
const GITHUB_STEP: &str = "      - uses: ./.github/actions/tribunal\n";

pub(crate) fn list_suites(files: &[GeneratedFile]) -> impl Iterator<Item = &GeneratedFile> {
    files.iter().filter(|file| is_suite(file))
}

/// The secret that holds a variable. GitHub forbids names that begin with `GITHUB_` or a digit.
pub(crate) fn github_secret_name(variable: &str) -> String {
    let is_forbidden = variable.to_ascii_uppercase().starts_with("GITHUB_")
        || variable.starts_with(|c: char| c.is_ascii_digit());
    let prefix = if is_forbidden { "TRIBUNAL_" } else { "" };
    format!("{prefix}{variable}")
}

pub(crate) fn adapt_ci_files(files: &mut [GeneratedFile]) {
    let names = list_suites(files).filter_map(|file| file.path.file_stem()?.to_str());
    let matrix = crate::suite::render_inline(&names.collect());
    let secrets = list_variables(files).into_iter();
    let secrets = join(
        secrets.map(|name| {
            format!(
                "          {name}: ${{{{ secrets.{} }}}}\n",
                github_secret_name(name)
            )
        }),
        "",
    );
    for file in files
        .iter_mut()
        .filter(|file| file.path.extension().is_some_and(|it| it == "yml"))
    {
        file.text = file.text.replace("[suite]", &matrix);
        // GitLab passes the variables of a project to every job.
        if !secrets.is_empty() {
            file.text = file.text.replace(
                GITHUB_STEP,
                &format!("{GITHUB_STEP}        env:\n{secrets}"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_forbidden_names_of_secrets_get_a_prefix() {
        assert_eq!(
            ["GITHUB_PAT", "github_pat", "2FA", "APP_TOKEN"].map(github_secret_name),
            [
                "TRIBUNAL_GITHUB_PAT",
                "TRIBUNAL_github_pat",
                "TRIBUNAL_2FA",
                "APP_TOKEN"
            ]
        );
    }
}
