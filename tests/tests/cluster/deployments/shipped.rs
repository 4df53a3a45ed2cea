//! Builds nodes and etcd members from the shipped files. Addresses move to loopback, and paths to a temporary directory.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use headwater_tests::cluster::{Cluster, Node, free_port};
use headwater_tests::etcd::Etcd;

pub(super) const KUBERNETES: &str = include_str!("../../../../deploy/kubernetes/headwater.yaml");
pub(super) const UNITS: [&str; 2] = [
    include_str!("../../../../deploy/systemd/headwater-rw.service"),
    include_str!("../../../../deploy/systemd/headwater-ro.service"),
];
const COMPOSE: &str = include_str!("../../../../deploy/compose/compose.yaml");

/// The last RO is a pod of `headwater-reader`.
pub(super) fn kubernetes() -> (Cluster, Vec<Etcd>) {
    let [_, nodes, readers, etcd] = Vec::from_iter(KUBERNETES.split("kind: StatefulSet")).try_into().unwrap();
    // The name and the host name of each pod.
    let pods = |set: &'static str| {
        let replicas = if set.contains("  replicas:") { value(set, "replicas").parse().unwrap() } else { 1 };
        let names = (0..replicas).map(|i| format!("{}-{i}", value(set, "name")));
        names.map(|pod| (pod.clone(), format!("{pod}.{}", value(set, "serviceName"))))
    };
    // Only names that resolve in other namespaces lead to a node.
    let node_pods = || pods(nodes).chain(pods(readers)).map(|(pod, host)| (pod, format!("{host}.db.svc")));
    let network = Network::of(node_pods().chain(pods(etcd)).map(|(_, host)| host));
    let commands = node_pods().map(|(pod, host)| {
        let set = if pod.starts_with(value(readers, "name")) { readers } else { nodes };
        let (script, env) = (block(set, "- |").replace("exec ", "echo "), block(set, "env:"));
        assert_eq!(value(&env, "fieldRef"), "{fieldPath: metadata.namespace}");
        let variables = [("HOSTNAME", &*pod), (value(&env, "- name"), "db"), ("PATH", "")];
        let output = Command::new("/bin/sh").args(["-c", &script]).envs(variables).output();
        (host, String::from_utf8(output.unwrap().stdout).unwrap())
    });
    let mut cluster = network.cluster(commands);

    let dir = cluster.dir.path();
    let mut config: BTreeMap<String, String> = toml::from_str(&block(KUBERNETES, "node.toml: |")).unwrap();
    for value in config.values_mut() {
        *value = network
            .localize(value, "headwater-0.headwater.db.svc")
            .replace("/run/headwater", dir.to_str().unwrap());
    }
    fs::write(dir.join("node.toml"), toml::to_string(&config).unwrap()).unwrap();
    fs::write(dir.join("secret"), "0123456789abcdef").unwrap();
    fs::write(dir.join("users.toml"), "").unwrap();
    for node in cluster.ros.iter_mut().chain([&mut cluster.rw]) {
        // The harness takes its clients' secret from the flag.
        node.set("config", dir.join("node.toml").display()).set("secret-file", &config["secret_file"]);
    }
    (cluster, pods(etcd).map(|(pod, host)| network.etcd(&etcd.replace("$(POD)", &pod), &host)).collect())
}

pub(super) fn compose() -> (Cluster, Vec<Etcd>) {
    let service = |name: &str| block(COMPOSE, &format!("{name}:"));
    let nodes = ["rw", "ro-1", "ro-2"].map(String::from);
    let network = Network::of(nodes.iter().cloned().chain(["etcd".into()]));
    let command =
        |name: &str| value(&service(name), "command").replace(['[', ']', '"'], "").replace(", ", " ");
    let mut cluster = network.cluster(nodes.iter().map(|name| (name.clone(), command(name))));
    let variables = block(COMPOSE, "environment: &settings").leak();
    let archive = value(variables, "HEADWATER_ARCHIVE").trim_matches('"');
    let volume = cluster.dir.path().join("archive").display().to_string();
    fs::create_dir(&volume).unwrap();
    for node in cluster.ros.iter_mut().chain([&mut cluster.rw]) {
        assert!(value(&service(node.name()), "volumes").contains(&format!("\"archive:{archive}\"")));
        for (name, value) in variables.lines().map(|line| line.trim().split_once(": ").unwrap()) {
            let value = network.localize(value.trim_matches('"'), node.name());
            node.set_variable(name, value.replace(archive, &volume));
        }
    }
    (cluster, vec![network.etcd(&service("etcd"), "etcd")])
}

/// The first value of `key`.
pub(super) fn value<'a>(yaml: &'a str, key: &str) -> &'a str {
    yaml.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix(": ")).expect(key)
}

/// The lines nested under the first line `header`, without comments.
pub(super) fn block(yaml: &str, header: &str) -> String {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut lines = yaml.lines().filter(|line| !line.trim().starts_with('#'));
    let outer = indent(lines.find(|line| line.trim() == header).expect(header));
    Vec::from_iter(lines.take_while(|line| indent(line) > outer)).join("\n")
}

/// The loopback address of each `HOST:PORT` in a deployment.
struct Network(BTreeMap<String, String>);

impl Network {
    fn of(hosts: impl Iterator<Item = String>) -> Network {
        let addresses = hosts.flat_map(|host| [7600, 2379, 2380].map(|port| format!("{host}:{port}")));
        Network(addresses.map(|address| (address, format!("127.0.0.1:{}", free_port()))).collect())
    }

    /// Rewrites every address in a setting of `host`. Panics at an address outside the deployment.
    fn localize(&self, setting: &str, host: &str) -> String {
        let setting = setting.replace("0.0.0.0", host).replace("127.0.0.1", host);
        let items = setting.split(',').map(|item| match item.rsplit(['/', '=']).next() {
            Some(address) if address.contains(':') => {
                item.replace(address, self.0.get(address).expect(address))
            }
            _ => item.into(),
        });
        Vec::from_iter(items).join(",")
    }

    /// A node for each host and command line.
    fn cluster(&self, commands: impl Iterator<Item = (String, String)>) -> Cluster {
        let (dir, history) = (tempfile::tempdir().unwrap(), Default::default());
        let mut ros = Vec::from_iter(commands.map(|(host, command)| {
            let words = Vec::from_iter(command.leak().split_whitespace());
            let mut node = Node::rw(dir.path(), &host);
            node.run(words[0]).record_in(&history).listen_at(&self.localize("0.0.0.0:7600", &host));
            node.with_default_failover().set("http-listen", "127.0.0.1:0");
            for flag in words[1..].chunks(2) {
                node.set(flag[0].strip_prefix("--").unwrap(), self.localize(flag[1], &host));
            }
            node
        }));
        Cluster { rw: ros.remove(0), ros, dir }
    }

    fn etcd(&self, container: &str, host: &str) -> Etcd {
        let command = block(container, "command:");
        let flags = command.lines().skip(1).map(|line| line.trim().strip_prefix("- ").unwrap());
        let flags = flags.filter(|flag| !flag.starts_with("--data-dir"));
        Etcd::new(self.localize("0.0.0.0:2379", host), flags.map(|flag| self.localize(flag, host)).collect())
    }
}
