//! `tribunal init`: creates a test for the user's system.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::{Args, ValueEnum as _};
use tribunal_results::text::join;
use tribunal_targets::custom::compose;
use tribunal_targets::target::program;

use super::{CliError, CliResult, exit, output, quoted};
use crate::init::{
    self, AdapterDraft, CiProvider, Cluster, EXAMPLE, FOLDER, GeneratedFile, GitSource,
    InitOptions, Interface, LOOKED_FOR, Language, NodeCommands, NodeProgram,
};
use crate::program::secrets;
use crate::suite;

const AFTER_HELP: &str = "\
Examples:
  tribunal init                                   find this project's server, and write tribunal/
  tribunal init --bin ./server.py --lang node     specify the server, and write a JavaScript adapter
  tribunal init --bin target/debug/kv -- --listen '{{node.addr}}' --data '{{data_dir}}'
                                                  set the arguments of your server; `{{…}}` are
                                                  variables (see docs/reference/command.md)
  tribunal init --command './kv --http 8001' --command './kv --http 8002 --join localhost:8001'
                                                  start a cluster with the commands of its README
  tribunal init --procfile Procfile --client-ports 7001,7002,7003 --client redis
                                                  start its entries, and draft a client for this protocol
  tribunal init --requests session.har            draft the tests from a HAR file or curl commands
  tribunal init --model                           add a model of your own operations
  tribunal init --lock                            draft the test of a lock library
  tribunal init --ci github                       add a GitHub Actions workflow

Only missing files are added. --force overwrites the others, and keeps them as FILE.bak.
Exit codes: 0 files written · 64 no program or several found, or the test exists already.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(super) struct InitArgs {
    /// Project directory; the test is written to its folder tribunal/
    #[arg(default_value = ".")]
    dir: PathBuf,
    /// Program that runs one node [default: the program that the project builds]
    #[arg(long, value_name = "FILE")]
    bin: Option<String>,
    /// Command that starts one node of a cluster on localhost, as typed in a shell; repeat it for each node
    #[arg(long = "command", value_name = "COMMAND", conflicts_with_all = ["bin", "arguments", "lock"])]
    commands: Vec<String>,
    /// Procfile whose every entry is a node [default: the project's, if it starts one program several times]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["commands", "bin", "arguments", "lock"])]
    procfile: Option<PathBuf>,
    /// Port at which each node of the cluster serves clients, in order [default: from the commands, if they are clear]
    #[arg(long, value_name = "PORTS", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..))]
    #[arg(conflicts_with_all = ["bin", "arguments", "lock"])]
    client_ports: Vec<u16>,
    /// Interface for which a client is drafted
    #[arg(long, value_enum, value_name = "INTERFACE", default_value = "http")]
    #[arg(conflicts_with_all = ["model", "requests", "lock"])]
    client: Interface,
    /// Language of the adapter [default: that of the program, or Python; a cluster with HTTP needs no adapter]
    #[arg(long, value_enum)]
    lang: Option<Language>,
    /// Test your own operations: write custom.yaml, an example model and its helper, too
    #[arg(long)]
    model: bool,
    /// Draft the operations from a file of curl commands, or a HAR file; no request is sent
    #[arg(long, value_name = "FILE", conflicts_with_all = ["model", "lang"])]
    requests: Option<PathBuf>,
    /// Draft the test of a lock library, in Python or JavaScript
    #[arg(long, conflicts_with_all = ["model", "requests", "bin", "arguments"])]
    lock: bool,
    /// Write a CI configuration, too
    #[arg(long, value_enum, default_value = "none")]
    ci: CiProvider,
    /// Overwrite existing files, except the adapter and the model, and keep backups
    #[arg(long)]
    force: bool,
    /// Arguments of the program [default: its address and its data directory]
    #[arg(last = true)]
    arguments: Vec<String>,
}

impl InitArgs {
    /// Whether the command asks for a CI configuration, and for nothing that would change a suite.
    fn adds_only_ci(&self) -> bool {
        self.ci != CiProvider::None && !self.drafts_suite() && !self.model && self.bin.is_none()
    }

    fn describes_cluster(&self) -> bool {
        !self.commands.is_empty() || self.procfile.is_some() || !self.client_ports.is_empty()
    }

    /// Whether the options are meant for a new `suite.yaml`, and so are lost if an existing one is kept.
    fn drafts_suite(&self) -> bool {
        self.lock
            || self.requests.is_some()
            || self.client != Interface::Http
            || (self.describes_cluster() && !self.model)
    }
}

