//! What an operator should know although this witness votes: name, words and remedy of each.

use std::time::Duration;

use super::{Level, NEW_CARD, Remedy, RemedyContext, START_ALL};
use crate::config::ADDING_PASSWORDS;
use crate::disk::Persistence;
use crate::util::codes::codes;
use crate::util::text::capital;

/// How long a member may take to dial a witness that has had a power cut (H22), with a margin.
const REDIAL_TIME_MAX: Duration = Duration::from_secs(150);

codes! {
    /// A problem of this member or its connections that does not by itself withhold its vote.
    pub enum Concern {
        /// This member cannot open its Raft port.
        PortUnusable = "port-unusable",
        /// The Raft password of another member probably differs.
        PasswordMismatch = "password-mismatch",
        /// The Raft group has no password. With `etcd3:`, this is an alarm.
        NoPassword = "no-password",
        /// There is no Raft leader, and this member votes but does not campaign.
        NotStanding = "not-standing",
        /// A member has the Raft log, but cannot apply it.
        CannotApply = "cannot-apply",
        /// Another member is a witness too.
        SecondWitness = "second-witness",
        /// With `vote: auto`, the Raft group does not need this witness's vote.
        VoteNotWanted = "vote-not-wanted",
        /// No Patroni is connected to the `etcd3` port of this member.
        StoreUnused = "store-unused",
        /// An `etcd3` port requires neither a password nor a client certificate. This is an alarm.
        StoreNoPassword = "store-no-password",
        /// A write to this member's disk has recently taken seconds.
        SlowDisk = "slow-disk",
        /// `data_dir` is on a file system or an overlay in RAM.
        VolatileState = "volatile-state",
        /// `data_dir` is on an overlay whose upper layer is unknown.
        OverlayState = "overlay-state",
        /// This member reaches two members that do not reach each other.
        CutLine = "cut-line",
        /// No member reaches one of the members, and the quorum does not need it.
        DeadMember = "dead-member",
        /// The lookup of a disconnected member's host name fails.
        Unresolved = "unresolved-name",
        /// A member responds to this one, but does not open its Raft connection to it.
        NotDialled = "not-dialled",
        /// A member responds to this one, but closes each Raft connection from it.
        NotListed = "not-listed",
        /// A member of another group is running, and should be reset.
        OldMember = "old-member",
        /// A partner's address leads to this member itself.
        OwnAddress = "own-address",
        /// The host at a partner's address runs with this server's `self_addr`.
        CopiedConfiguration = "copied-configuration",
        /// This member cannot open its `etcd3` port.
        StorePortUnusable = "store-port-unusable",
        /// A Patroni sends requests of etcd's v2 API to the `etcd3` port.
        StoreV2Client = "store-v2-client",
        /// A client other than Patroni uses gRPC on the `etcd3` port.
        StoreGrpcClient = "store-grpc-client",
        /// A client starts a TLS handshake on the `etcd3` port, which has no certificate.
        StoreTlsClient = "store-tls-client",
        /// A client's TLS handshake on the `etcd3` port fails.
        StoreTlsFailed = "store-tls-failed",
        /// This server has no secret for the seal.
        NoSeal = "no-seal",
        /// This server has the secret, but still accepts values without a seal. After ten minutes, this is an alarm.
        SealNotEnforced = "seal-not-enforced",
        /// The seal has hidden a value in the DCS from this server's Patroni. This is an alarm.
        HiddenKey = "hidden-key",
    }
}

impl Concern {
    /// Returns the concern about a `data_dir` that a reboot affects in this way.
    pub const fn of_storage(persistence: Persistence) -> Option<Self> {
        match persistence {
            Persistence::Durable => None,
            Persistence::Volatile | Persistence::Reverting => Some(Self::VolatileState),
            Persistence::UnknownOverlay => Some(Self::OverlayState),
        }
    }

