//! What all processes of a container have in common: user, groups, capabilities, limits, working
//! directory and default variables.

use std::fs;
use std::io::{self, IsTerminal as _};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::libc;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::{Mode, SFlag, fstat, umask};
use nix::unistd::{Gid, Uid, chdir, dup2_stdin, fchown, geteuid, setgid, setgroups, setuid};
use tokio::process::Command;
use tribunal_targets::Container;
use tribunal_targets::node::service::process::{ProcessSettings, ResourceLimit};

use super::files::join_below;

/// Docker's `PATH` for images that set none.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The resources in the order of [`ResourceLimit::resource`].
const RESOURCES: [Resource; 16] = [
    Resource::RLIMIT_CPU,
    Resource::RLIMIT_FSIZE,
    Resource::RLIMIT_DATA,
    Resource::RLIMIT_STACK,
    Resource::RLIMIT_CORE,
    Resource::RLIMIT_RSS,
    Resource::RLIMIT_NPROC,
    Resource::RLIMIT_NOFILE,
    Resource::RLIMIT_MEMLOCK,
    Resource::RLIMIT_AS,
    Resource::RLIMIT_LOCKS,
    Resource::RLIMIT_SIGPENDING,
    Resource::RLIMIT_MSGQUEUE,
    Resource::RLIMIT_NICE,
    Resource::RLIMIT_RTPRIO,
    Resource::RLIMIT_RTTIME,
];

/// A user of an image.
#[derive(Debug, PartialEq, Eq)]
struct ContainerUser {
    uid: Uid,
    gid: Gid,
    groups: Vec<Gid>,
    home: String,
}

/// How the processes of a container are set up.
#[derive(Debug)]
pub(super) struct ProcessSetup {
    user: ContainerUser,
    capabilities: u64,
    limits: Vec<ResourceLimit>,
    pub(super) cwd: PathBuf,
    pub(super) hostname: String,
}

impl ProcessSetup {
    /// `passwd` and `group` are the contents of the container's files of these names.
    pub(super) fn new(
        container: &Container,
        settings: &ProcessSettings,
        [passwd, group]: &[String; 2],
    ) -> anyhow::Result<Self> {
        let user = match resolve_user(&container.user, &settings.groups, passwd, group) {
            // Without root the user is not applied, so an unknown one does no harm.
            Err(_) if !geteuid().is_root() => resolve_user("", &[], passwd, group),
            result => result,
        };
        Ok(Self {
            user: user?,
            capabilities: settings.capabilities(),
            limits: settings.limits.clone(),
            cwd: Path::new("/").join(&container.cwd),
            hostname: container.hostname.clone(),
        })
    }

    /// Sets the variables that an engine provides, unless the command has them.
    pub(super) fn add_default_env(&self, command: &mut Command) {
        set_default_variable(command, "PATH", DEFAULT_PATH);
        set_default_variable(command, "HOSTNAME", &self.hostname);
        set_default_variable(command, "HOME", &self.user.home);
    }

    /// The names of the limits that this process may be unable to grant in full.
    pub(super) fn list_capped_limits(&self) -> Vec<String> {
        let is_capped = |limit: &&ResourceLimit| {
            let current = RESOURCES.get(limit.resource).map(|it| getrlimit(*it));
            matches!(current, Some(Ok((_, hard))) if hard < limit.hard)
        };
        let capped = self.limits.iter().filter(is_capped);
        capped.map(|limit| limit.name.clone()).collect()
    }

    /// Runs in the child, inside the container. Makes only system calls.
    pub(super) fn apply(&self) -> Result<(), Errno> {
        umask(Mode::from_bits_truncate(0o022));
        chdir(&self.cwd)?;
        // Containers inherit the engine's limit of open files, which is far above a shell's.
        let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;
        for limit in &self.limits {
            let resource = *RESOURCES.get(limit.resource).ok_or(Errno::EINVAL)?;
            if setrlimit(resource, limit.soft, limit.hard).is_err() {
                let (_, hard) = getrlimit(resource)?;
                setrlimit(resource, limit.soft.min(hard), limit.hard.min(hard))?;
            }
        }
        limit_capabilities(self.capabilities);
        // An unprivileged user namespace maps only one user, so the container cannot switch users.
        if geteuid().is_root() {
            give_streams_to(self.user.uid)?;
            setgroups(&self.user.groups)?;
            setgid(self.user.gid)?;
            setuid(self.user.uid)?;
        }
        Ok(())
    }
}

pub(super) fn set_default_variable(command: &mut Command, name: &str, value: &str) {
    if !command.as_std().get_envs().any(|(set, _)| set == name) {
        command.env(name, value);
    }
}

