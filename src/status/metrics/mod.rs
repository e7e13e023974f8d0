//! The model as metrics for Prometheus. Names and units by its rules: base units,
//! `_total` for what only grows, one family after the other.

use std::collections::BTreeSet;

use super::Overview;
use crate::failover::{Assessment, Etcd3Clients, FailoverAnswer, RaftState};

mod exposition;
mod postgresql;

pub use self::exposition::MetricsFormat;
use self::exposition::{Families, millionths, thousandths};
use self::postgresql::{
    SCOPE, SERVER, checks, failovers, of_scopes, of_servers, primaries, write_checks,
};

/// The text in pieces of one family, or of one cluster's part of a histogram. They are made
/// as they are taken, so that others can run in between.
pub fn text(overview: &Overview, format: MetricsFormat) -> impl Iterator<Item = String> {
    let clusters = CLUSTER.iter().map(move |(name, kind, help, value)| {
        let mut out = Families::new(format);
        out.family(name, kind, help);
        for cluster in &overview.clusters {
            out.sample(&[("cluster", &cluster.cluster)], value(cluster));
        }
        out.text
    });
    let others: [fn(&Overview, &mut Families); 11] = [
        process,
        silence,
        links,
        etcd3,
        primaries,
        failovers,
        checks,
        certificates,
        write_checks,
        alarms,
        maintenance,
    ];
    let others = others.into_iter().map(move |family| {
        let mut out = Families::new(format);
        family(overview, &mut out);
        out.text
    });
    others
        .chain(clusters)
        .chain(
            HISTOGRAMS
                .iter()
                .flat_map(move |family| histogram(overview, format, family)),
        )
        .chain(
            SCOPE
                .iter()
                .map(move |family| of_scopes(overview, format, family)),
        )
        .chain(
            SERVER
                .iter()
                .map(move |family| of_servers(overview, format, family)),
        )
        .chain(std::iter::once(format.end().to_owned()))
}

fn process(overview: &Overview, out: &mut Families) {
    let watcher = &overview.watcher;
    out.family("pg_witness", "info", "The program.");
    out.sample(&[("version", watcher.version)], 1);
    out.family(
        "pg_witness_uptime_seconds",
        "gauge",
        "Since the process started.",
    );
    out.sample(&[], watcher.uptime_s);
    out.family(
        "pg_witness_alive",
        "gauge",
        "Whether everything makes progress.",
    );
    out.truth(&[], watcher.stalled.is_none());
    out.family(
        "pg_witness_configuration_alarms",
        "gauge",
        "The number of skipped files, plus one if the last reload was refused.",
    );
    out.sample(&[], watcher.alarms.len());
    if let Some(memory) = watcher.memory_bytes {
        out.family("process_resident_memory_bytes", "gauge", "Resident memory.");
        out.sample(&[], memory);
    }
    if let Some(cpu) = watcher.cpu_ms {
        out.family(
            "process_cpu_seconds",
            "counter",
            "CPU time, user and system.",
        );
        out.sample(&[], thousandths(cpu));
    }
    if let Some(files) = watcher.open_files {
        out.family("process_open_fds", "gauge", "Open file descriptors.");
        out.sample(&[], files);
    }
    if let Some(started) = watcher.start_time_s {
        out.family(
            "process_start_time_seconds",
            "gauge",
            "When the process started, since the epoch.",
        );
        out.sample(&[], started);
    }
    out.family(
        "pg_witness_certificate_expiry_timestamp_seconds",
        "gauge",
        "When a certificate of a port expires, since the epoch; 0 if it could not be loaded.",
    );
    for certificate in &watcher.certificates {
        let cluster = certificate.cluster.as_deref().unwrap_or_default();
        let labels = [("cluster", cluster), ("key", certificate.key.as_str())];
        out.sample(&labels, certificate.expires_at_s);
    }
    if !watcher.notifications.is_empty() {
        out.family(
            "pg_witness_notifications",
            "counter",
            "Notifications by target and result; after failed the notification is sent again.",
        );
    }
    for told in &watcher.notifications {
        for (result, count) in [
            ("accepted", told.accepted),
            ("refused", told.refused),
            ("failed", told.failed),
            ("dropped", told.dropped),
        ] {
            out.sample(&[("target", &told.target), ("result", result)], count);
        }
    }
}

type OfCluster = fn(&Assessment) -> String;