/// Runs `tribunal init`: generates a suite, an adapter and any CI files, and adds them to the project.
pub(super) fn run_init(args: &InitArgs) -> CliResult {
    let suites = init::read_suites(&args.dir);
    // This is the text of the existing suites if they stay in place of a new one, and otherwise `None`.
    let kept_text = join_kept_suites(args, &suites);
    let (node, cluster) = choose_nodes(args, kept_text.as_deref())?;
    let kept_language = kept_text.as_deref().and_then(find_adapter_language);
    let own_language = Some(kept_language.unwrap_or(node.language))
        .filter(|language| args.client.has_draft_in(*language));
    let language = args.lang.or(own_language).unwrap_or(Language::Python);
    let adapter = draft_adapter(args, language, cluster.is_some())?;
    let source = GitSource::find();
    let schema = serde_json::to_string_pretty(&suite::schema(&suite::Catalogue::built_in()));
    let client_candidates = find_client_candidates(args, &node);
    let options = InitOptions {
        program: &node,
        arguments: &args.arguments,
        cluster: cluster.as_ref(),
        adapter: adapter.as_ref(),
        ci: args.ci,
        source: source.as_ref(),
        schema: &schema.map_err(anyhow::Error::new)?,
    };
    let mut files = init::generate_files(&options, &client_candidates);
    if args.ci != CiProvider::None {
        let installed =
            with_servers_of_suites(args, &node, kept_text.as_deref().unwrap_or_default());
        files.push(init::setup_file(&args.dir, &installed, language));
    }
    if kept_text.is_some() && args.adds_only_ci() {
        // A project whose suites have other names gets no new `suite.yaml`.
        files.retain(|file| {
            !file.path.ends_with("suite.yaml") || args.dir.join(&file.path).exists()
        });
    }
    let mut own_code = add_drafts(args, language, &mut files)?;
    if let Some(adapter) = &adapter {
        own_code.push(Path::new(FOLDER).join(adapter.file_name));
        if let Some(kept_text) = &kept_text {
            remove_unused_adapter(args, adapter, kept_text, &mut files);
        }
    }
    add_to_project(args, &options, files, &own_code, suites)
}

/// Finds the program under test, and its cluster if each node has its own command.
fn choose_nodes(
    args: &InitArgs,
    kept_text: Option<&str>,
) -> Result<(NodeProgram, Option<Cluster>), CliError> {
    let read_own_procfile = || NodeCommands::from_procfile(&args.dir, Path::new("Procfile"));
    let commands = if let Some(path) = &args.procfile {
        NodeCommands::from_procfile(&args.dir, path)
    } else if !args.commands.is_empty() {
        NodeCommands::given(&args.commands)
    } else if !args.client_ports.is_empty() {
        if !args.dir.join("Procfile").exists() {
            return Err(usage!(
                "--client-ports needs the commands of the nodes: pass each with --command, or name a file with --procfile"
            ));
        }
        read_own_procfile()
    } else {
        let program = choose_program(args, kept_text)?;
        let needs_nodes = kept_text.is_none() || args.model;
        let may_be_cluster = needs_nodes && !args.lock && !program.processes.is_empty();
        if !may_be_cluster || !init::has_cluster_procfile(&args.dir) {
            return Ok((program, None));
        }
        read_own_procfile()
    };
    let cluster = commands
        .and_then(|commands| commands.with_ports(&args.client_ports, args.client))
        .map_err(|reason| usage!("{reason}"))?;
    Ok((cluster.program(&args.dir), Some(cluster)))
}

/// Returns `None` if the suite can describe the requests itself.
fn draft_adapter(
    args: &InitArgs,
    language: Language,
    is_cluster: bool,
) -> Result<Option<AdapterDraft>, CliError> {
    if is_cluster && args.client == Interface::Http && args.lang.is_none() && !args.model {
        return Ok(None);
    }
    let adapter = AdapterDraft::new(&args.dir, args.client, language).ok_or_else(|| {
        let languages = Language::value_variants().iter();
        let drafted = languages.filter(|language| args.client.has_draft_in(**language));
        let names = drafted.filter_map(Language::to_possible_value);
        let flags = names.map(|name| format!("--lang {}", name.get_name()));
        usage!("this --client needs {}", join(flags, " or "))
    })?;
    Ok(Some(adapter))
}

