//! Nodes in containers: the command, environment and mounts of an image.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tribunal_results::NodeId;

use super::{CommandSystem, PID_FILE};
use crate::custom::command::image::Image;
use crate::custom::command::options::CommandOptions;
use crate::custom::command::template::TemplateVariables;
use crate::node::service::Service;
use crate::node::{Container, ContainerMount, Launch, StandardInput};
use crate::target::lock_mutex;

/// Rewrites a launch to run inside the node's container. `hosts` is the content of the container's
/// `/etc/hosts`.
///
/// # Errors
/// The image cannot be found.
pub(super) fn containerize(
    launch: Launch,
    options: &CommandOptions,
    variables: &TemplateVariables<'_>,
    service: &Service,
    hosts: String,
) -> Result<Launch, String> {
    let text = |text: &str| variables.fill(text).unwrap_or_default();
    let name = text(options.image.as_deref().unwrap_or_default());
    let image = Image::find(&name)?;
    let config = &image.config;
    let command = launch.program.iter().map(|path| path.display().to_string());
    let mut argv = build_arguments(command.chain(launch.args).collect(), options, &image, text);
    let env = config.env.iter().flatten();
    let env = env.filter_map(|line| line.split_once('='));
    let env = env.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let suite_volumes = options.volumes.iter().map(|volume| text(volume));
    let suite_volumes: Vec<String> = suite_volumes.collect();
    // Volumes that the image declares are mounted, too, unless another mount has the same path.
    let image_volumes = config.volumes.iter().flat_map(|volumes| volumes.keys());
    let is_overridden = |path: &&String| {
        let of_suite = suite_volumes.iter().map(|it| Path::new(mount_point(it)));
        let of_service = service.process.mounts.iter().map(|it| it.target.as_path());
        of_suite.chain(of_service).any(|it| it == Path::new(path))
    };
    let image_volumes = image_volumes.filter(|path| !is_overridden(path)).cloned();
    let volumes = image_volumes.chain(suite_volumes.iter().cloned());
    // Mount the data directory at its host path if the command or the environment refers to it, or
    // if files are written there.
    let data = variables.spec.data.display().to_string();
    let mut mounts: Vec<ContainerMount> = volumes
        .map(|it| parse_mount(&it, &variables.spec.data))
        .collect();
    // The suite's variables come last, so that they override the image's.
    let env: Vec<(String, String)> = env.chain(launch.env).collect();
    let texts = argv.iter().chain(env.iter().map(|(_, value)| value));
    if !launch.files.is_empty() || texts.into_iter().any(|text| text.contains(&data)) {
        mounts.push(ContainerMount {
            source: data.clone().into(),
            path: data.into(),
            ..ContainerMount::default()
        });
    }
    let or_else =
        |given: &Option<String>, default: &String| given.clone().unwrap_or(default.clone());
    let open_input = service
        .process
        .is_stdin_open
        .then(|| StandardInput::Text(String::new()));
    Ok(Launch {
        stdin: launch.stdin.or(open_input),
        args: argv.split_off(argv.len().min(1)),
        program: Some(argv.pop().map_or("false".into(), PathBuf::from)),
        env,
        container: Some(Container {
            mounts,
            hosts,
            hostname: service.network.hostname(&variables.spec.id),
            user: or_else(&options.user, &config.user),
            cwd: or_else(&options.working_dir, &config.working_dir).into(),
            image: name,
        }),
        ..launch
    })
}

/// The entry point, followed by `command` or else by the image's own.
fn build_arguments(
    command: Vec<String>,
    options: &CommandOptions,
    image: &Image,
    fill: impl Fn(&str) -> String,
) -> Vec<String> {
    let config = &image.config;
    let arguments = match (&options.entrypoint, command.is_empty()) {
        // As in Docker, overriding the entry point discards the image's default command.
        (None, true) => config.cmd.clone().unwrap_or_default(),
        _ => command,
    };
    let entrypoint = options.entrypoint.as_ref();
    let entrypoint = entrypoint.map(|argv| argv.iter().map(|word| fill(word)).collect());
    let entrypoint = entrypoint.or_else(|| config.entrypoint.clone());
    [entrypoint.unwrap_or_default(), arguments].concat()
}

/// The path in the container of a volume such as `data:/var/lib/kv:ro`.
fn mount_point(volume: &str) -> &str {
    let volume = volume.strip_suffix(":ro").unwrap_or(volume);
    let volume = volume.strip_suffix(":rw").unwrap_or(volume);
    volume.rsplit(':').next().unwrap_or(volume)
}

/// Parses a volume specification into a mount. A volume without a host path is stored under `data`,
/// the node's data directory, so that disk faults affect it.
fn parse_mount(volume: &str, data: &Path) -> ContainerMount {
    let path = mount_point(volume);
    let source = volume.split_once(':').map_or("", |(source, _)| source);
    let is_volume = !source.starts_with(['/', '.']) || Path::new(source).starts_with(data);
    ContainerMount {
        source: match source {
            "" => data.join(path.trim_matches('/').replace('/', "-")),
            source if source.starts_with(['/', '.']) => source.into(),
            name => data.join(name),
        },
        path: path.into(),
        read_only: volume.ends_with(":ro"),
        is_volume,
    }
}

impl CommandSystem {
    /// The image of a node's group, if it runs in a container.
    pub(super) fn container_image(&self, variables: &TemplateVariables<'_>) -> Option<Arc<Image>> {
        let name = self.node_options(&variables.spec.id).image.as_deref()?;
        Image::find(&variables.fill(name).ok()?).ok()
    }

    /// Returns the process id of the first process in a node's container; `None` if the node does
    /// not run in a container.
    pub(super) fn container_pid(&self, node: &NodeId) -> io::Result<Option<u32>> {
        if self.node_options(node).image.is_none() {
            return Ok(None);
        }
        let pid =
            std::fs::read_to_string(self.spec_and_version(node)?.0.data.with_file_name(PID_FILE))?;
        pid.trim().parse().map(Some).map_err(io::Error::other)
    }

    /// The environment of commands in the container of a node.
    pub(super) fn container_env(&self, node: &NodeId) -> Vec<(String, String)> {
        let env = lock_mutex(&self.nodes).get(node).map(|it| it.env.clone());
        [env.unwrap_or_default(), lock_mutex(&self.mark).clone()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_are_in_the_nodes_directory_unless_a_path_is_given() {
        for (volume, source, path, read_only, is_volume) in [
            (
                "/var/lib/kv",
                "/run/n1/data/var-lib-kv",
                "/var/lib/kv",
                false,
                true,
            ),
            ("db:/data:rw", "/run/n1/data/db", "/data", false, true),
            ("/etc/kv:/conf:ro", "/etc/kv", "/conf", true, false),
            ("./conf:/conf", "./conf", "/conf", false, false),
        ] {
            let expected = ContainerMount {
                source: source.into(),
                path: path.into(),
                read_only,
                is_volume,
            };
            assert_eq!(
                parse_mount(volume, Path::new("/run/n1/data")),
                expected,
                "{volume}"
            );
        }
    }
}
