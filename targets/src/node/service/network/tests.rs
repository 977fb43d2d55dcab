//! Tests of the network settings and their layout.

use serde_json::{Value as Json, json};

use super::NetworkSettings;
use super::layout::{NetworkMember, NodeAddress, NodeLayout, lay_out, render_hosts};
use crate::node::table_rows;

fn read(project: &Json, name: &str) -> NetworkSettings {
    let mut refusals = Vec::new();
    let settings = NetworkSettings::read(project, name, &mut refusals);
    assert_eq!(refusals, []);
    settings
}

fn lay_out_nodes(project: &Json, nodes: &[&str]) -> Result<Vec<NodeLayout>, String> {
    let groups: Vec<&str> = nodes
        .iter()
        .map(|it| it.rsplit_once('.').unwrap().0)
        .collect();
    let settings: Vec<_> = groups.iter().map(|name| read(project, name)).collect();
    let members = (0..nodes.len()).map(|i| NetworkMember {
        node: nodes[i],
        group: groups[i],
        aliases: &[],
        is_container: true,
        settings: &settings[i],
    });
    lay_out(&members.collect::<Vec<_>>())
}

fn resolve(layout: &NodeLayout, name: &str) -> String {
    let addresses = layout.zone.as_ref().unwrap().addresses.get(name);
    let addresses = addresses.into_iter().flatten().map(|it| match it {
        NodeAddress::Network(address) => address.to_string(),
        NodeAddress::Switch(index) => format!("node {index}"),
    });
    addresses.collect::<Vec<_>>().join(" ")
}

fn shop() -> Json {
    json!({ "name": "shop", "services": {
        "api": { "networks": { "back": null, "front": { "aliases": ["App"] } }, "links": ["db:sql"] },
        "db": {
            "networks": { "back": { "ipv4_address": "172.18.0.2" } },
            "container_name": "pg", "hostname": "h", "domainname": "d.test",
            "extra_hosts": ["x=10.1.2.3", "gate=host-gateway", "api.n2=::1"],
            "dns": ["192.0.2.1", "172.18.0.53"], "dns_search": ["a.test"], "dns_opt": ["timeout:1"],
        },
        "side": { "network_mode": "service:db" },
        "web": { "networks": { "front": null } },
    }, "networks": { "back": { "ipam": { "config": [{ "subnet": "172.18.0.0/24" }] } } } })
}

const SHOP_NODES: [&str; 5] = ["api.n1", "api.n2", "side.n1", "db.n1", "web.n1"];

#[test]
fn names_resolve_to_addresses_on_shared_networks_only() {
    let layouts = lay_out_nodes(&shop(), &SHOP_NODES).unwrap();
    let [api, _, side, db, web] = layouts.as_slice() else {
        panic!("{layouts:?}");
    };
    assert_eq!(resolve(db, "api"), "172.18.0.3 172.18.0.4");
    assert_eq!(resolve(web, "app"), "172.20.0.2 172.20.0.3");
    assert_eq!(resolve(web, "shop-api-2.shop_front"), "172.20.0.3");
    for name in ["db", "sql", "pg", "h", "h.d.test", "db.n1", "side.n1"] {
        assert_eq!(resolve(api, name), "172.18.0.2", "{name}");
        assert_eq!(resolve(web, name), "", "{name}");
    }
    assert_eq!([resolve(db, "app"), resolve(db, "sql")], ["", ""]);
    let address = db.addresses[0].addr();
    assert!(api.can_reach(db, address) && !web.can_reach(db, address));
    assert_eq!((side.owner, &side.addresses), (Some(3), &db.addresses));
}

#[test]
fn hosts_and_resolv_conf_have_the_settings_of_the_service() {
    let layouts = lay_out_nodes(&shop(), &SHOP_NODES).unwrap();
    let db = read(&shop(), "db");
    let hosts = render_hosts(&db, "db.n1", &layouts[3]).unwrap();
    let expected = [
        "10.1.2.3\tx",
        "172.18.0.1\tgate",
        "::1\tapi.n2",
        "172.18.0.3\tshop-api-1.shop_back api-n1 api.n1 shop-api-1",
        "172.18.0.4\tshop-api-2.shop_back api-n2 shop-api-2",
        "172.18.0.2\th.d.test h",
    ];
    assert_eq!(hosts.lines().skip(6).collect::<Vec<_>>(), expected);
    assert_eq!(
        db.resolv_conf(),
        "search a.test\nnameserver 127.0.0.11\nnameserver 172.18.0.53\noptions timeout:1 ndots:0\n"
    );
    let description = db.describe().join("\n");
    assert!(description.contains("gate refuses") && description.contains("192.0.2.1 is outside"));
    assert_eq!(read(&shop(), "side").hostname("side.n1"), "h");
}

