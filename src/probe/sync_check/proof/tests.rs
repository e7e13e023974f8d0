//! The proof against a model of PostgreSQL whose checkpointer reads a reload at any later time.

use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// A primary with one standby. Positions count commits.
#[derive(Default)]
struct Primary {
    reloads: u32,
    has_names: bool,
    /// The flag in shared memory.
    waits: bool,
    written: u32,
    /// The last commit that was acknowledged without a wait.
    unwaited: u32,
    /// The position that the standby has flushed.
    flushed: u32,
    /// The check's commit: its position, and whether it has reached its wait.
    commit: Option<(u32, bool)>,
}

impl Primary {
    fn sample(&self) -> Sample {
        let is_waiting = |(position, waits)| waits && self.waits && self.flushed < position;
        Sample {
            config: LoadedConfig {
                time: self.reloads.to_string().into(),
                has_names: self.has_names,
            },
            is_waiting: self.commit.is_some_and(is_waiting),
        }
    }
}

#[test]
fn proven_wait_means_that_the_standby_has_every_acknowledged_commit() {
    let mut proofs = 0;
    for seed in 0..300 {
        let mut rng = rand::rngs::StdRng::seed_from_u64(seed);
        let (mut primary, mut proof) = (Primary::default(), Proof::default());
        let mut now = Instant::now();
        for _ in 0..600 {
            now += Duration::from_millis(500);
            match (rng.random_range(0..100), primary.commit) {
                (0..2, _) => {
                    primary.reloads += 1;
                    primary.has_names = rng.random_bool(0.7);
                }
                (2..6, _) => primary.waits = primary.has_names,
                (6..16, _) => primary.flushed = rng.random_range(primary.flushed..=primary.written),
                (16..30, _) => {
                    primary.written += 1;
                    if !primary.waits {
                        primary.unwaited = primary.written;
                    }
                }
                (30..45, None) if proof.start_commit(now).is_some() => {
                    primary.written += 1;
                    primary.commit = Some((primary.written, false));
                }
                (45..60, Some((position, false))) => primary.commit = Some((position, true)),
                (60..75, Some((position, true))) => {
                    let is_complete = !primary.waits || primary.flushed >= position;
                    if is_complete || rng.random_bool(0.1) {
                        primary.commit = None;
                        proof.on_commit_end(is_complete, now);
                    }
                }
                (75.., _) => {
                    proof.on_sample(Some(primary.sample()), now);
                    if proof.behaviour() == CommitBehaviour::Waits(now) {
                        proofs += 1;
                        assert!(
                            primary.waits && primary.flushed >= primary.unwaited,
                            "{seed}"
                        );
                    }
                }
                _ => {}
            }
        }
    }
    assert!(proofs > 1_000, "{proofs}");
}

#[test]
fn wait_without_a_named_standby_is_reported_until_the_commit_returns() {
    let primary = Primary {
        waits: true,
        commit: Some((1, true)),
        ..Primary::default()
    };
    let (mut proof, start) = (Proof::default(), Instant::now());
    proof.on_sample(Some(Primary::default().sample()), start);
    assert_eq!(proof.start_commit(start), Some(Duration::ZERO));
    proof.on_sample(Some(primary.sample()), start);
    assert_eq!(proof.behaviour(), CommitBehaviour::Unknown);
    let later = start + RELEASE_TIME;
    proof.on_sample(Some(primary.sample()), later);
    assert_eq!(proof.behaviour(), CommitBehaviour::StillWaits);
    proof.on_commit_end(true, later);
    proof.on_sample(Some(Primary::default().sample()), later);
    assert_eq!(proof.behaviour(), CommitBehaviour::Completes);
}
