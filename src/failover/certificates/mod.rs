//! Watches the expiry of the certificates of Patroni, PostgreSQL and the `etcd3` ports.
//!
//! A failover needs these certificates of the standby:
//!
//! * Patroni's client certificate and that of its `etcd3` port. Patroni closes its connections after
//!   any failed request (`_do_http_request` in `etcd.py`), which a Raft election can cause.
//! * PostgreSQL's, for the clients that verify it. They are assumed to exist if the probe verifies it.
//!
//! It does not need that of a REST API: Patroni ignores a server that it cannot query
//! (`fetch_node_status` in `ha.py`), unless it must collect votes in quorum mode.

mod clocks;
mod wording;

use self::clocks::Clocks;
use super::standbys::Standbys;
use super::{
    Check, CheckName, Diagnosis, Facts, FailoverAnswer, Note, Raft, Scope, Server,
    StoreCertificates, StoreClient, Verdict, VerdictReason,
};
use crate::net::tls::PeerCertificate;
use crate::patroni::{Key, Name};
use crate::util::codes::codes;
use crate::util::format::in_sentence;

codes! {
    /// The use of a certificate.
    #[derive(PartialOrd, Ord)]
    pub enum CertificateKind {
        /// A server's Patroni presents it to an `etcd3` port.
        PatroniClient = "patroni-client",
        /// An `etcd3` port presents it.
        Etcd3Server = "etcd3-server",
        /// PostgreSQL presents it.
        Postgresql = "postgresql",
        /// Patroni's REST API presents it.
        RestApi = "rest-api",
        /// Another client, such as patronictl, presents it to an `etcd3` port.
        Etcd3Client = "etcd3-client",
    }
}

codes! {
    /// The validity of a certificate.
    pub enum CertificateState {
        /// Valid for more than 30 days.
        Valid = "valid",
        /// Expires within 30 days.
        Expiring = "expiring",
        /// Expired by one clock, which the other clocks do not confirm.
        Uncertain = "uncertain",
        /// Expired by the clocks of this host and of the data nodes.
        Expired = "expired",
    }
}

/// A certificate whose expiry is watched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchedCertificate {
    /// The use.
    pub kind: CertificateKind,
    /// The path of the PostgreSQL cluster, if the holder is one of its servers.
    pub path: Option<Name>,
    /// The server, Raft member or client that presents it.
    pub holder: Name,
    /// The certificate.
    pub certificate: PeerCertificate,
    /// The validity.
    pub state: CertificateState,
    /// Whether the expiry is within 30 days by every clock that is set.
    pub needs_renewal: bool,
    /// Whether this member's own port presents it. The process already warns of that one.
    is_own: bool,
    /// The path and name of each server whose Patroni would reject it as an `etcd3` port's.
    verifiers: Vec<(Name, Name)>,
}

impl WatchedCertificate {
    /// Returns `true` if it has expired, and the takeover by `standby` depends on it.
    fn obstructs(&self, scope: &Scope, standby: &Server) -> bool {
        let is_of_scope = self.path.as_ref() == Some(&scope.path);
        let is_of_standby = is_of_scope && self.holder == standby.name;
        let is_verified = self.certificate.is_verified;
        self.state == CertificateState::Expired
            && match self.kind {
                CertificateKind::PatroniClient => is_of_standby,
                CertificateKind::Etcd3Server => {
                    let mut verifiers = self.verifiers.iter();
                    verifiers.any(|(path, name)| *path == scope.path && *name == standby.name)
                }
                CertificateKind::Postgresql => is_of_standby && is_verified,
                CertificateKind::RestApi => {
                    let is_voter = !is_of_standby && scope.primary() != Some(&self.holder);
                    is_of_scope && is_verified && is_voter && needs_votes(scope)
                }
                CertificateKind::Etcd3Client => false,
            }
    }

    /// Returns `true` if its expiry keeps Patroni from the DCS.
    fn is_for_dcs(&self) -> bool {
        matches!(
            self.kind,
            CertificateKind::PatroniClient | CertificateKind::Etcd3Server
        )
    }
}

fn needs_votes(scope: &Scope) -> bool {
    scope.config.counts_quorum && scope.keys.sync.as_ref().is_some_and(|it| it.quorum > 0)
}

/// Replaces a Yes with Unknown if the takeover depends on an expired certificate. It is not No, because
/// an open connection may survive the failover, and not every client verifies the server.
pub(super) fn apply(
    verdict: Verdict,
    certificates: &[WatchedCertificate],
    scope: &Scope,
    standbys: Standbys<'_>,
) -> Verdict {
    let obstacles = |standby| {
        certificates
            .iter()
            .filter(move |it| it.obstructs(scope, standby))
    };
    let each: Vec<_> = standbys.ready().map(|it| obstacles(it).next()).collect();
    // Another standby replaces one that lacks the DCS. Any other may win the leader race.
    let are_all_obstructed = each.iter().all(Option::is_some);
    let obstacle = each
        .into_iter()
        .flatten()
        .find(|it| are_all_obstructed || !it.is_for_dcs());
    let Some(expired) = obstacle.filter(|_| verdict.answer == FailoverAnswer::Yes) else {
        return verdict;
    };
    let why = Diagnosis::new(expired.sentences(), expired.remedy());
    let unknown = Verdict::unknown(VerdictReason::CertificateExpired, &why);
    let name = match expired.kind {
        CertificateKind::Postgresql => CheckName::Liveness,
        _ => CheckName::Eligibility,
    };
    let replace = |it: Check| {
        if it.name == name {
            unknown.as_finding(name).check
        } else {
            it
        }
    };
    Verdict {
        checks: verdict.checks.into_iter().map(replace).collect(),
        at_risk: verdict.at_risk,
        ..unknown
    }
}