/// Lets a user open `/dev/stdout` and its siblings, which checks the permissions of the stream
/// itself. The host's `/dev/null` as standard input is replaced by the container's, so that
/// `chown app /dev/stdin` does not change the host.
#[expect(
    unsafe_code,
    reason = "`io::stdout` could wait for a lock that another thread held at the fork"
)]
fn give_streams_to(user: Uid) -> Result<(), Errno> {
    for number in 0..=2 {
        // SAFETY: the child's standard streams are open, and stay open until exec.
        let stream = unsafe { BorrowedFd::borrow_raw(number) };
        let kind = SFlag::from_bits_truncate(fstat(stream)?.st_mode) & SFlag::S_IFMT;
        if kind != SFlag::S_IFCHR || stream.is_terminal() {
            // The stream itself works even if its file system refuses the change.
            let _ = fchown(stream, Some(user), None);
        } else if number == 0 {
            let flags = OFlag::O_RDONLY | OFlag::O_CLOEXEC;
            dup2_stdin(open(c"/dev/null", flags, Mode::empty())?)?;
        }
    }
    Ok(())
}

/// Removes all capabilities but those in `mask` from the bounding set, which limits root after exec.
#[expect(
    unsafe_code,
    reason = "calls `prctl(PR_CAPBSET_DROP)`, which has no safe wrapper"
)]
fn limit_capabilities(mask: u64) {
    for capability in (0..u64::BITS).filter(|number| mask & (1 << number) == 0) {
        let capability = libc::c_ulong::from(capability);
        // SAFETY: only integer arguments. The call fails for capabilities that the kernel lacks.
        unsafe { libc::prctl(libc::PR_CAPBSET_DROP, capability, 0, 0, 0) };
    }
}

/// Reads a file of an image, or returns an empty text.
pub(super) fn read_from_image(image: &Path, path: &Path) -> String {
    let text: io::Result<String> = join_below(image, path).and_then(fs::read_to_string);
    text.unwrap_or_default()
}

/// Resolves a user such as `postgres` or `1000:1000`, and additional groups, as runc does.
fn resolve_user(
    user: &str,
    added_groups: &[String],
    passwd: &str,
    group_file: &str,
) -> anyhow::Result<ContainerUser> {
    fn parse(text: &str) -> Vec<Vec<&str>> {
        text.lines().map(|line| line.split(':').collect()).collect()
    }
    /// Finds the line that has this name or numeric id.
    fn find<'a>(table: &'a [Vec<&'a str>], key: &str) -> &'a [&'a str] {
        let mut lines = table.iter();
        let line = lines.find(|line| line.first() == Some(&key) || line.get(2) == Some(&key));
        line.map_or(&[], Vec::as_slice)
    }
    let number = |line: &[&str], at: usize| line.get(at)?.parse::<u32>().ok();
    let (accounts, groups) = (parse(passwd), parse(group_file));
    let (user, group) = user.split_once(':').unwrap_or((user, ""));
    let user = if matches!(user, "" | "root") {
        "0"
    } else {
        user
    };
    let account = find(&accounts, user);
    let uid = number(account, 2).or_else(|| user.parse().ok());
    let uid = uid.with_context(|| format!("the image has no user `{user}`"))?;
    let resolve_group = |group: &str| {
        let id = number(find(&groups, group), 2).or_else(|| group.parse().ok());
        id.with_context(|| format!("the image has no group `{group}`"))
    };
    let gid = match group {
        "" => number(account, 3).unwrap_or(0),
        group => resolve_group(group)?,
    };
    let mut gids = vec![gid];
    // An explicit group replaces the user's memberships.
    if let (Some(name), "") = (account.first(), group) {
        let has_member = |line: &&Vec<&str>| {
            line.get(3)
                .is_some_and(|all| all.split(',').any(|it| it == *name))
        };
        gids.extend(
            groups
                .iter()
                .filter(has_member)
                .filter_map(|line| number(line, 2)),
        );
    }
    for group in added_groups {
        gids.push(resolve_group(group)?);
    }
    gids.sort_unstable();
    gids.dedup();
    let home = account.get(5).copied().filter(|home| !home.is_empty());
    Ok(ContainerUser {
        uid: Uid::from_raw(uid),
        gid: Gid::from_raw(gid),
        groups: gids.into_iter().map(Gid::from_raw).collect(),
        home: home.unwrap_or("/").to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_groups_are_those_of_the_image() {
        let passwd = "root:x:0:0::/root:\nkv:x:70:71::/var/kv:\n";
        let groups = "staff:x:50:\nssl:x:60:other,kv\n";
        let describe = |user, added: &[String]| {
            let user = resolve_user(user, added, passwd, groups)?;
            let groups: Vec<u32> = user.groups.iter().map(|it| it.as_raw()).collect();
            anyhow::Ok(format!(
                "{} {} {groups:?} {}",
                user.uid, user.gid, user.home
            ))
        };
        for (user, expected) in [
            ("", "0 0 [0] /root"),
            ("kv", "70 71 [60, 71] /var/kv"),
            ("70:staff", "70 50 [50] /var/kv"),
            ("1000", "1000 0 [0] /"),
        ] {
            assert_eq!(describe(user, &[]).unwrap(), expected);
        }
        let added = ["staff".to_owned(), "7".to_owned()];
        assert_eq!(describe("", &added).unwrap(), "0 0 [0, 7, 50] /root");
        assert!(describe("nobody", &[]).is_err());
    }
}
