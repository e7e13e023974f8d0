//! Names a Raft member by its Patroni name in messages. Patroni does not publish its Raft address,
//! so the two are matched by host.

use pysyncobj::address::Address;

use crate::member::Member;
use crate::patroni::{api_host, host_and_port};
use crate::util::format::in_sentence;

impl Member {
    /// Returns `NAME (ADDRESS)` if `text` is the address of a member whose host runs exactly one
    /// PostgreSQL server and no other member. Returns `text` unchanged otherwise.
    pub(in crate::member) fn named(&self, text: &str) -> String {
        match self.server_name(text) {
            Some(name) => format!("{name} ({text})"),
            None => text.into(),
        }
    }

    fn server_name(&self, address: &str) -> Option<String> {
        let mut members = self.others();
        let member = members.iter().find(|it| it.as_str() == address)?.clone();
        let is_its_host = |host: &str| host.eq_ignore_ascii_case(member.host());
        members.push(self.me.clone());
        only(
            members
                .iter()
                .map(Address::host)
                .filter(|it| is_its_host(it)),
        )?;
        let servers = self.postgres_servers();
        let on_its_host = servers.iter().filter(|server| {
            let hosts = [
                server
                    .conn_url
                    .as_deref()
                    .and_then(|url| host_and_port(url).0),
                server.api_url.as_deref().and_then(api_host),
            ];
            hosts.iter().flatten().any(|host| is_its_host(host))
        });
        only(on_its_host).map(|server| in_sentence(&server.name))
    }
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}