/// Returns the notes about the certificates, except the one that is the cause of `verdict`.
pub(super) fn notes(certificates: &[WatchedCertificate], verdict: &Verdict) -> Vec<Note> {
    let is_cause = |it: &WatchedCertificate| {
        verdict.reason == VerdictReason::CertificateExpired && verdict.remedy == Some(it.remedy())
    };
    let others = certificates.iter().filter(|it| !it.is_own && !is_cause(it));
    others.filter_map(WatchedCertificate::note).collect()
}

/// Returns all known certificates, ordered by kind and holder.
pub(super) fn watch(facts: &Facts) -> Vec<WatchedCertificate> {
    let clocks = Clocks::of(facts);
    let watched = |kind, path: Option<&Name>, holder: Name, certificate: &PeerCertificate| {
        WatchedCertificate {
            kind,
            path: path.cloned(),
            holder,
            certificate: certificate.clone(),
            state: clocks.state(certificate.expires_at_s),
            needs_renewal: clocks.is_due(certificate.expires_at_s),
            is_own: false,
            verifiers: Vec::new(),
        }
    };
    let mut all = Vec::new();
    for (member, store) in &facts.stores {
        let host = label(&facts.raft, member);
        let mut verifiers = Vec::new();
        for client in &store.clients {
            let certificate = client.certificate.as_ref();
            let Some((path, name)) = server_of(client) else {
                let holder = Name::from(format!("{} at {host}", in_sentence(&client.address)));
                all.extend(
                    certificate.map(|it| watched(CertificateKind::Etcd3Client, None, holder, it)),
                );
                continue;
            };
            if is_latest(facts, client) {
                let kind = CertificateKind::PatroniClient;
                all.extend(certificate.map(|it| watched(kind, Some(&path), name.clone(), it)));
                verifiers.extend(may_verify(store, client).then_some((path, name)));
            }
        }
        all.extend(store.own.iter().map(|it| WatchedCertificate {
            is_own: *member == facts.raft.self_addr,
            verifiers: verifiers.clone(),
            ..watched(CertificateKind::Etcd3Server, None, host.as_str().into(), it)
        }));
    }
    for scope in &facts.postgresql {
        for server in &scope.members {
            let Some(probe) = &server.probe else { continue };
            for (kind, certificate) in [
                (CertificateKind::Postgresql, &probe.certificates.postgresql),
                (CertificateKind::RestApi, &probe.certificates.rest_api),
            ] {
                let certificate = certificate.as_ref();
                all.extend(
                    certificate.map(|it| watched(kind, Some(&scope.path), server.name.clone(), it)),
                );
            }
        }
    }
    // These fields are the labels of a metric, so they must be unique.
    let key = |it: &WatchedCertificate| {
        (
            it.kind,
            it.path.clone(),
            it.holder.clone(),
            it.certificate.subject.clone(),
        )
    };
    all.sort_by_key(|it| (key(it), it.certificate.expires_at_s));
    all.dedup_by_key(|it| key(it));
    all
}

fn label(raft: &Raft, address: &str) -> String {
    let member = raft.members.iter().find(|it| it.address == address);
    member.map_or_else(|| address.into(), |it| it.label())
}

/// Returns the cluster's path and the server's name, if the client is a server's Patroni.
fn server_of(client: &StoreClient) -> Option<(Name, Name)> {
    let (path, name) = Key::member(client.member_key.as_deref()?)?;
    Some((path.into(), name.into()))
}

/// Returns `false` if the same Patroni has since connected to another port, perhaps with a renewed
/// certificate.
fn is_latest(facts: &Facts, client: &StoreClient) -> bool {
    let mut all = facts.stores.iter().flat_map(|(_, store)| &store.clients);
    !all.any(|it| it.member_key == client.member_key && it.connected_s < client.connected_s)
}

/// Returns `false` if the client has accepted the port's certificate after its expiry. Patroni verifies
/// it only if `etcd3.cacert` is set.
fn may_verify(store: &StoreCertificates, client: &StoreClient) -> bool {
    // Both times are rounded down to seconds.
    let connected_at_s = store
        .clock_s
        .saturating_sub(client.connected_s)
        .saturating_sub(2);
    store
        .own
        .as_ref()
        .is_some_and(|own| connected_at_s <= own.expires_at_s)
}

#[cfg(test)]
impl WatchedCertificate {
    /// Returns the certificate of a PostgreSQL server that expires soon.
    pub(crate) fn example(holder: &str) -> Self {
        Self {
            kind: CertificateKind::Postgresql,
            path: Some("/service/orders".into()),
            holder: holder.into(),
            certificate: PeerCertificate {
                subject: holder.into(),
                issuer: None,
                expires_at_s: 0,
                is_verified: true,
            },
            state: CertificateState::Expiring,
            needs_renewal: true,
            is_own: false,
            verifiers: Vec::new(),
        }
    }
}
