//! Tests complete members with real data directories through the wire protocol. Scripted peers send
//! valid and invalid PySyncObj messages. Each test cites the rule that it covers.
//!
//! Time and network are simulated (`rig::run`), so a test may wait for minutes. Tests that need
//! real sockets or CPU time run on loopback (`rig::run_on_sockets`): `budget`, `hostile`,
//! `liveness`, `pasted` and `unidentified`.

mod amnesia;
mod anew;
mod budget;
mod etcd3;
mod etcd3_leader_key;
mod fake;
mod forming;
mod from_memory;
mod generations;
mod hostile;
mod joining;
mod links;
mod liveness;
mod low_water;
mod memory;
mod newcomers;
mod orphaned;
mod pasted;
mod peer_status;
mod placement;
mod plain;
mod pre_vote;
mod proposals;
mod quorum;
mod quota;
mod recovery_steps;
mod regressions;
mod remedies;
mod removal;
mod rig;
mod sidelined;
mod slow_disk;
mod storage;
mod terms;
mod transfer;
mod turn;
mod unidentified;
mod words;
