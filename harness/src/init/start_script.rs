//! The `start` script of a Node package, if it runs a file.

use std::path::Path;

/// File extensions of scripts that Node can run. TypeScript needs Node 22.18, or one of
/// `TYPESCRIPT_RUNNERS`.
pub(super) const NODE_EXTENSIONS: [&str; 6] = ["js", "mjs", "cjs", "ts", "mts", "cts"];
pub(super) const TYPESCRIPT_RUNNERS: [&str; 2] = ["tsx", "ts-node"];
const OTHER_RUNNERS: [&str; 4] = ["node", "bun", "ts-node-esm", "vite-node"];
/// These restart the program when a file changes, and so would hide its exit.
const WATCH_WORDS: [&str; 2] = ["watch", "--watch"];
/// Options whose value is a module or a file.
const PATH_OPTIONS: [&str; 5] = ["-r", "--require", "--import", "--loader", "--env-file"];
/// Steps before the program that only build it.
const BUILD_STEPS: [&str; 4] = ["tsc", "npm run build", "yarn build", "pnpm build"];

#[derive(Debug)]
pub(super) struct StartScript {
    runner: String,
    /// The options of the runner that work in any directory.
    switches: Vec<String>,
    /// The file, relative to the project.
    pub(super) file: String,
    /// Whether the fields above say all that the script does. Otherwise it has variables, arguments
    /// or other options, and only a shell in the project's directory can run it.
    pub(super) is_complete: bool,
}

impl StartScript {
    pub(super) fn parse(script: &str) -> Option<Self> {
        let mut steps = script.rsplit("&&").map(str::trim);
        let words = shlex::split(steps.next()?)?;
        let mut is_complete = steps.all(|step| BUILD_STEPS.contains(&step));
        let mut words = words.into_iter().filter(|word| word != "npx");
        let runner = words.find(|word| {
            let is_variable = word.contains('=') || word == "cross-env";
            is_complete &= !is_variable;
            !is_variable
        })?;
        let mut runners = TYPESCRIPT_RUNNERS.iter().chain(&OTHER_RUNNERS);
        runners.find(|known| **known == runner)?;
        let mut switches = Vec::new();
        let file = loop {
            let word = words.next()?;
            if PATH_OPTIONS.contains(&word.as_str()) {
                words.next();
                is_complete = false;
            } else if word.starts_with('-') && word.contains('=') {
                is_complete = false;
            } else if is_script(&word) {
                break word;
            } else if !word.starts_with('-') && !WATCH_WORDS.contains(&word.as_str()) {
                // This is the value of the option before it.
                switches.pop();
                is_complete = false;
            } else if !WATCH_WORDS.contains(&word.as_str()) {
                switches.push(word);
            }
        };
        Some(Self {
            runner,
            switches,
            file: file.trim_start_matches("./").to_owned(),
            is_complete: is_complete && words.next().is_none(),
        })
    }

    /// The runner and its options. Like npm, prefers the project's own copy to one in `PATH`.
    pub(super) fn interpreter(&self, project: &Path) -> Vec<String> {
        let local = format!("node_modules/.bin/{}", self.runner);
        let runner = if project.join(&local).exists() {
            local
        } else {
            self.runner.clone()
        };
        [&[runner], self.switches.as_slice()].concat()
    }
}

fn is_script(word: &str) -> bool {
    let extension = word.rsplit_once('.').map(|(_, extension)| extension);
    extension.is_some_and(|extension| NODE_EXTENSIONS.contains(&extension))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_complete_only_if_nothing_is_left_out() {
        for (script, interpreter, is_complete) in [
            ("npx tsx watch ./kv.ts", "tsx", true),
            (
                "ts-node --transpile-only kv.ts",
                "ts-node --transpile-only",
                true,
            ),
            ("tsc && node kv.ts", "node", true),
            ("cd api && node kv.ts", "node", false),
            ("MODE=test bun kv.ts", "bun", false),
            ("node -r ./setup.js kv.ts", "node", false),
            ("node --import=./setup.js kv.ts", "node", false),
            ("ts-node -P server.json kv.ts", "ts-node", false),
            ("node kv.ts --port 3000", "node", false),
        ] {
            let start = StartScript::parse(script).unwrap();
            let words = start.interpreter(Path::new("/nonexistent")).join(" ");
            assert_eq!(
                (&*words, &*start.file, start.is_complete),
                (interpreter, "kv.ts", is_complete),
                "{script}"
            );
        }
        for script in ["next start", "node .", "", "node 'kv.js"] {
            assert!(StartScript::parse(script).is_none(), "{script}");
        }
    }
}