/// Families with one sample a cluster: name, kind, help, value.
const CLUSTER: &[(&str, &str, &str, OfCluster)] = &[
    (
        "pg_witness_failover_possible",
        "gauge",
        "1 if a failover would work now; 0 if not, or if it cannot be known.",
        |c| u8::from(c.failover.answer == FailoverAnswer::Yes).to_string(),
    ),
    (
        "pg_witness_failover_unchecked",
        "gauge",
        "The number of checks that a Yes could not make; 0 for a plain Yes and for any other verdict.",
        |c| c.failover.unchecked.len().to_string(),
    ),
    (
        "pg_witness_failover_answer_age_seconds",
        "gauge",
        "For how long the answer has been the same; at most since the start.",
        |c| thousandths(c.failover.since_ms.unwrap_or(0)),
    ),
    (
        "pg_witness_raft_voter",
        "gauge",
        "Whether this witness's vote counts.",
        |c| u8::from(c.raft.votes).to_string(),
    ),
    (
        "pg_witness_raft_leader",
        "gauge",
        "Whether this witness leads the Raft group.",
        |c| u8::from(c.raft.state == RaftState::Leader).to_string(),
    ),
    (
        "pg_witness_raft_quorum",
        "gauge",
        "Whether a majority is there and somebody leads it.",
        |c| u8::from(c.raft.quorum).to_string(),
    ),
    (
        "pg_witness_raft_survives_one_more_loss",
        "gauge",
        "Whether a majority would be left if any one member went.",
        |c| u8::from(c.raft.survives_one_more_loss).to_string(),
    ),
    (
        "pg_witness_raft_members",
        "gauge",
        "Members of the Raft group.",
        |c| c.raft.members.len().to_string(),
    ),
    (
        "pg_witness_raft_members_reachable",
        "gauge",
        "Members that are there, this one included.",
        |c| c.raft.reachable.to_string(),
    ),
    ("pg_witness_raft_term", "gauge", "The current term.", |c| {
        c.raft.term.to_string()
    }),
    (
        "pg_witness_raft_commit_index",
        "gauge",
        "The last log entry known to be committed.",
        |c| c.raft.commit_index.to_string(),
    ),
    (
        "pg_witness_raft_applied_index",
        "gauge",
        "The last log entry applied.",
        |c| c.raft.applied_index.to_string(),
    ),
    (
        "pg_witness_poison_entries",
        "counter",
        "Committed entries that harm Python nodes.",
        |c| c.raft.counters.poison_entries.to_string(),
    ),
    (
        "pg_witness_keys_expired",
        "counter",
        "Keys that ran out.",
        |c| c.raft.counters.keys_expired.to_string(),
    ),
    (
        "pg_witness_refused_connections",
        "counter",
        "Connections to the Raft port refused: too many, or from a network that may not.",
        |c| c.raft.counters.refused_connections.to_string(),
    ),
    (
        "pg_witness_unreadable_connections",
        "counter",
        "Connections that sent an unreadable message, such as with another password.",
        |c| c.raft.counters.unreadable_connections.to_string(),
    ),
    (
        "pg_witness_refused_appends",
        "counter",
        "Appends that the engine refused.",
        |c| c.raft.counters.refused_appends.to_string(),
    ),
    (
        "pg_witness_rebuilds",
        "counter",
        "Rebuilds of the engine from disk.",
        |c| c.raft.counters.rebuilds.to_string(),
    ),
    (
        "pg_witness_store_keys",
        "gauge",
        "Keys in the replicated store.",
        |c| c.raft.counters.keys.to_string(),
    ),
    (
        "pg_witness_store_size_bytes",
        "gauge",
        "Memory that the replicated store takes.",
        |c| c.raft.counters.key_bytes.to_string(),
    ),
    (
        "pg_witness_disk_written_bytes",
        "counter",
        "Bytes written to the log and the hard state.",
        |c| c.raft.disk.written_bytes.to_string(),
    ),
    (
        "pg_witness_disk_syncs",
        "counter",
        "Syncs completed.",
        |c| c.raft.disk.syncs.to_string(),
    ),
    (
        "pg_witness_disk_sync_last_seconds",
        "gauge",
        "How long the last sync took.",
        |c| millionths(c.raft.disk.sync_last_us),
    ),
    (
        "pg_witness_disk_sync_max_seconds",
        "gauge",
        "How long the slowest sync took.",
        |c| millionths(c.raft.disk.sync_max_us),
    ),
    (
        "pg_witness_disk_today_sectors",
        "gauge",
        "Sectors of 512 bytes written since midnight UTC.",
        |c| c.raft.disk.sectors_today.to_string(),
    ),
    (
        "pg_witness_disk_waiting_seconds",
        "gauge",
        "For how long the write under way has not ended.",
        |c| thousandths(c.raft.disk.waiting_ms).to_string(),
    ),
    (
        "pg_witness_disk_slow",
        "gauge",
        "Whether a write has not ended for 2 s, now or in the last minute.",
        |c| u8::from(c.raft.disk.slow).to_string(),
    ),
];

type ClientCount = fn(&Etcd3Clients) -> u64;

/// Where the store is served to Patroni's `etcd3:`.
const ETCD3: &[(&str, &str, &str, ClientCount)] = &[
    (
        "pg_witness_etcd3_requests",
        "counter",
        "Requests of etcd clients.",
        |etcd3| etcd3.requests,
    ),
    (
        "pg_witness_etcd3_refused_requests",
        "counter",
        "Those refused, or whose outcome is not known.",
        |etcd3| etcd3.refused,
    ),
    (
        "pg_witness_etcd3_leases",
        "gauge",
        "Leases granted.",
        |etcd3| etcd3.leases,
    ),
    (
        "pg_witness_etcd3_watches",
        "gauge",
        "Clients that follow the changes of the store.",
        |etcd3| etcd3.watches,
    ),
];