    /// How severe it is.
    pub const fn level(self) -> Level {
        match self {
            Self::PortUnusable
            | Self::NotDialled
            | Self::OldMember
            | Self::OwnAddress
            | Self::CopiedConfiguration
            | Self::HiddenKey
            | Self::StorePortUnusable => Level::Alarm,
            Self::PasswordMismatch
            | Self::NotListed
            | Self::NotStanding
            | Self::CannotApply
            | Self::StoreUnused
            | Self::SecondWitness
            | Self::SlowDisk
            | Self::VolatileState
            | Self::Unresolved
            | Self::CutLine
            | Self::StoreV2Client
            | Self::StoreGrpcClient
            | Self::StoreTlsClient
            | Self::StoreTlsFailed
            | Self::DeadMember => Level::Warning,
            Self::NoPassword
            | Self::StoreNoPassword
            | Self::NoSeal
            | Self::SealNotEnforced
            | Self::VoteNotWanted
            | Self::OverlayState => Level::Advice,
        }
    }

    /// Whether it keeps a witness from the other members until somebody acts. `uptime`: of the witness.
    pub fn hinders(self, uptime: Duration) -> bool {
        match self {
            Self::PortUnusable | Self::PasswordMismatch | Self::NotListed | Self::OwnAddress => {
                true
            }
            Self::NotDialled => uptime >= REDIAL_TIME_MAX,
            _ => false,
        }
    }

    /// Returns `true` if it explains a missing Raft connection, whether or not it can end by itself.
    pub fn prevents_connection(self) -> bool {
        self.hinders(Duration::MAX) || self == Self::Unresolved
    }

    /// A sentence. `about`: the port and the error; what became of which connection;
    /// our port and who may reach it; what speaks against an election; that member; the other
    /// witness; the data nodes, and when the vote is withdrawn or why it is not; the slow write;
    /// the directory; who does not hear whom; for the rest, that member.
    /// `subject` is [`Commands::subject`](crate::config::Commands::subject).
    pub fn sentence(self, about: &str, subject: &str) -> String {
        let opening = capital(subject);
        match self {
            Self::PortUnusable => format!("Members cannot connect to {subject}: {about}."),
            Self::StorePortUnusable => format!(
                "Patroni on this host has no DCS: {about}. If an etcd has that port, Patroni uses it instead, which can cause a split brain."
            ),
            Self::StoreV2Client => format!(
                "Patroni at {about} uses etcd's v2 API, which pg-witness does not serve: its configuration has a section etcd."
            ),
            Self::StoreGrpcClient => format!(
                "A client at {about} uses gRPC, which pg-witness does not serve. If it is vip-manager or confd, it does not follow a failover."
            ),
            Self::StoreTlsClient => format!(
                "A client at {about} connects to the etcd3 port with TLS, but the port has no certificate."
            ),
            Self::StoreTlsFailed => {
                format!("The etcd3 port cannot establish TLS with a client at {about}.")
            }
            Self::NoSeal => {
                "This server has no seal, so the witness can run commands as postgres here.".into()
            }
            Self::SealNotEnforced => format!(
                "This server does not enforce the seal, so the witness can run commands as postgres here: {about}."
            ),
            Self::HiddenKey => {
                format!("A value in the DCS has been hidden from this server's Patroni: {about}.")
            }
            Self::PasswordMismatch => about.into(),
            Self::NoPassword => format!(
                "This Raft group has no password: anyone who can connect to {about} can change the DCS and the membership."
            ),
            Self::StoreNoPassword => format!(
                "The etcd3 port {about} has no password: every local account can change the DCS, and so run commands as postgres."
            ),
            Self::NotStanding => format!("{opening} does not start a Raft election: {about}."),
            Self::CannotApply => format!(
                "{about} cannot apply committed entries: its Raft dump is lost or damaged, so its Patroni is blocked."
            ),
            Self::SecondWitness => format!(
                "{about} is a second witness: with both, one more member must be up for a quorum."
            ),
            Self::VoteNotWanted => format!("This witness's vote is not needed: {about}."),
            Self::CutLine => format!(
                "{about}. {opening} reaches both, and the Raft group depends on it during this partial network partition."
            ),
            Self::DeadMember => {
                format!("No member can reach {about}, but it still counts towards the quorum.")
            }
            Self::Unresolved => format!("{opening} cannot resolve the host name {about}."),
            Self::NotDialled => {
                format!(
                    "{about} responds to {subject}, but does not open its Raft connection to it."
                )
            }
            Self::NotListed => {
                format!("{about} responds to {subject}, but does not list it as a member.")
            }
            Self::OldMember => format!(
                "{about} runs with the state of another Raft group, and is ignored. Two groups can cause split brain."
            ),
            Self::OwnAddress => format!(
                "The partner {about} is {subject} itself: its configuration may be a server's."
            ),
            Self::CopiedConfiguration => {
                format!("The host at {about} runs with a copy of this server's configuration.")
            }
            Self::StoreUnused => format!("No Patroni is connected to the etcd3 store at {about}."),
            Self::VolatileState => format!(
                "The Raft state in {about} is in RAM. A reboot erases it, and {subject} then cannot vote until the other members are up."
            ),
            Self::OverlayState => {
                format!("The Raft state in {about} is on an overlay, and may not survive a reboot.")
            }
            Self::SlowDisk => format!(
                "The disk is slow: {about}. While a server is down, each write of Patroni waits for it."
            ),
        }
    }