/// The text of all existing suites, if they stay in place of a new one.
fn join_kept_suites(args: &InitArgs, suites: &[GeneratedFile]) -> Option<String> {
    let has_default_suite = suites
        .iter()
        .any(|suite| suite.path.ends_with("suite.yaml"));
    let needs_no_suite = has_default_suite || (args.adds_only_ci() && !suites.is_empty());
    (needs_no_suite && !args.force).then(|| join(suites.iter().map(|suite| &suite.text), "\n"))
}

/// Finds the program under test. Returns a placeholder without a server of its own for a lock library (--lock),
/// and if none is found in a project that keeps its suites (`kept_text`), unless --model or --bin needs one.
fn choose_program(args: &InitArgs, kept_text: Option<&str>) -> Result<NodeProgram, CliError> {
    if args.lock {
        return Ok(init::library_program(&args.dir, kept_text));
    }
    let is_required = kept_text.is_none() || args.model || args.bin.is_some();
    match find_program(args, kept_text.unwrap_or_default()) {
        Err(_) if !is_required => Ok(init::library_program(&args.dir, kept_text)),
        found => found,
    }
}

/// The language of the adapter file that the suites name.
fn find_adapter_language(suites_text: &str) -> Option<Language> {
    let mut languages = Language::value_variants().iter().copied();
    languages.find(|language| suites_text.contains(language.file()))
}

/// Adds the ready-made servers that the suites name to the program, so that CI installs them, too.
fn with_servers_of_suites(args: &InitArgs, node: &NodeProgram, suites_text: &str) -> NodeProgram {
    let mut extended = node.clone();
    for server in init::library_program(&args.dir, Some(suites_text)).processes {
        if node.processes.iter().all(|known| known.name != server.name) {
            extended.processes.push(server);
        }
    }
    extended
}

/// Removes the adapter from `files` unless `kept_text`, the text of the kept suites, names it. Its helper
/// library goes too, unless the files of --model or --lock import it.
fn remove_unused_adapter(
    args: &InitArgs,
    adapter: &AdapterDraft,
    kept_text: &str,
    files: &mut Vec<GeneratedFile>,
) {
    if kept_text.contains(&format!("/{}", adapter.file_name)) {
        return;
    }
    files.retain(|file| !file.path.ends_with(adapter.file_name));
    let has_other_importer = args.model || args.lock;
    if !has_other_importer && let Some((helper_name, _)) = adapter.language.helper() {
        files.retain(|file| !file.path.ends_with(helper_name));
    }
}

/// Writes the generated files, and prints a summary and the next steps. Existing files are kept unless --force
/// is given, and those in `own_code`, which hold the user's own code, are always kept.
fn add_to_project(
    args: &InitArgs,
    options: &InitOptions<'_>,
    generated: Vec<GeneratedFile>,
    own_code: &[PathBuf],
    existing_suites: Vec<GeneratedFile>,
) -> CliResult {
    let (kept, mut files): (Vec<_>, Vec<_>) = generated.into_iter().partition(|file| {
        args.dir.join(&file.path).exists() && (!args.force || own_code.contains(&file.path))
    });
    let is_draft_lost = args.drafts_suite() && init::list_suites(&kept).next().is_some();
    if is_draft_lost || (args.ci == CiProvider::None && files.is_empty()) {
        return Err(usage!(
            "nothing was written, because these files exist: {}. --force overwrites them, and keeps backups",
            join(kept.iter().map(|file| file.path.display()), ", ")
        ));
    }
    // The CI files must also run the existing suites, so those are appended, but not written.
    let new_count = files.len();
    for suite in existing_suites {
        if files.iter().all(|file| file.path != suite.path) {
            files.push(suite);
        }
    }
    init::adapt_ci_files(&mut files);
    let new_files = &files[..new_count];
    write_files(args, new_files).map_err(CliError::usage)?;
    print_summary(args, options, new_files);
    match init::extend_gitignore(&args.dir) {
        Ok(true) => say!("added  Tribunal's output to .gitignore"),
        Ok(false) => {}
        Err(error) => note!("cannot extend .gitignore: {error}"),
    }
    for file in &kept {
        say!("kept   {}", file.path.display());
    }
    if init::list_suites(new_files).next().is_some() {
        print_advice(args, options);
        print_next_steps(args, options, new_files);
    }
    if args.ci != CiProvider::None {
        for path in init::find_omitted_suites(&args.dir, &files) {
            note!(
                "CI does not run {}: save it in UTF-8 as {FOLDER}/NAME.yaml, with only letters, digits and `-_.+` \
                 in NAME, and add NAME to the suites of each job",
                path.display()
            );
        }
        print_install_source(options.source);
        print_needed_secrets(args.ci, &files);
    }
    Ok(exit::PASS)
}

