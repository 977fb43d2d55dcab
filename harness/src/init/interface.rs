//! The interfaces through which clients reach a system, and the adapter that is drafted for each.

use std::path::Path;

use clap::ValueEnum;

use super::find::find_local_python;
use super::{FOLDER, GeneratedFile, Language, quote_for_yaml, suite_relative_path};

/// How clients talk to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Interface {
    /// HTTP requests.
    Http,
    /// A command-line client.
    Cli,
    /// Lines of text over TCP.
    Text,
    /// The Redis protocol.
    Redis,
    /// gRPC, in Python or Go.
    Grpc,
}

/// The drafts for interfaces other than HTTP, which has one in every language. Their names differ,
/// because an existing adapter is never overwritten.
const DRAFTS: [(Interface, Language, &str, &str); 5] = [
    (
        Interface::Cli,
        Language::Python,
        "cli_client.py",
        include_str!("../../templates/adapters/cli_client.py"),
    ),
    (
        Interface::Text,
        Language::Python,
        "text_client.py",
        include_str!("../../templates/adapters/text_client.py"),
    ),
    (
        Interface::Redis,
        Language::Python,
        "redis_client.py",
        include_str!("../../templates/adapters/redis_client.py"),
    ),
    (
        Interface::Grpc,
        Language::Python,
        "grpc_client.py",
        include_str!("../../templates/adapters/grpc_client.py"),
    ),
    (
        Interface::Grpc,
        Language::Go,
        "grpc_client.go",
        include_str!("../../templates/adapters/grpc_client.go"),
    ),
];

impl Interface {
    /// Whether there is a draft in this language.
    pub(crate) fn has_draft_in(self, language: Language) -> bool {
        self.draft_in(language).is_some()
    }

    /// The name and the text of the adapter's file.
    fn draft_in(self, language: Language) -> Option<(&'static str, String)> {
        if self == Self::Http {
            return Some((language.file(), language.adapter_source()));
        }
        let (.., name, text) = DRAFTS
            .into_iter()
            .find(|&(interface, drafted, ..)| interface == self && drafted == language)?;
        Some((name, text.to_owned()))
    }

    /// The words by which the options of servers name this interface, as in `--http-port`.
    pub(super) const fn option_words(self) -> &'static [&'static str] {
        match self {
            Self::Http => &["http", "api", "rest", "web"],
            Self::Redis => &["redis", "resp"],
            Self::Grpc => &["grpc"],
            Self::Cli | Self::Text => &[],
        }
    }

    /// Tells the user what the adapter assumes.
    pub(crate) const fn advice(self) -> &'static str {
        match self {
            Self::Http => {
                "The adapter sends GET, PUT and POST /KEY: replace them with your requests. A web application\nneeds no adapter: see --requests."
            }
            Self::Cli => {
                "The adapter runs `./client --server ADDRESS get KEY` and `… put KEY VALUE`: replace these commands\nand their answers with yours."
            }
            Self::Text => {
                "The adapter sends the lines `GET KEY` and `SET KEY VALUE`: replace them and their answers with yours."
            }
            Self::Redis => "The adapter sends GET and SET: replace them if your commands differ.",
            Self::Grpc => {
                "The adapter calls Get and Put of a service KV: replace these names with those of your service."
            }
        }
    }
}

/// An adapter for the user to edit.
#[derive(Clone, Debug)]
pub(crate) struct AdapterDraft {
    pub interface: Interface,
    pub language: Language,
    pub file_name: &'static str,
    text: String,
    /// The Python of the project's virtual environment, if the adapter needs its packages.
    local_python: Option<String>,
}

impl AdapterDraft {
    /// Returns `None` if there is no draft in this language.
    pub(crate) fn new(project: &Path, interface: Interface, language: Language) -> Option<Self> {
        let (file_name, text) = interface.draft_in(language)?;
        let needs_packages = interface == Interface::Grpc && language == Language::Python;
        Some(Self {
            interface,
            language,
            file_name,
            text,
            local_python: find_local_python(project).filter(|_| needs_packages),
        })
    }

    pub(super) fn file(&self) -> GeneratedFile {
        GeneratedFile {
            path: Path::new(FOLDER).join(self.file_name),
            about: "the adapter: sends the operations to your server",
            text: self.text.clone(),
            executable: self.text.starts_with("#!"),
        }
    }

    pub(super) fn has_cas(&self) -> bool {
        self.interface == Interface::Http
    }

    /// The command that installs the packages that the adapter imports.
    pub(crate) fn install_command(&self) -> Option<String> {
        let python = self.local_python.as_deref().unwrap_or("python3");
        (self.interface == Interface::Grpc && self.language == Language::Python)
            .then(|| format!("{python} -m pip install grpcio grpcio-tools"))
    }

    /// The command that runs the adapter in the project's directory.
    pub(crate) fn command(&self) -> Vec<String> {
        self.command_in(FOLDER, self.local_python.clone())
    }

    /// The command as a suite names it: the items of a list in YAML's flow style.
    pub(super) fn render_command(&self) -> String {
        let python = self.local_python.as_deref().map(suite_relative_path);
        let words = self.command_in("{{suite.dir}}", python);
        let words: Vec<String> = words.iter().map(|word| quote_for_yaml(word)).collect();
        words.join(", ")
    }

    fn command_in(&self, folder: &str, python: Option<String>) -> Vec<String> {
        let starter = self.language.starter().iter().map(ToString::to_string);
        let mut words = python.map_or_else(|| starter.collect(), |python| vec![python]);
        words.push(format!("{folder}/{}", self.file_name));
        if let (Language::Go, Some((helper, _))) = (self.language, self.language.helper()) {
            words.push(format!("{folder}/{helper}"));
        }
        words
    }
}
