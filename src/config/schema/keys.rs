//! Every key of the configuration, with its type and its environment variable. The readers of JSON,
//! of Patroni's `raft:` and of the environment accept no other keys, and take their suggestions and
//! examples from here. The meaning and default of a value are in the file for its section.

use super::setting::RaftKind::{Address, Addresses, Folder, Password, Time, TimeOrDigits};
use super::setting::ValueKind::{CommandLines, Object, Objects, Seconds, Texts, Whole, Zones};
use super::setting::{Setting, flag, key, text};

/// The top level of pg-witness's JSON file.
#[rustfmt::skip]
pub const FILE: &[Setting] = &[
    key("appliance", Object(APPLIANCE), r#"{"address": "10.0.3.9/24"}, or {} for DHCP"#),
    text("data_dir"),
    key("log", Object(LOG), r#"{"level": "info"}"#),
    key("clusters", Objects(CLUSTER, r#"a cluster: {"name": "main", ...}"#),
        r#"a list of clusters: [{"name": "main", ...}]"#),
    key("http", Object(HTTP), r#"{"listen": "127.0.0.1:8272"}"#),
    key("probe", Object(PROBE), r#"{"enabled": true, "interval": 10}"#),
    key("notify", Object(NOTIFY), r#"{"syslog": ["udp://10.0.0.5:514"]}"#),
    text("zone").or("PG_WITNESS_ZONE"),
    text("zone_policy").or("PG_WITNESS_ZONE_POLICY"),
];

/// `log`
pub const LOG: &[Setting] = &[text("level"), text("format").or("PG_WITNESS_LOG_FORMAT")];

/// One of `clusters`, a file in `conf.d`, or Patroni's `raft:`.
#[rustfmt::skip]
pub const CLUSTER: &[Setting] = &[
    text("name"),
    text("self_addr").raft(Address).or_alone("PATRONI_RAFT_SELF_ADDR"),
    text("bind_addr").raft(Address).or_alone("PATRONI_RAFT_BIND_ADDR"),
    key("partner_addrs", Texts, r#"a list of strings: ["10.0.0.1:2222", "10.0.0.2:2222"]"#)
        .raft(Addresses).or_alone("PATRONI_RAFT_PARTNER_ADDRS"),
    text("data_dir").raft(Folder).or_alone("PATRONI_RAFT_DATA_DIR"),
    text("password").raft(Password).or_alone(PASSWORD),
    text("password_file").or_alone(PASSWORD_FILE),
    text("bootstrap").or("PG_WITNESS_BOOTSTRAP"),
    text("election"),
    raft_time("append_entries_period").or_alone("PATRONI_RAFT_APPEND_ENTRIES_PERIOD"),
    raft_time("min_timeout").or_alone("PATRONI_RAFT_MIN_TIMEOUT"),
    raft_time("max_timeout").or_alone("PATRONI_RAFT_MAX_TIMEOUT"),
    raft_time("connection_timeout").or_alone("PATRONI_RAFT_CONNECTION_TIMEOUT"),
    raft_time("connection_retry_time").or_alone("PATRONI_RAFT_CONNECTION_RETRY_TIME"),
    raft_time("leader_fallback_timeout").or_alone("PATRONI_RAFT_LEADER_FALLBACK_TIMEOUT"),
    raft_time("ttl"),
    raft_time("loop_wait"),
    raft_time("retry_timeout").raft(TimeOrDigits),
    text("vote").or_alone("PG_WITNESS_VOTE"),
    key("vote_withdraws_after", Seconds("must be a number of seconds, such as 600"),
        "seconds as a number without quotes, such as 600")
        .or_alone("PG_WITNESS_VOTE_WITHDRAWS_AFTER"),
    key("member_zones", Zones, r#"{"pg1": "zone-a", "pg2": "zone-b"}"#)
        .or_alone("PG_WITNESS_MEMBER_ZONES"),
    key("allow_from", Texts, r#"a list of networks: ["10.0.0.0/8"]"#).or("PG_WITNESS_ALLOW_FROM"),
    key("etcd3", Object(ETCD3), r#"{"listen": "127.0.0.1:2379"}"#),
    text("patroni_config").raft(Folder).or("PG_WITNESS_PATRONI_CONFIG"),
    text("adopt"),
    text("reset"),
    text("recover"),
];

/// The keys of Patroni's `raft:`.
pub fn of_raft() -> Vec<&'static str> {
    let in_raft = CLUSTER.iter().filter(|setting| setting.in_raft.is_some());
    in_raft.map(|setting| setting.name).collect()
}

/// The variable that may hold a cluster's password.
pub const PASSWORD: &str = "PATRONI_RAFT_PASSWORD";

/// Names a file with the password. Patroni has no such variable.
pub const PASSWORD_FILE: &str = "PATRONI_RAFT_PASSWORD_FILE";

/// The error for a duration in `raft:`, or in its environment variable, that is not a number.
pub const GIVE_SECONDS: &str = "write a number of seconds, such as 1.5";

const fn raft_time(name: &'static str) -> Setting {
    let example = "seconds as a number without quotes, such as 1.5";
    key(name, Seconds(GIVE_SECONDS), example).raft(Time)
}

/// `etcd3` of a cluster.
pub const ETCD3: &[Setting] = &[
    text("listen"),
    text("user"),
    text("password"),
    text("password_file"),
    text("cert_file"),
    text("key_file"),
    text("client_ca_file"),
];

/// `http`
#[rustfmt::skip]
pub const HTTP: &[Setting] = &[
    text("listen").or("PG_WITNESS_HTTP_LISTEN"),
    text("token_file").or("PG_WITNESS_HTTP_TOKEN_FILE"),
    flag("read_only").or("PG_WITNESS_HTTP_READ_ONLY"),
    key("hosts", Texts, r#"a list of names: ["witness.example.org"]"#).or("PG_WITNESS_HTTP_HOSTS"),
    text("cert_file").or("PG_WITNESS_HTTP_CERT_FILE"),
    text("key_file").or("PG_WITNESS_HTTP_KEY_FILE"),
    text("client_ca_file").or("PG_WITNESS_HTTP_CLIENT_CA_FILE"),
];

/// The prefix of the environment variables for `probe`.
pub const PROBE_PREFIX: &str = "PG_WITNESS_PROBE_";

/// `probe`
#[rustfmt::skip]
pub const PROBE: &[Setting] = &[
    key("allow", Texts, r#"a list of networks and hosts: ["10.0.0.0/8", "pg1"]"#)
        .or("PG_WITNESS_PROBE_ALLOW"),
    flag("md5").or("PG_WITNESS_PROBE_MD5"),
    flag("enabled").or("PG_WITNESS_PROBE_ENABLED"),
    probe_time("interval").or("PG_WITNESS_PROBE_INTERVAL"),
    probe_time("timeout").or("PG_WITNESS_PROBE_TIMEOUT"),
    key("tries", Whole(u32::MAX), "a whole number without quotes, such as 3")
        .or("PG_WITNESS_PROBE_TRIES"),
    probe_time("retry_pause").or("PG_WITNESS_PROBE_RETRY_PAUSE"),
    text("user").or("PG_WITNESS_PROBE_USER"),
    text("database").or("PG_WITNESS_PROBE_DATABASE"),
    text("password"),
    text("password_file").or("PG_WITNESS_PROBE_PASSWORD_FILE"),
    flag("write_check").or("PG_WITNESS_PROBE_WRITE_CHECK"),
    probe_time("write_interval").or("PG_WITNESS_PROBE_WRITE_INTERVAL"),
    flag("sync_check").or("PG_WITNESS_PROBE_SYNC_CHECK"),
    text("sslmode").or("PG_WITNESS_PROBE_SSLMODE"),
    text("sslrootcert").or("PG_WITNESS_PROBE_SSLROOTCERT"),
    text("sslcert").or("PG_WITNESS_PROBE_SSLCERT"),
    text("sslkey").or("PG_WITNESS_PROBE_SSLKEY"),
    text("rest_api_ca_file").or("PG_WITNESS_PROBE_REST_API_CA_FILE"),
    text("rest_api_cert_file").or("PG_WITNESS_PROBE_REST_API_CERT_FILE"),
    text("rest_api_key_file").or("PG_WITNESS_PROBE_REST_API_KEY_FILE"),
];

const fn probe_time(name: &'static str) -> Setting {
    let example = "seconds as a number without quotes, such as 10";
    key(name, Seconds("must be a number"), example)
}

/// The prefix of the environment variables for `notify`.
pub const NOTIFY_PREFIX: &str = "PG_WITNESS_NOTIFY_";

/// `notify`
#[rustfmt::skip]
pub const NOTIFY: &[Setting] = &[
    key("after", Seconds("must be a number of seconds"),
        "seconds as a number without quotes, such as 180").or("PG_WITNESS_NOTIFY_AFTER"),
    text("alive_url").or("PG_WITNESS_NOTIFY_ALIVE_URL"),
    key("syslog", Texts, r#"a list of strings: ["udp://10.0.0.5:514"]"#)
        .or("PG_WITNESS_NOTIFY_SYSLOG"),
    key("http", Objects(NOTIFY_HTTP, URLS), URLS),
    key("smtp", Objects(NOTIFY_SMTP, RELAYS), RELAYS),
    key("on_change", CommandLines, r#"a list of command lines: ["/usr/local/bin/notify-me"]"#)
        .or("PG_WITNESS_NOTIFY_ON_CHANGE"),
    text("ca_file").or("PG_WITNESS_NOTIFY_CA_FILE"),
    text("cert_file").or("PG_WITNESS_NOTIFY_CERT_FILE"),
    text("key_file").or("PG_WITNESS_NOTIFY_KEY_FILE"),
    text("proxy").or("PG_WITNESS_NOTIFY_PROXY"),
    text("proxy_user").or("PG_WITNESS_NOTIFY_PROXY_USER"),
    text("proxy_password_file").or("PG_WITNESS_NOTIFY_PROXY_PASSWORD_FILE"),
    key("no_proxy", Texts, r#"a list of networks and domains: ["10.0.0.0/8", "example.org"]"#)
        .or("PG_WITNESS_NOTIFY_NO_PROXY"),
];

const URLS: &str = r#"a list: [{"url": "http://10.0.0.5:9093/api/v2/alerts"}]"#;

/// An element of `notify.http`. The environment variables define one that replaces the whole list.
pub const NOTIFY_HTTP: &[Setting] = &[
    text("url").or("PG_WITNESS_NOTIFY_HTTP_URL"),
    text("format").or("PG_WITNESS_NOTIFY_HTTP_FORMAT"),
    text("token_file").or("PG_WITNESS_NOTIFY_HTTP_TOKEN_FILE"),
    text("ca_file").or("PG_WITNESS_NOTIFY_HTTP_CA_FILE"),
];

const RELAYS: &str = r#"a list: [{"relay": "10.0.0.5:25", "from": "witness@example.org", "to": ["dba@example.org"]}]"#;

/// An element of `notify.smtp`. The environment variables define one that replaces the whole list.
pub const NOTIFY_SMTP: &[Setting] = &[
    text("relay").or("PG_WITNESS_NOTIFY_SMTP_RELAY"),
    text("from").or("PG_WITNESS_NOTIFY_SMTP_FROM"),
    key("to", Texts, r#"a list of strings: ["dba@example.org"]"#).or("PG_WITNESS_NOTIFY_SMTP_TO"),
    text("tls").or("PG_WITNESS_NOTIFY_SMTP_TLS"),
    text("ca_file").or("PG_WITNESS_NOTIFY_SMTP_CA_FILE"),
    text("user").or("PG_WITNESS_NOTIFY_SMTP_USER"),
    text("password_file").or("PG_WITNESS_NOTIFY_SMTP_PASSWORD_FILE"),
];

/// `appliance`. On an appliance, the environment variables come from the kernel command line.
#[rustfmt::skip]
pub const APPLIANCE: &[Setting] = &[
    text("hostname").or("PG_WITNESS_HOSTNAME"),
    text("address").or("PG_WITNESS_ADDRESS"),
    text("gateway").or("PG_WITNESS_GATEWAY"),
    text("address6").or("PG_WITNESS_ADDRESS6"),
    text("gateway6").or("PG_WITNESS_GATEWAY6"),
    key("dns", Texts, r#"a list of strings: ["10.0.0.1"]"#).or("PG_WITNESS_DNS"),
    key("ntp", Texts, r#"a list of strings: ["10.0.0.1"]"#).or("PG_WITNESS_NTP"),
    key("update_keys", Texts, r#"a list of minisign public keys: ["RW..."]"#),
    text("update_from"),
    text("update_ca_file"),
    key("update_hour", Whole(255), "an hour from 0 to 23 without quotes"),
    key("wireguard", Object(WIREGUARD), r#"{"address": "10.99.0.9/24", "peers": [...]}"#),
    flag("mdns"),
    text("factory_reset"),
];

/// `appliance.wireguard`
pub const WIREGUARD: &[Setting] = &[
    text("address"),
    text("private_key"),
    key("listen_port", Whole(65_535), WHOLE),
    key("peers", Objects(PEER, PEERS), PEERS),
];

const WHOLE: &str = "a whole number without quotes";
const PEERS: &str = r#"a list of peers: [{"public_key": "...", ...}]"#;

/// An element of `appliance.wireguard.peers`.
const PEER: &[Setting] = &[
    text("public_key"),
    text("endpoint"),
    key("allowed_ips", Texts, r#"a list of networks: ["10.99.0.1"]"#),
    key("keepalive", Whole(65_535), WHOLE),
];