/// Applies --requests, --model and --lock. Returns the files that are meant for the user's own code.
fn add_drafts(
    args: &InitArgs,
    language: Language,
    files: &mut Vec<GeneratedFile>,
) -> Result<Vec<PathBuf>, CliError> {
    let mut own_code = Vec::new();
    if let Some(path) = &args.requests {
        use_requests(path, language, files)?;
    }
    if args.model {
        let model = init::model_files(language, files);
        own_code.extend(model.own_code);
        files.extend(model.files);
    }
    if args.lock {
        let [suite, adapter] = init::lock_files(&args.dir, language)
            .ok_or_else(|| usage!("--lock needs --lang python or --lang node"))?;
        files.retain(|file| file.path != suite.path && !file.path.ends_with(language.file()));
        own_code.push(adapter.path.clone());
        files.splice(..0, [suite, adapter]);
    }
    Ok(own_code)
}

fn write_files(args: &InitArgs, files: &[GeneratedFile]) -> anyhow::Result<()> {
    for file in files {
        let path = file.path.display();
        if let Some(backup) =
            init::back_up(&args.dir, file).with_context(|| format!("cannot back up {path}"))?
        {
            say!("saved  {path} as {}", backup.display());
        }
    }
    init::write(&args.dir, files, args.force).map_err(|(path, error)| {
        anyhow::Error::new(error).context(format!("cannot write {}", path.display()))
    })
}

fn print_needed_secrets(ci: CiProvider, files: &[GeneratedFile]) {
    let variables = init::list_variables(files);
    if !variables.is_empty() {
        let names = variables.into_iter().map(|name| match ci {
            CiProvider::Github => init::github_secret_name(name),
            _ => name.to_owned(),
        });
        say!(
            "Add these secrets to the CI settings of your repository: {}.",
            join(names, ", ")
        );
    }
}

/// Replaces the suite and its adapter by drafts from recorded requests.
fn use_requests(
    path: &Path,
    language: Language,
    files: &mut Vec<GeneratedFile>,
) -> Result<(), CliError> {
    let drafted = init::draft_suites(path, files)
        .map_err(|error| usage!("cannot use {}: {error:#}", path.display()))?;
    for text in drafted.notes {
        note!("{}, {text}", path.display());
    }
    let replaced = [
        Some("suite.yaml"),
        Some(language.file()),
        language.helper().map(|(name, _)| name),
    ];
    files.retain(|file| {
        !replaced
            .iter()
            .flatten()
            .any(|name| file.path.ends_with(name))
    });
    files.splice(..0, drafted.files);
    Ok(())
}

/// Of several programs, takes the one that `suites_text` names.
fn find_program(args: &InitArgs, suites_text: &str) -> Result<NodeProgram, CliError> {
    let dir = args.dir.display();
    if let Some(name) = &args.bin {
        return NodeProgram::named(&args.dir, name).map_err(|reason| usage!("{reason}"));
    }
    // Arguments on the command line can only belong to a single program, so Compose files and
    // Procfiles are not considered if any are given.
    let mut found = match args.arguments.is_empty() {
        true => init::find_in_checkout(&args.dir),
        false => NodeProgram::find_all(&args.dir),
    };
    let is_named = |program: &NodeProgram| program.is_named_in(suites_text);
    if found.iter().any(is_named) {
        found.retain(is_named);
    }
    if found.len() > 1 {
        return Err(ask_for_program(&found));
    }
    found.pop().ok_or_else(|| {
        if let Some(reason) = init::explain_missing_program(&args.dir) {
            return usage!("{reason}. Or specify your server with `tribunal init --bin FILE`");
        }
        usage!(
            "found no program in {dir}: looked for {LOOKED_FOR}. Specify your server with \
             `tribunal init --bin FILE`, or each node of a cluster with --command"
        )
    })
}

fn ask_for_program(candidates: &[NodeProgram]) -> CliError {
    const LISTED_MAX: usize = 20;
    let mut lines: Vec<String> = (candidates.iter().take(LISTED_MAX))
        .map(|program| format!("--bin {}", quoted(&program.file.display().to_string())))
        .collect();
    if candidates.len() > LISTED_MAX {
        lines.push(format!("and {} more", candidates.len() - LISTED_MAX));
    }
    usage!(
        "found several programs. Choose your server, or pass the command of each node of a cluster with --command:\n  {}",
        lines.join("\n  ")
    )
}

