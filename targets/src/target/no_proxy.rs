//! Keeps the requests of nodes, adapters and commands to other nodes away from the user's HTTP proxy.
//!
//! A usual `no_proxy` lists only 127.0.0.1, and not every library understands a range of addresses.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, Weak};

use super::lock_mutex;

const PROXIES: [&str; 3] = ["http_proxy", "https_proxy", "all_proxy"];
/// Programs disagree on which of these comes first.
const EXEMPTIONS: [&str; 2] = ["no_proxy", "NO_PROXY"];

static HOSTS: Mutex<Vec<Weak<[IpAddr]>>> = Mutex::new(Vec::new());

/// Programs that start while this exists reach its hosts directly.
#[derive(Debug)]
pub struct ProxyExemption {
    _hosts: Arc<[IpAddr]>,
}

impl ProxyExemption {
    pub fn new(hosts: impl IntoIterator<Item = IpAddr>) -> Self {
        let (hosts, mut all) = (Arc::from_iter(hosts), lock_mutex(&HOSTS));
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&hosts));
        Self { _hosts: hosts }
    }
}

/// The variables to add to the environment that a program inherits. There are none without a proxy.
pub fn variables() -> Vec<(&'static str, String)> {
    let has_proxy =
        std::env::vars_os().any(|(name, _)| PROXIES.iter().any(|it| name.eq_ignore_ascii_case(it)));
    if !has_proxy {
        return Vec::new();
    }
    let hosts = Vec::from_iter(lock_mutex(&HOSTS).iter().filter_map(Weak::upgrade)).concat();
    let mut hosts = Vec::from_iter(hosts.iter().map(IpAddr::to_string));
    if hosts.contains(&Ipv4Addr::LOCALHOST.to_string()) {
        hosts.extend(["localhost", "::1"].map(str::to_owned));
    }
    let read = |name: &str| std::env::var(name).ok().filter(|it| !it.is_empty());
    let extend = |name| match read(name).or_else(|| EXEMPTIONS.into_iter().find_map(read)) {
        // This matches all hosts only if it stands alone.
        Some(all) if all == "*" => (name, all),
        listed => (
            name,
            Vec::from_iter(listed.into_iter().chain(hosts.clone())).join(","),
        ),
    };
    EXEMPTIONS.map(extend).into()
}