fn etcd3(overview: &Overview, out: &mut Families) {
    let clusters = overview.clusters.iter();
    let serving: Vec<(&str, Etcd3Clients)> = clusters
        .filter_map(|cluster| Some((&*cluster.cluster, cluster.raft.etcd3?)))
        .collect();
    for (name, kind, help, count) in ETCD3.iter().filter(|_| !serving.is_empty()) {
        out.family(name, kind, help);
        for (cluster, etcd3) in &serving {
            out.sample(&[("cluster", cluster)], count(etcd3));
        }
    }
}

/// Why a witness does not vote, as a label; no sample of one that does.
fn silence(overview: &Overview, out: &mut Families) {
    out.family(
        "pg_witness_raft_no_vote",
        "gauge",
        "1 for the reason why this witness does not vote.",
    );
    for cluster in &overview.clusters {
        if let Some(reason) = cluster.raft.reason_code() {
            out.sample(&[("cluster", &cluster.cluster), ("reason", reason)], 1);
        }
    }
}

type Samples = fn(&Assessment, &mut Families);

/// Histograms, which have many samples for each cluster.
const HISTOGRAMS: &[(&str, &str, Samples)] = &[
    (
        "pg_witness_disk_sync_seconds",
        "How long the syncs of the cluster's folder took.",
        |c, out| out.histogram(&[("cluster", &c.cluster)], &c.raft.disk.sync_times),
    ),
    (
        "pg_witness_raft_member_answer_seconds",
        "How long the member took to answer a status request, the connection included.",
        |c, out| {
            for member in c.raft.members.iter().filter(|member| !member.this) {
                let labels = [("cluster", &*c.cluster), ("member", &*member.address)];
                out.histogram(&labels, &member.answer_times);
            }
        },
    ),
];

fn histogram(
    overview: &Overview,
    format: MetricsFormat,
    (name, help, samples): &'static (&str, &str, Samples),
) -> impl Iterator<Item = String> {
    let mut head = Families::new(format);
    head.family(name, "histogram", help);
    let clusters = overview.clusters.iter().map(move |cluster| {
        let mut out = Families::within(format, name);
        samples(cluster, &mut out);
        out.text
    });
    std::iter::once(head.text).chain(clusters)
}

fn certificates(overview: &Overview, out: &mut Families) {
    out.family(
        "pg_witness_watched_certificate_expiry_timestamp_seconds",
        "gauge",
        "When a certificate of a server, an etcd3 port or an etcd3 client expires, since the epoch.",
    );
    for cluster in &overview.clusters {
        for watched in &cluster.certificates {
            let path = watched.path.as_ref().map(|it| it.shown());
            let labels = [
                ("cluster", &*cluster.cluster),
                ("kind", watched.kind.as_str()),
                ("path", &path.unwrap_or_default()),
                ("holder", &watched.holder.shown()),
                ("subject", &watched.certificate.subject),
            ];
            out.sample(&labels, watched.certificate.expires_at_s);
        }
    }
}

fn alarms(overview: &Overview, out: &mut Families) {
    out.family(
        "pg_witness_alarm",
        "gauge",
        "1 for each kind of alarm in the cluster's status.",
    );
    for cluster in &overview.clusters {
        let kinds = cluster.alarms().map(|it| (it.alarm_group(), it.code()));
        for (group, reason) in BTreeSet::from_iter(kinds) {
            let labels = [
                ("cluster", &*cluster.cluster),
                ("group", group.as_str()),
                ("reason", reason),
            ];
            out.sample(&labels, 1);
        }
    }
}

fn maintenance(overview: &Overview, out: &mut Families) {
    out.family(
        "pg_witness_maintenance_excused",
        "gauge",
        "For a host under maintenance: 1 if it may be absent, and the cluster has no other problem.",
    );
    for cluster in &overview.clusters {
        if let Some(it) = &cluster.maintenance {
            let server = it
                .server
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default();
            let labels = [
                ("cluster", &*cluster.cluster),
                ("member", &it.member),
                ("server", &server),
            ];
            out.truth(&labels, it.excused);
        }
    }
}

fn links(overview: &Overview, out: &mut Families) {
    out.family(
        "pg_witness_raft_member_connected",
        "gauge",
        "Whether there is a link to the member.",
    );
    for cluster in &overview.clusters {
        for member in cluster.raft.members.iter().filter(|member| !member.this) {
            let labels = [("cluster", &*cluster.cluster), ("member", &*member.address)];
            out.truth(&labels, member.connected);
        }
    }
}

#[cfg(test)]
mod manual_tests;
#[cfg(test)]
mod tests;
