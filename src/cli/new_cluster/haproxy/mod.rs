//! Generates `haproxy.cfg`, for `new-cluster` and for `haproxy-config`. Pure, except for `running`.

use super::address::HostAddress;
use super::args::NewCluster;
use super::host::NewHost;
use super::ports::REST_API_PORT;
use super::text::only_if;
use crate::config::Subnet;

pub mod running;

/// The suffix of a server's patient check. No server's name contains a period.
const RECENT: &str = ".recently";

/// The contents of the file. Nothing is escaped, so each name must have passed `args::name`.
pub(super) struct Proxy {
    /// The command and the options that the first line names.
    command: String,
    scope: String,
    servers: Vec<Server>,
    clients: Vec<Subnet>,
    /// The address of ports 5000 and 5001.
    bind: String,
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

    fn line(&self, suffix: &str) -> String {
        let (name, address) = (&self.name, &self.address);
        let family = only_if(address.is_name(), "ipv4@");
        format!(
            "\n    server {name}{suffix} {family}{address}:{} check",
            self.port
        )
    }

    /// A check contains no secret. Without verification, the proxy needs no file, and outlasts a change of the key.
    fn line_with_tls(&self, suffix: &str) -> String {
        self.line(suffix) + " check-ssl verify none"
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
            bind: cluster.witness.address.wildcard().into(),
        }
    }

    pub(super) fn text(&self) -> String {
        let scope = &self.scope;
        let is_up = |server: &str| format!("{{ srv_is_up({server}) }}");
        let rule = |port: &str, name: &str| {
            format!("\n    http-request return status 200 if {{ path /{scope}-{port}/{name} }}")
        };
        let standby_rule = |Server { name, .. }: &Server| {
            let [role, host] =
                ["replicas", "hosts"].map(|it| is_up(&format!("{scope}-{it}/{name}")));
            format!("{} {role} {host}", rule("standby", name))
        };
        let primary_rules = |Server { name, .. }: &Server| {
            let rule = rule("primary", name);
            let others = self.servers.iter().filter(|it| it.name != *name);
            let no_other: String = others.map(|it| format!(" !{}", is_up(&it.name))).collect();
            let (now, recently) = (is_up(name), is_up(&format!("{name}{RECENT}")));
            format!("{rule} {now}{rule} {recently}{no_other}")
        };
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
            bind = self.bind,
            plain = each(&|it| it.line("")),
            hosts = each(&|it| format!("{} port {}", it.line(""), it.port)),
            with_tls = each(&|it| it.line_with_tls("")),
            recently = each(&|it| it.line_with_tls(RECENT)),
            primary_rules = each(&primary_rules),
            standby_rules = each(&standby_rule),
        )
    }
}