    /// What ends it. `about`: as in [`Self::sentence`].
    pub fn remedy(self, about: &str, context: &RemedyContext<'_>) -> Remedy {
        let is_board = context.commands.are_for_a_board();
        let file = context.commands.patroni_file();
        let advice = match self {
            Self::PortUnusable if is_board => {
                "Correct bind_addr or the port of self_addr in pg-witness.json on the SD card"
            }
            Self::PortUnusable if context.commands.are_for_a_data_node() => &format!(
                "Stop the process that uses the port, or correct bind_addr; pg-witness retries every second. If that process is Patroni, it uses the section raft: add the section etcd3 to {file}, and restart Patroni"
            ),
            Self::StoreUnused => &format!(
                "Start Patroni on this server. If it is running, check that {file} has the section etcd3 with hosts: {about} and the port's username and password; configuration management may have removed it. Without it, Patroni uses the section raft and waits forever for the port that pg-witness holds. Restore the section, in the template too, and restart Patroni"
            ),
            Self::NotDialled if is_board => {
                "Check that self_addr in pg-witness.json on the SD card is this appliance's own address, that the servers list it in partner_addrs, and that no firewall blocks it"
            }
            Self::Unresolved if is_board => {
                "Add the name to DNS, or write its address and the name into the file hosts on the SD card (not hosts.txt)"
            }
            Self::Unresolved => "Add the name to DNS, or to /etc/hosts on this host",
            Self::SlowDisk if is_board => NEW_CARD,
            Self::VolatileState if is_board => {
                "The log shows why the data partition is not used. If it is too small, serve fewer clusters on this appliance"
            }
            Self::VolatileState => {
                "While all members are up, set data_dir to a directory on a disk, and restart pg-witness. If the cause is an overlay, see pg-witness help storage-that-a-reboot-resets"
            }
            Self::OverlayState => {
                "Give a container a volume for that directory. Otherwise check that the overlay's upper layer is on a disk"
            }
            Self::StorePortUnusable if is_board => {
                "Correct etcd3.listen in pg-witness.json on the SD card"
            }
            Self::StorePortUnusable => {
                "Stop the process that uses the port (ss -ltnp shows it; for etcd: systemctl disable --now etcd), and pg-witness takes the port within a second. Otherwise set another address in etcd3.listen and in Patroni's etcd3.hosts, and restart both"
            }
            Self::StoreV2Client => {
                "Remove the section etcd and any PATRONI_ETCD_ variables from Patroni's configuration, name this store in the section etcd3, and restart Patroni"
            }
            Self::StoreGrpcClient => {
                "Replace that client by HAProxy or keepalived, which check Patroni's REST API: see pg-witness help clients"
            }
            Self::StoreTlsClient => {
                "Set etcd3.cert_file and key_file, and reload pg-witness; or, in the section etcd3 of Patroni's configuration, remove protocol: https, and restart Patroni"
            }
            Self::StoreTlsFailed => {
                "If that is Patroni, check protocol: https, cacert, cert and key in its section etcd3: see pg-witness help tls"
            }
            Self::PortUnusable => {
                "Stop the process that uses the port, or correct bind_addr; pg-witness retries every second"
            }
            Self::CopiedConfiguration => {
                "Give that host the pg-witness.json from its own directory, and restart it. On a server, first run pg-witness prepare /etc/patroni/config.yml etcd3-tls"
            }
            Self::PasswordMismatch if is_board => {
                "If no server accepts this appliance, pg-witness.json on its SD card has a wrong password, or belongs to another cluster. Replace it by this cluster's file for the witness. Otherwise correct the password on the host that is named"
            }
            Self::PasswordMismatch => {
                "Set the same raft password on all nodes, and restart those that were changed"
            }
            Self::NoPassword => {
                "Set the same raft password on all nodes and restart them, or let only the members reach the Raft ports: this one's with allow_from, all others' with a firewall"
            }
            Self::StoreNoPassword => &format!(
                "Set etcd3.username and password in Patroni first, and then etcd3.user and password in pg-witness: see {ADDING_PASSWORDS}"
            ),
            Self::NoSeal => "To add it, see pg-witness help adding-the-seal",
            Self::SealNotEnforced => {
                "Start all members, and run pg-witness seal on both servers, which need the same secret: see pg-witness help adding-the-seal"
            }
            Self::HiddenKey => {
                "Log in to the other server. If it has been downgraded to 0.10.0, run pg-witness seal --accept-unsealed on this one. If its secret in /etc/pg-witness/*.seal is missing or differs, give it this server's file, and run pg-witness seal there. Otherwise a host with the Raft password has forged the value, so replace the witness and that password: see pg-witness help a-hidden-key"
            }
            Self::NotStanding => START_ALL,
            Self::CannotApply => {
                return Remedy::new(
                    &format!(
                        "{} tries to become the Raft leader and repair that server. If the problem persists while another server is healthy, stop Patroni on the faulty one, delete its files in raft.data_dir, and start Patroni again. If no server is healthy, do that on all of them, and start the primary first, because any server can then be promoted. To discard the state here too, ",
                        capital(context.commands.subject())
                    ),
                    Some(context.commands.reset()),
                );
            }
            Self::SecondWitness => {
                let advice = "Stop the witness that is not needed, and take it out of partner_addrs on the servers";
                return match context.member.filter(|_| context.are_all_reachable) {
                    Some(member) => Remedy::new(
                        &format!("{advice}; if it is {about}, then "),
                        Some(context.commands.remove_from(member, about)),
                    ),
                    None => Remedy::new(advice, None),
                };
            }
            Self::DeadMember => {
                let step = context
                    .member
                    .map(|member| context.commands.remove_from(member, about));
                return Remedy::new("Start that member. If it is permanently lost, ", step);
            }
            Self::NotDialled => {
                "Open the Raft port of this host to the other members, and list its self_addr in their partner_addrs. Behind NAT, see pg-witness help setting-up-the-tunnel"
            }
            Self::NotListed => {
                "Write self_addr on this host exactly as it is in the partner_addrs of the other members"
            }
            Self::OldMember => {
                "Follow the status on that host; see pg-witness help when-an-old-member-returns"
            }
            Self::OwnAddress => {
                "Set self_addr to this host's address, list the servers in partner_addrs, and restart"
            }
            Self::VoteNotWanted => {
                "No action is needed: the witness leaves the Raft group automatically"
            }
            Self::CutLine => {
                "Repair the network between the two, or open their Raft ports to each other"
            }
            Self::SlowDisk => "Reduce the I/O load, or replace the disk",
        };
        Remedy::new(advice, None)
    }
}
