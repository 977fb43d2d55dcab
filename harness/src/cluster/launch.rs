//! Turns the `Launch` of a node into a running process, with its disk layer, container and clocks.

use std::io;
use std::sync::Arc;

use tokio::process::Command;
use tribunal_results::assertion::OUTPUT_VARIABLE;
use tribunal_targets::custom::command::PID_FILE;
use tribunal_targets::target::assertion_files;
use tribunal_targets::{ContainerMount, Launch, StopMethod};

use super::container::{ContainerEntry, add_init, connect_streams};
use super::error::ClusterError;
use super::held_calls::CallHandlers;
use super::logs::LogStart;
use super::node::{ClusterNode, RELEASE_TIMEOUT};
use super::ownership::{RUN_VARIABLE, node_mark};
use super::spawn::{self, NodeProcess};
use crate::program::lock;

impl ClusterNode {
    /// Starts the process. Also returns where its output begins in the logs, and how to stop it.
    pub(super) async fn spawn_process(
        &self,
    ) -> Result<(NodeProcess, LogStart, StopMethod), ClusterError> {
        let target = &self.context.target;
        let mut launch = match self.version() {
            Some((version, _)) => target.launch_as(&self.spec, version),
            None => target.launch(&self.spec),
        };
        if self.context.stamps && launch.program.is_none() {
            launch.args.push("--stamp".into());
        }
        if self.context.asserts && launch.program.is_some() {
            self.prepare_assertions(&mut launch)
                .map_err(|cause| ClusterError::Prepare {
                    path: self.dir(),
                    cause,
                })?;
        }
        let (name, mark) = node_mark(self.context.block, self.id());
        let marks = [
            (RUN_VARIABLE, self.context.run.as_str()),
            (name, mark.as_str()),
        ];
        let prepare = |cause| ClusterError::Prepare {
            path: self.spec.data.clone(),
            cause,
        };
        let entry = self.prepare_container(&mut launch).await.map_err(prepare)?;
        let program = spawn::resolve_program(&launch, &self.context.program).map_err(prepare)?;
        let (mut command, reaper, log_start) =
            spawn::build_command(&launch, &program, &self.spec, &self.logs, marks)
                .map_err(prepare)?;
        self.isolate(&mut command, entry.as_ref())
            .await
            .map_err(prepare)?;
        let node = self.id().clone();
        let spawner = lock(&self.container)
            .clone()
            .filter(|_| launch.container.is_some());
        let spawner = spawner.unwrap_or_else(|| self.location.spawner.clone());
        let result = spawner
            .spawn(command, reaper, self.clocks.as_ref().ok())
            .await;
        self.finish_isolation(entry.as_deref(), &result)
            .map_err(prepare)?;
        match result {
            Ok(started) => Ok((started, log_start, launch.stop)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(ClusterError::file_not_found(node, program))
            }
            Err(cause) => Err(ClusterError::Spawn {
                node,
                program,
                cause,
            }),
        }
    }

    /// Prepares the files of the node's container, if it has one.
    async fn prepare_container(
        &self,
        launch: &mut Launch,
    ) -> io::Result<Option<Arc<ContainerEntry>>> {
        let service = self.context.target.service(self.id());
        let lacks_init = service.process.has_init && !add_init(launch);
        let Some(container) = launch.container.clone() else {
            return Ok(None);
        };
        let (node, dir, context) = (self.id().clone(), self.dir(), Arc::clone(&self.context));
        std::fs::create_dir_all(&self.spec.data)?;
        // An image may have to be unpacked first.
        let prepared = tokio::task::spawn_blocking(move || {
            ContainerEntry::prepare((&node, &dir), &container, &service, &context.storage)
        });
        let mut entry = prepared
            .await?
            .map_err(|e| io::Error::other(format!("{e:#}")))?;
        if lacks_init {
            let line = "`init` is ignored, because neither docker-init nor catatonit is installed";
            entry.differences.push(line.into());
        }
        let is_first_start = lock(&self.container).is_none();
        if is_first_start {
            for difference in &entry.differences {
                note!("{}: {difference}", self.id());
            }
            for mount in entry.beyond_faults.iter().filter(|_| self.disk.is_ok()) {
                note!("{}: disk faults do not reach {mount}", self.id());
            }
        }
        Ok(Some(Arc::new(entry)))
    }

    /// Puts the disk layer and the container or view around a command. The child takes these steps in
    /// this order: the mounts of a container or view must see both the overlays and the disk layer.
    async fn isolate(
        &self,
        command: &mut Command,
        entry: Option<&Arc<ContainerEntry>>,
    ) -> io::Result<()> {
        if let Some(entry) = entry {
            entry.join_run_mounts(command);
        }
        if let Some(view) = &self.view {
            view.join_namespace(command);
        }
        let mut handlers = CallHandlers {
            node: self.id().clone(),
            disk: None,
            mirrors: self.context.mirrors().cloned(),
            view: self.view.clone(),
            clocks: self.clocks.clone().ok(),
        };
        if let Ok(disk) = &self.disk
            && !self.context.shared_mount.join(command, disk)?
        {
            // The node's previous process may still have files open on this disk.
            disk.idle(RELEASE_TIMEOUT).await;
            super::mount::mount_disk_layer(command, disk)?;
            handlers.disk = Some(Arc::clone(disk));
        }
        if let Some(view) = &self.view {
            view.apply_to(command)?;
        }
        handlers.apply_to(command)?;
        if let Some(entry) = entry {
            entry.apply_to(command);
            let service = self.context.target.service(self.id());
            self.logs
                .copy_from(connect_streams(command, &service.process)?)?;
            *lock(&self.container) = Some(self.location.start_container_spawner()?);
        }
        Ok(())
    }

    /// Completes [`Self::isolate`], once the process has started or failed to.
    fn finish_isolation(
        &self,
        entry: Option<&ContainerEntry>,
        result: &io::Result<NodeProcess>,
    ) -> io::Result<()> {
        if self.context.shares_directory
            && let (Ok(disk), Ok(process)) = (&self.disk, result)
            && let Some(ancestor) = process.child.id()
        {
            disk.share_with(self.id(), ancestor);
            self.context.shared_mount.keep(process.pid)?;
        }
        entry.map_or(Ok(()), |entry| self.finish_container(entry, result))
    }

    /// Lets commands find a container that has started, or returns why it could not be set up.
    fn finish_container(
        &self,
        entry: &ContainerEntry,
        result: &io::Result<NodeProcess>,
    ) -> io::Result<()> {
        if let Some(reason) = entry.failure() {
            return Err(io::Error::other(reason));
        }
        if let Ok(pid) = result.as_ref().map(|process| process.pid) {
            entry.register(pid);
            std::fs::write(self.spec.data.with_file_name(PID_FILE), pid.to_string())?;
        }
        Ok(())
    }

    /// Chooses the file to which the new process writes its assertion records, and passes the path
    /// in the environment of `launch`.
    fn prepare_assertions(&self, launch: &mut Launch) -> io::Result<()> {
        if launch.env.iter().any(|(name, _)| name == OUTPUT_VARIABLE) {
            return assertion_files::mark_redirected(&self.dir());
        }
        let mut file = assertion_files::next(&self.dir())?;
        if let Some(container) = &mut launch.container {
            container.mounts.push(ContainerMount {
                source: self.dir().join(assertion_files::FOLDER),
                path: assertion_files::IN_CONTAINER.into(),
                ..ContainerMount::default()
            });
            file = assertion_files::in_container(&file);
        }
        let file = file.display().to_string();
        launch.env.push((OUTPUT_VARIABLE.into(), file));
        Ok(())
    }
}