/// The services of a Compose project, with the likeliest one for clients first. A project that
/// cannot be read yet, for example because `.env` is missing, still gets its suite.
fn find_client_candidates(args: &InitArgs, node: &NodeProgram) -> Vec<String> {
    if !node.is_compose {
        return Vec::new();
    }
    compose::client_candidates(&args.dir.join(&node.file)).unwrap_or_else(|reason| {
        note!(
            "cannot read the Compose project: {}",
            secrets::mask_source(&reason)
        );
        Vec::new()
    })
}

fn print_install_source(source: Option<&GitSource>) {
    match source {
        Some(source) => say!("\nCI installs Tribunal from {}.", source.url),
        None => say!(
            "\nIn the CI files, replace {EXAMPLE}\nwith the URL of Tribunal's repository, which \
             could not be detected."
        ),
    }
}

fn print_summary(args: &InitArgs, options: &InitOptions<'_>, files: &[GeneratedFile]) {
    let node = options.program;
    let faint = output::FAINT;
    let interpreter: Vec<&str> = node.interpreter.iter().map(String::as_str).collect();
    let with = match interpreter.is_empty() {
        true => String::new(),
        false => format!(", started by {}", interpreter.join(" ")),
    };
    say!("found  {} ({}){with}", node.file.display(), node.found_by);
    for file in files {
        say!(
            "wrote  {:<36} {faint}{}{faint:#}",
            file.path.display(),
            file.about
        );
    }
    let adapter = options.adapter.filter(|_| args.requests.is_none());
    let starter = adapter.and_then(|adapter| adapter.language.starter().first().copied());
    let is_in_path = options.cluster.is_some() && node.in_path;
    let program = (interpreter.first().copied()).or(node.file.to_str().filter(|_| is_in_path));
    let needed = starter.into_iter().chain(program);
    let in_path = |name: &&str| !name.contains('/');
    for missing in needed
        .filter(in_path)
        .filter(|name| program::find(name).is_err())
    {
        let style = output::UNSURE;
        say!("{style}needs{style:#}  {missing}, which is not in PATH; install it first");
    }
}

/// Says what the draft assumes about the system.
fn print_advice(args: &InitArgs, options: &InitOptions<'_>) {
    let node = options.program;
    if !node.is_compose && node.processes.is_empty() && options.cluster.is_none() {
        init::note_missing_servers(&args.dir);
    }
    if args.lock {
        say!("\nThe adapter calls a lock library for Redis: replace its calls with yours.");
    } else if let Some(cluster) = options.cluster {
        for paragraph in cluster.advice() {
            say!("\n{paragraph}");
        }
    } else if node.is_compose {
        say!(
            "\nEach service of the Compose file is a group of nodes. Clients use the one that `client.group` names."
        );
    } else if !node.processes.is_empty() {
        say!(
            "\nYour programs run in the project's directory. If they keep files, pass {{{{data_dir}}}} in `env`;\notherwise the test writes to your own data."
        );
    } else if args.arguments.is_empty() {
        say!(
            "\nYour server is started with two arguments: its address and its data directory. If it \
             takes others,\nedit `command` in the suite."
        );
    }
    if args.requests.is_none() && !args.lock {
        let advice = options.adapter.map_or(
            "The suite sends GET and PUT /KEY: replace them with your requests. If those need code, --lang drafts\nan adapter.",
            |adapter| adapter.interface.advice(),
        );
        say!("\n{advice}");
    }
}

fn print_next_steps(args: &InitArgs, options: &InitOptions<'_>, files: &[GeneratedFile]) {
    say!("\nNext:");
    if args.dir != Path::new(".") {
        say!("  cd {}", quoted(&args.dir.display().to_string()));
    }
    if let Some(build) = &options.program.build {
        say!("  {build}");
    }
    if args.requests.is_some() || args.lock {
        for suite in init::list_suites(files) {
            say!("  tribunal search {}", suite.path.display());
        }
        return;
    }
    if let Some(adapter) = options.adapter {
        if let Some(install) = adapter.install_command() {
            say!("  {install}");
        }
        say!("  tribunal adapter test -- {}", adapter.command().join(" "));
    }
    say!("  tribunal run {FOLDER}/suite.yaml");
    say!("  tribunal search {FOLDER}/suite.yaml");
    if args.model {
        say!(
            "  tribunal run {FOLDER}/custom.yaml     # your own operations: see docs/how-to/models.md"
        );
    }
}
