//! Generates `haproxy.cfg`, for `new-cluster` and for `haproxy-config`. Pure, except for `running`.

use std::net::IpAddr;

use super::address::HostAddress;
use super::args::NewCluster;
use super::host::NewHost;
use super::ports::REST_API_PORT;
use super::text::only_if;
use crate::config::Subnet;

pub mod running;

/// The contents of the file. Nothing is escaped, so each name must have passed `args::name`.
pub(super) struct Proxy {
    /// The command and the options that the first line names.
    command: String,
    scope: String,
    servers: Vec<Server>,
    clients: Vec<Subnet>,
    /// The address of ports 5000 and 5001, unless they listen on all.
    bind: Option<IpAddr>,
}

struct Server {
    name: String,
    address: HostAddress,
    port: u16,
}

impl Server {
    fn new(host: &NewHost, port: u16) -> Self {
        let (name, address) = (host.name.clone(), host.address.clone());
        Self {
            name,
            address,
            port,
        }
    }

    fn line(&self) -> String {
        let (name, address) = (&self.name, &self.address);
        let family = only_if(address.is_name(), "ipv4@");
        format!("\n    server {name} {family}{address}:{} check", self.port)
    }

    /// A check contains no secret. Without verification, the proxy needs no file, and outlasts a change of the key.
    fn line_with_tls(&self) -> String {
        self.line() + " check-ssl verify none"
    }
}

impl Proxy {
    pub(super) fn of(cluster: &NewCluster) -> Self {
        let server = |host| Server::new(host, cluster.postgresql_port());
        Self {
            command: "new-cluster".into(),
            scope: cluster.name.clone(),
            servers: cluster.servers.iter().map(server).collect(),
            clients: cluster.clients.clone(),
            bind: None,
        }
    }

    /// Returns the argument of `bind`. Without an address, the port accepts the family of each server and each client.
    fn bind(&self, port: u16) -> String {
        let needs_ipv6 = self.servers.iter().any(|it| it.address.is_ipv6())
            || self.clients.iter().any(|it| it.address().is_ipv6());
        match self.bind {
            Some(address) => format!("{address}:{port}"),
            None if needs_ipv6 => format!(":::{port} v4v6"),
            None => format!("0.0.0.0:{port}"),
        }
    }

    pub(super) fn text(&self) -> String {
        let scope = &self.scope;
        let is_up =
            |section: &str, name: &str| format!("{{ srv_is_up({scope}-{section}/{name}) }}");
        let rule = |section: &str, name: &str, conditions: &[&str]| {
            let path = format!("{{ path /{scope}-{section}/{name} }}");
            format!(
                "\n    http-request return status 200 if {path} {}",
                conditions.join(" ")
            )
        };
        let no_other_primary = |name: &str| {
            let others = self.servers.iter().filter(|it| it.name != name);
            Vec::from_iter(others.map(|it| format!("!{}", is_up("quick", &it.name)))).join(" ")
        };
        let primary_rules = |Server { name, .. }: &Server| {
            rule("primary", name, &[&is_up("quick", name)])
                + &rule(
                    "primary",
                    name,
                    &[&is_up("checks", name), &no_other_primary(name)],
                )
        };
        let standby_rule = |Server { name, .. }: &Server| {
            rule(
                "standby",
                name,
                &[&is_up("replicas", name), &is_up("hosts", name)],
            )
        };
        let quick_rules = |Server { name, .. }: &Server| {
            rule("quick", name, &[&is_up("checks", name)])
                + &rule(
                    "quick",
                    name,
                    &[&is_up("hosts", name), &no_other_primary(name)],
                )
        };
        let socket = format!("unix@/var/lib/haproxy/{scope}.sock");
        let asks_rules = format!(include_str!("asks-rules.cfg.in"), socket = socket);
        let each =
            |line: &dyn Fn(&Server) -> String| String::from_iter(self.servers.iter().map(line));
        let clients = String::from_iter(self.clients.iter().map(|it| format!(" {it}")));
        let admission = format!(include_str!("admission.cfg.in"), clients = clients);
        format!(
            include_str!("haproxy.cfg.in"),
            command = self.command,
            scope = scope,
            admission = admission.trim_end(),
            rest_api_port = REST_API_PORT,
            primary_bind = self.bind(5000),
            standby_bind = self.bind(5001),
            socket = socket,
            asks_rules = asks_rules.trim_end(),
            plain = each(&Server::line),
            hosts = each(&|it| format!("{} port {}", it.line(), it.port)),
            with_tls = each(&Server::line_with_tls),
            quick_rules = each(&quick_rules),
            primary_rules = each(&primary_rules),
            standby_rules = each(&standby_rule),
        )
    }
}