#[test]
fn default_host_names_are_valid_and_unique() {
    let names = ["API.v2", "_", "db", "db-n1", "my-db", "my_db", "web"];
    let services: serde_json::Map<_, _> =
        names.map(|it| (it.into(), json!({}))).into_iter().collect();
    let project = json!({ "services": services });
    let hostnames = names.map(|name| read(&project, name).hostname("group.n1"));
    assert_eq!(
        hostnames.join(" "),
        "api-v2-n1 s2---n1 s3--db-n1 db-n1-n1 s5--my-db-n1 s6--my-db-n1 web-n1"
    );
}

#[test]
fn services_on_the_host_share_a_namespace_and_the_bridge_has_only_links() {
    let project = json!({ "services": {
        "a": { "network_mode": "host" },
        "b": { "network_mode": "host" },
        "c": { "network_mode": "bridge" },
        "d": { "network_mode": "bridge", "links": ["c:linked"] },
    } });
    let layouts = lay_out_nodes(&project, &["a.n1", "b.n1", "c.n1", "d.n1"]).unwrap();
    assert_eq!((layouts[0].owner, layouts[1].owner), (None, Some(0)));
    assert_eq!(resolve(&layouts[2], "d"), "");
    assert_eq!(resolve(&layouts[3], "linked"), "172.17.0.2");
}

#[test]
fn a_full_subnet_is_an_error() {
    let project = json!({ "services": { "a": {} },
        "networks": { "default": { "ipam": { "config": [{ "subnet": "10.1.0.0/30" }] } } } });
    let error = lay_out_nodes(&project, &["a.n1", "a.n2"]).unwrap_err();
    assert!(error.contains("no address left for a.n2"), "{error}");
}

#[test]
fn what_cannot_be_reproduced_is_refused() {
    let table = r#"
        { "network_mode": "host" } | network_mode | `b` may communicate
        { "network_mode": "container:other" } | network_mode | not part of the project
        { "network_mode": "service:a" } | network_mode | cycle
        { "network_mode": "pasta" } | network_mode | under `networks`
        { "networks": { "n": { "ipv4_address": "10.2.0.5" } } } | networks | in 10.1.0.0/24
        { "networks": { "n": { "ipv4_address": "10.1.0.1" } } } | networks | gateway
        { "networks": { "n": { "ipv4_address": "10.1.0.9" } } } | networks | `b` has the address
        { "networks": { "n": { "ipv4_address": "ten" } } } | networks | not a valid
        { "networks": { "n": { "ipv4_address": "10.1.0.5" } }, "scale": 2 } | networks | replicas
        { "networks": { "n": { "ipv6_address": "fd00::5" } } } | networks | ipv6_address
        { "networks": { "n": null, "wide": null } } | networks | overlaps
        { "networks": { "local": null } } | networks | cannot have addresses
        { "extra_hosts": ["x=nowhere"] } | extra_hosts | NAME=ADDRESS
        { "hostname": "a b" } | hostname | spaces"#;
    let subnet = |subnet: &str| json!({ "ipam": { "config": [{ "subnet": subnet }] } });
    for [service, key, words] in table_rows(table) {
        let project = json!({
            "services": {
                "a": serde_json::from_str::<Json>(service).unwrap(),
                "b": { "ports": [{}], "networks": { "n": { "ipv4_address": "10.1.0.9" } } },
            },
            "networks": {
                "n": subnet("10.1.0.0/24"),
                "wide": subnet("10.0.0.0/8"),
                "local": subnet("127.1.0.0/16"),
            },
        });
        let mut refusals = Vec::new();
        NetworkSettings::read(&project, "a", &mut refusals);
        let is_expected =
            matches!(&refusals[..], [it] if it.key == key && it.reason.contains(words));
        assert!(is_expected, "{service}: {refusals:?}");
    }
}
