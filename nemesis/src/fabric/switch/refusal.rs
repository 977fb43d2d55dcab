//! Explains why a machine does not permit the switch, and suggests a fix.

use std::io::ErrorKind;
use std::{fmt, io};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SwitchSetupStep {
    /// Creating a network namespace for the whole process, with a user namespace if needed.
    Enter,
    /// Creating a mount namespace for the whole process, with a user namespace if needed.
    Mounts,
    NodeNamespace,
    /// Opening `/dev/net/tun`.
    OpenTun,
    MakeInterface,
    SetUpInterface,
}

impl SwitchSetupStep {
    /// Returns a function that converts an I/O error of this setup step into a [`Refusal`], the
    /// error for an unavailable switch.
    pub(super) fn error_mapper(self) -> impl Fn(io::Error) -> Refusal {
        move |cause| Refusal { step: self, cause }
    }

    const fn failure_message(self) -> &'static str {
        match self {
            Self::Enter => "cannot create a network namespace",
            Self::Mounts => "cannot create a mount namespace",
            Self::NodeNamespace => "cannot create a network namespace for a node",
            Self::OpenTun => "cannot open /dev/net/tun",
            Self::MakeInterface => "cannot create a TUN interface",
            Self::SetUpInterface => "cannot set up a TUN interface",
        }
    }
}

/// The reason why this machine cannot run the switch. Its message suggests a fix, and proxies
/// unless it is formatted with `{:#}`.
#[derive(Debug)]
pub struct Refusal {
    step: SwitchSetupStep,
    cause: io::Error,
}

impl Refusal {
    /// What has failed, and how to permit it.
    pub fn cause_and_remedy(&self) -> String {
        let Self { step, cause } = self;
        let advice = suggest_fix(*step, cause.kind(), |name| {
            std::fs::read_to_string(format!("/proc/sys/{name}")).ok()
        });
        format!("{} ({cause}); {advice}", step.failure_message())
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = self.cause_and_remedy();
        write!(f, "the network switch is unavailable: {reason}")?;
        match f.alternate() {
            true => Ok(()),
            false => f.write_str(", or use `fabric: proxy`"),
        }
    }
}

impl std::error::Error for Refusal {}

/// Suggests a fix, based on the failed step and the kernel's settings.
fn suggest_fix(
    step: SwitchSetupStep,
    cause: ErrorKind,
    setting: impl Fn(&str) -> Option<String>,
) -> &'static str {
    let has_setting =
        |name: &str, value: &str| setting(name).is_some_and(|text| text.trim() == value);
    match step {
        SwitchSetupStep::OpenTun if cause == ErrorKind::PermissionDenied => {
            "run `chmod 666 /dev/net/tun` as root to let all users open the device"
        }
        SwitchSetupStep::OpenTun => {
            "load the TUN driver (`modprobe tun` as root), or pass the device to the container (`--device \
             /dev/net/tun`)"
        }
        _ if has_setting("user/max_user_namespaces", "0") => {
            "allow user namespaces (`sysctl user.max_user_namespaces=10000`), or run as root"
        }
        _ if has_setting("kernel/unprivileged_userns_clone", "0") => {
            "allow user namespaces (`sysctl kernel.unprivileged_userns_clone=1`), or run as root"
        }
        _ if has_setting("kernel/apparmor_restrict_unprivileged_userns", "1") => {
            "allow user namespaces (`sysctl kernel.apparmor_restrict_unprivileged_userns=0`), \
             or run as root"
        }
        _ => {
            "run as root, or let the container create namespaces (`--cap-add SYS_ADMIN --cap-add \
             NET_ADMIN`, or a seccomp profile that allows unshare)"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_names_the_setting_that_stands_in_the_way() {
        let denied = ErrorKind::PermissionDenied;
        let with = |name: &'static str, value: &'static str| {
            move |setting: &str| (setting == name).then(|| format!("{value}\n"))
        };
        let restricted = with("kernel/apparmor_restrict_unprivileged_userns", "1");
        assert!(
            suggest_fix(SwitchSetupStep::MakeInterface, denied, restricted).contains("apparmor")
        );
        let none = with("user/max_user_namespaces", "0");
        assert!(suggest_fix(SwitchSetupStep::Enter, denied, none).contains("max_user_namespaces"));
        let allowed = with("user/max_user_namespaces", "96365");
        assert!(suggest_fix(SwitchSetupStep::Enter, denied, allowed).contains("container"));
        assert!(suggest_fix(SwitchSetupStep::OpenTun, denied, allowed).contains("chmod"));
        assert!(
            suggest_fix(SwitchSetupStep::OpenTun, ErrorKind::NotFound, allowed)
                .contains("modprobe")
        );
    }

    #[test]
    fn a_refusal_says_what_failed_why_and_what_to_do() {
        let error = io::Error::from(ErrorKind::PermissionDenied);
        let text = SwitchSetupStep::OpenTun.error_mapper()(error).to_string();
        assert!(
            text.contains("cannot open /dev/net/tun (permission denied)"),
            "{text}"
        );
        assert!(text.ends_with("or use `fabric: proxy`"), "{text}");
    }
}
