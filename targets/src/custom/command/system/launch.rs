//! Builds the program, arguments and files with which a node starts.

use std::path::PathBuf;

use super::container::containerize;
use super::probe::LogSearch;
use super::{CommandSystem, StartedNode, log_paths};
use crate::custom::command::groups::CommandGroup;
use crate::custom::command::options::StopOption;
use crate::custom::command::template::TemplateVariables;
use crate::node::{Launch, NodeSpec, StandardInput, StopMethod};
use crate::target::{System as _, lock_mutex};

impl CommandSystem {
    /// Builds the `Launch` that starts a node, and records the node as started.
    pub(super) fn prepare_launch(&self, spec: &NodeSpec, version: Option<&str>) -> Launch {
        let spec = &self.with_listen_ports(spec);
        let variables = TemplateVariables {
            version,
            ..TemplateVariables::of(spec)
        };
        // The image or Procfile was found before the run. If it has disappeared since, the node fails
        // to start, with an error that says why.
        let launch = self
            .build_launch(&variables)
            .unwrap_or_else(|error| Launch {
                program: Some("sh".into()),
                args: ["-c", r#"echo "$0" >&2; exit 1"#, &error]
                    .map(str::to_owned)
                    .into(),
                ..Launch::default()
            });
        let started = StartedNode {
            version: version.map(str::to_owned),
            log_search: LogSearch::from_now(log_paths(spec)),
            setup: None,
            env: launch.env.clone(),
            spec: spec.clone(),
        };
        lock_mutex(&self.nodes).insert(spec.id.clone(), started);
        launch
    }

    /// The templates were validated when the suite was loaded, so substituting their variables cannot fail.
    fn build_launch(&self, variables: &TemplateVariables<'_>) -> Result<Launch, String> {
        let spec = variables.spec;
        if let Some(server) = self.server_launch(spec) {
            return Ok(server);
        }
        let (options, values) = (self.node_options(&spec.id), self.members.values());
        let fill = |text: &str| variables.fill_with(text, &values).unwrap_or_default();
        let fill_all = |texts: &[String]| texts.iter().map(|text| fill(text)).collect();

        let join = options
            .members
            .as_ref()
            .and_then(|members| members.join.as_ref());
        let join = join.filter(|_| values.joined.contains_key(&spec.id));
        let commands = options.node_commands().map_err(|error| error.message)?;
        let own_command = CommandGroup::ordinal_of(&spec.id).and_then(|index| commands.get(index));
        let Ok(words) = match own_command {
            Some(command) => command.to_words(|text| Ok::<_, !>(fill(text))),
            None => Ok(fill_all(join.unwrap_or(&options.command))),
        };
        let mut words = options.locate_program(words).into_iter();

        // As under foreman and Heroku, the processes of a Procfile may read their port from `PORT`.
        let port = self
            .client_port(&spec.id)
            .filter(|_| options.procfile.is_some());
        let port = port.map(|port| ("PORT".to_owned(), port.to_string()));
        let env = (options.env.iter()).map(|(name, value)| (name.clone(), fill(value)));
        let launch = Launch {
            program: words.next().map(PathBuf::from),
            args: words.collect(),
            env: port.into_iter().chain(env).collect(),
            files: (options.files.iter())
                .map(|(path, content)| (spec.data.join(fill(path)), fill(content)))
                .collect(),
            stdin: options.stdin.as_deref().map(fill).map(StandardInput::Text),
            stop: match &options.stop {
                StopOption::Terminate => StopMethod::Terminate,
                StopOption::Signal(signal) => StopMethod::Signal(*signal as i32),
                StopOption::Command(argv) => StopMethod::Command(fill_all(argv)),
            },
            ..Launch::default()
        };
        if options.image.is_none() {
            return Ok(launch);
        }
        let (service, hosts) = (self.service(&spec.id), self.render_hosts_file(variables));
        containerize(launch, options, variables, &service, hosts)
    }
}
