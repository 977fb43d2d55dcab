//! What a run has shown of its mirrored ports and its views of the project, as gaps.

use std::path::PathBuf;

use tribunal_nemesis::fabric::mirror::MirroredPorts;
use tribunal_results::NodeId;
use tribunal_results::history::endpoint::CLIENTS;
use tribunal_results::text::{join, list_first};
use tribunal_results::verdict::gap::{BROKEN_MIRRORS, DISTORTING_VIEW, Gap, GapKind};

use super::logs::LogStart;
use super::node::ClusterNode;
use super::processes::Cluster;
use super::socket_tables::read_listeners;
use super::view::NodeView;

/// How many files a gap names.
const NAMED_FILES_MAX: usize = 3;

/// The errors of an overlay that cannot rename a directory of the project, or copy a file of another owner.
fn reports_overlay_error(line: &str) -> bool {
    let line = line.to_lowercase();
    line.contains("cross-device link") || line.contains("value too large for defined data type")
}

impl ClusterNode {
    /// How the view may have made the node fail.
    fn find_distortion(&self) -> Option<Gap> {
        let (view, node) = (self.view.as_ref()?, self.id());
        let (text, remedy) = if view.files.is_partly_emptied() {
            let text = format!(
                "{node} has lost files that the project already had, but may have kept related ones"
            );
            (text, "delete the old data from the project")
        } else {
            let line = self
                .logs
                .find_line(LogStart::default(), reports_overlay_error)?;
            let text = format!("the view of the project may have refused a call of {node}: {line}");
            (
                text,
                "let the node create its directories itself, and own the project's files",
            )
        };
        Some(
            Gap::new(GapKind::Unchecked, text)
                .with_subject(DISTORTING_VIEW)
                .with_remedy(remedy),
        )
    }
}

impl Cluster {
    /// Records the problems of mirrored ports that only running nodes show.
    pub(crate) fn check_mirrors(&self) {
        if let Some(mirrors) = self.context.mirrors() {
            self.report_unseen_listeners(mirrors);
            self.report_separated_nodes(mirrors);
        }
    }

    /// How mirrored ports and views may have made the nodes fail so far.
    pub(crate) fn find_isolation_gaps(&self) -> Vec<Gap> {
        let mut gaps = Vec::new();
        if let Some(mirrors) = self.context.mirrors() {
            let problems = mirrors.problems();
            if !problems.is_empty() {
                let gap = Gap::new(GapKind::NoVerdict, problems.join("; "));
                gaps.push(gap.with_subject(BROKEN_MIRRORS).required());
            }
        }
        gaps.extend(self.nodes.iter().find_map(|node| node.find_distortion()));
        gaps
    }

    /// The gaps that follow from the files that the nodes have written so far.
    pub(crate) fn find_file_gaps(&self) -> Vec<Gap> {
        let mut gaps = Vec::new();
        if let Some(files) =
            self.describe_files(|view| view.files.list_old_data().unwrap_or_default())
        {
            let text = format!(
                "the project seems to hold old data of a cluster, since nodes changed it in their views: {files}"
            );
            let gap = Gap::new(GapKind::Unchecked, text).with_subject("old data");
            gaps.push(gap.with_remedy(
                "unless that is configuration, delete it, so that the nodes start empty",
            ));
        }
        if let Some(files) = self.describe_files(NodeView::list_outside_files) {
            let text = format!(
                "faults miss the files outside of the project and /tmp, and all runs share them: {files}"
            );
            let gap = Gap::new(GapKind::Unchecked, text).with_subject("outside files");
            gaps.push(gap.with_remedy("if they hold the node's state, move them into the project"));
        }
        gaps
    }

    /// Names the files that `list` finds, with the nodes that have any.
    fn describe_files(&self, list: impl Fn(&NodeView) -> Vec<PathBuf>) -> Option<String> {
        let (mut writers, mut files) = (Vec::<&NodeId>::new(), Vec::new());
        for node in &self.nodes {
            let own = node.view.as_deref().map(&list).unwrap_or_default();
            writers.extend((!own.is_empty()).then_some(node.id()));
            files.extend(own);
        }
        files.sort();
        files.dedup();
        let names = list_first(files.iter().map(|file| file.display()), NAMED_FILES_MAX);
        (!files.is_empty()).then(|| format!("{} wrote {names}", join(writers, ", ")))
    }

    /// A program can listen without the system call, as through io_uring.
    fn report_unseen_listeners(&self, mirrors: &MirroredPorts) {
        for node in &self.nodes {
            for listener in read_listeners(&node.location.network).unwrap_or_default() {
                let (node, address) = (node.id(), listener.local);
                if !mirrors.has_seen_listener(address.port()) {
                    mirrors.report_problem(format!(
                        "{node} listens on {address}, but no `listen` call was seen"
                    ));
                }
            }
        }
    }

    /// A port that has become private may be the one through which the nodes should have met, as when
    /// each takes the first that is free.
    fn report_separated_nodes(&self, mirrors: &MirroredPorts) {
        let private = mirrors.private_ports();
        let mut links = self
            .context
            .fabric
            .iter()
            .flat_map(|fabric| fabric.used_links());
        if !private.is_empty() && !links.any(|link| *link.from != *CLIENTS && *link.to != *CLIENTS)
        {
            mirrors.report_problem(format!(
                "no node has reached another, and several listen on port {}, which cannot be mirrored; give each its own port",
                join(private, ", ")
            ));
        }
    }

    /// What may explain that the nodes have not formed a cluster.
    pub(crate) fn list_startup_hints(&self) -> Vec<String> {
        let gaps = [self.find_isolation_gaps(), self.find_file_gaps()].concat();
        let mut hints = Vec::from_iter(gaps.iter().map(Gap::to_string));
        let private = self
            .context
            .mirrors()
            .map(|mirrors| mirrors.private_ports());
        if let Some(ports) = private.filter(|ports| !ports.is_empty()) {
            hints.push(format!(
                "several nodes listen on port {}, where each therefore reaches only itself",
                join(ports, ", ")
            ));
        }
        hints
    }
}
