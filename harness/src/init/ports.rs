//! Reads the client ports from the commands of a cluster, if they leave no doubt.
//!
//! A wrong port sends the clients to a peer's interface, so each rule must give exactly one port for
//! every node.

use std::collections::BTreeSet;

use clap::ValueEnum as _;

use super::Interface;

/// Words in the names of options whose ports are not for clients.
#[rustfmt::skip]
const INTERNAL_WORDS: [&str; 19] = [
    "admin", "cluster", "debug", "gossip", "health", "internal", "join", "leader", "master", "member",
    "metric", "peer", "pprof", "primary", "raft", "replica", "seed", "serf", "status",
];
/// Words in the names of options whose plain numbers are ports.
const PORT_WORDS: [&str; 4] = ["port", "addr", "listen", "bind"];
/// Smaller plain numbers are ids or counts.
const PLAIN_PORT_MIN: u16 = 1024;

/// A port in a command.
#[derive(Debug)]
struct PortMention {
    port: u16,
    /// The option or variable whose value has it, in lower case; empty for a positional argument.
    option: String,
}

impl PortMention {
    fn is_named(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.option.contains(word))
    }

    fn is_named_for_any_interface(&self) -> bool {
        let mut interfaces = Interface::value_variants().iter();
        interfaces.any(|interface| self.is_named(interface.option_words()))
    }
}

fn find_mentions(command: &str) -> Vec<PortMention> {
    let mut mentions = Vec::new();
    let mut pending_option = String::new();
    for word in shlex::split(command).unwrap_or_default() {
        let (option, value) = match word.split_once('=') {
            // The value of an option may have `=` itself, as in `--peers n1=host:7001`.
            Some((name, value)) if word.starts_with('-') || pending_option.is_empty() => {
                pending_option.clear();
                (name.to_lowercase(), value)
            }
            None if word.starts_with('-') => {
                pending_option = word.to_lowercase();
                continue;
            }
            _ => (std::mem::take(&mut pending_option), word.as_str()),
        };
        for item in value.split([',', ';', ' ']) {
            if let Some(port) = parse_port(&option, item) {
                let option = option.clone();
                mentions.push(PortMention { port, option });
            }
        }
    }
    mentions
}

/// Reads the port of an address or a URL, or a plain number unless `option` makes it something else.
fn parse_port(option: &str, item: &str) -> Option<u16> {
    if let Some((_, end)) = item.rsplit_once(':') {
        return end.split('/').next()?.parse().ok().filter(|port| *port > 0);
    }
    let name = option.trim_start_matches('-');
    let ends_with = |words: &[&str]| {
        let singular = name.trim_end_matches('s');
        words.iter().any(|word| singular.ends_with(word))
    };
    let mut interfaces = Interface::value_variants().iter();
    let takes_port = matches!(name, "" | "p" | "client")
        || PORT_WORDS.iter().any(|word| name.contains(word))
        || ends_with(&INTERNAL_WORDS)
        || interfaces.any(|interface| ends_with(interface.option_words()));
    let port = item.parse().ok()?;
    (takes_port && port >= PLAIN_PORT_MIN).then_some(port)
}

/// All ports that a command has.
pub(super) fn list_ports(command: &str) -> BTreeSet<u16> {
    let mentions = find_mentions(command);
    mentions.iter().map(|mention| mention.port).collect()
}

/// The client port of each command: the one whose option is named after clients or their interface,
/// or else the only one that no other node knows.
pub(super) fn find_client_ports(commands: &[String], interface: Interface) -> Option<Vec<u16>> {
    let nodes: Vec<_> = commands.iter().map(|text| find_mentions(text)).collect();
    let is_for_clients = |mention: &PortMention| {
        mention.is_named(&["client"]) || mention.is_named(interface.option_words())
    };
    let is_private = |mention: &PortMention| {
        let knows_port = |node: &&Vec<PortMention>| node.iter().any(|own| own.port == mention.port);
        nodes.iter().filter(knows_port).count() == 1 && !mention.is_named_for_any_interface()
    };
    let has_named_port = nodes.iter().flatten().any(is_for_clients);
    let choose = |node: &Vec<PortMention>| {
        let is_public = |mention: &&PortMention| !mention.is_named(&INTERNAL_WORDS);
        let mentions: Vec<&PortMention> = node.iter().filter(is_public).collect();
        let mut candidates = mentions.iter().filter(|mention| {
            if has_named_port {
                is_for_clients(mention)
            } else {
                is_private(mention)
            }
        });
        let port = candidates.next()?.port;
        // A command-line client may use any interface.
        let may_use_another = interface == Interface::Cli
            && !has_named_port
            && mentions.iter().any(|own| own.is_named_for_any_interface());
        (candidates.all(|other| other.port == port) && !may_use_another).then_some(port)
    };
    let ports: Vec<u16> = nodes.iter().map(choose).collect::<Option<_>>()?;
    (BTreeSet::from_iter(&ports).len() == ports.len()).then_some(ports)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In `command`, `@` is the number of the node.
    fn find(command: &str, interface: Interface) -> Option<Vec<u16>> {
        let commands = ["1", "2", "3"].map(|number| command.replace('@', number));
        find_client_ports(&commands, interface)
    }

    #[test]
    fn a_port_that_is_named_for_clients_or_is_the_only_private_one_is_taken() {
        for command in [
            "./kv --id @ --cluster 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003 --http 800@",
            "./kv --listen-client-urls http://127.0.0.1:800@/ --advertise-client-urls=http://[::1]:800@ \
             --listen-peer-urls http://127.0.0.1:700@",
            "./kv -httpAddr :800@ -grpc-port 900@ -raft-http-port 700@ -client-timeout 500@",
            "./kv --cluster n1=a:7001,n2=a:7002,n3=a:7003 --port 800@ --seed 5 --id 100@",
            "python3 kv.py 800@ localhost:700@ localhost:7001 localhost:7002 localhost:7003",
            "PORT=800@ RAFT_PORT=700@ ./kv",
            "./kv -p 800@ --replicaof 127.0.0.1 6000",
        ] {
            let ports = find(command, Interface::Http);
            assert_eq!(ports, Some(vec![8001, 8002, 8003]), "{command}");
        }
        let ports = find("./kv --http 800@ --grpc 900@", Interface::Grpc);
        assert_eq!(ports, Some(vec![9001, 9002, 9003]));
    }

    #[test]
    fn a_doubtful_port_is_not_taken() {
        for (command, interface) in [
            ("./kv --config node@.toml", Interface::Http),
            ("./kv --id 100@", Interface::Http),
            ("./kv 800@ 700@", Interface::Http),
            ("./kv --port 8000", Interface::Http),
            ("./kv --http 8000 --port 700@", Interface::Http),
            ("./kv --raft-port 700@", Interface::Http),
            ("./kv --port 700@ --peers 7001,7002,7003", Interface::Http),
            ("./kv --http 800@ --https-port 900@", Interface::Http),
            ("./kv --http 800@", Interface::Redis),
            ("./kv --http 800@ --port 700@", Interface::Cli),
            ("./kv --port 800@ 'unclosed", Interface::Http),
        ] {
            assert_eq!(find(command, interface), None, "{command}");
        }
    }
}
