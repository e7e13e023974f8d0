//! Shows the state of the appliance locally: as a line on its screen, and as flashes of a Raspberry
//! Pi's green LED, which appliance.md lists. The kernel times the flashes.

use std::fmt;
use std::fs;
use std::io;
use std::path::Path;

use pg_witness::failover::VoteState;

use super::notes::{Notes, Topic};

/// The name of the activity LED in a Raspberry Pi's device tree. That of a Pi 5 has none.
const LED: &str = "/sys/class/leds/ACT";

/// The state of the appliance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BoardState {
    /// The witness has not reported a state yet.
    Starting,
    /// The witness cannot run.
    Failed,
    /// Another machine uses its IP address.
    AddressTaken,
    /// The configured `self_addr` is another host's address.
    ForeignAddress,
    /// The settings may be in a file with a wrong name, which is not read.
    MisnamedFile,
    /// There is no link or no address.
    NoNetwork,
    /// The state that the witness reports.
    Witness(VoteState),
}

impl BoardState {
    /// Derives the state from the current notes and, if the witness runs, from its reported state.
    pub fn new(witness: Option<VoteState>, notes: &Notes) -> Self {
        let is_any = |topics: &[Topic]| topics.iter().any(|topic| notes.has(*topic));
        let unable = [
            Topic::Card,
            Topic::Configuration,
            Topic::Data,
            Topic::Witness,
        ];
        match witness {
            Some(state) if state >= VoteState::Recovering => Self::Witness(state),
            _ if notes.has(Topic::Taken) && !notes.has(Topic::Link) => Self::AddressTaken,
            None if notes.has(Topic::Misnamed) && notes.has(Topic::Configuration) => {
                Self::MisnamedFile
            }
            None if is_any(&unable) => Self::Failed,
            _ if is_any(&[Topic::Link, Topic::Network]) => Self::NoNetwork,
            Some(state @ VoteState::Stuck(_)) => Self::Witness(state),
            // Each of these may explain why the witness reaches no leader.
            Some(_) if notes.has(Topic::Rival) => Self::AddressTaken,
            Some(_) if notes.has(Topic::Misnamed) => Self::MisnamedFile,
            Some(_) if notes.has(Topic::SelfAddr) => Self::ForeignAddress,
            Some(state) => Self::Witness(state),
            None => Self::Starting,
        }
    }

    /// How often the LED flashes before a pause; none: it is always on.
    fn flashes(self) -> Option<usize> {
        match self {
            Self::Witness(VoteState::Voting | VoteState::Following) => None,
            Self::Starting | Self::Witness(VoteState::Recovering) => Some(1),
            Self::Witness(VoteState::Searching) => Some(2),
            Self::NoNetwork => Some(3),
            Self::Failed
            | Self::AddressTaken
            | Self::ForeignAddress
            | Self::MisnamedFile
            | Self::Witness(VoteState::Stuck(_) | VoteState::Hindered) => Some(4),
        }
    }
}

impl fmt::Display for BoardState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = match self {
            Self::Starting => "starting",
            Self::Failed => "not voting: see the last warning for the cause",
            Self::AddressTaken => "not voting: another host uses its IP address",
            Self::ForeignAddress => "not voting: its IP address differs from self_addr",
            Self::MisnamedFile => "not voting: a file on its card has a wrong name",
            Self::NoNetwork => "without a network",
            Self::Witness(state) => return state.fmt(f),
        };
        f.write_str(words)
    }
}

/// The states that were last shown in the log and on the LED.
#[derive(Default)]
pub struct Display {
    logged: Option<BoardState>,
    /// Tracked separately, because the LED's driver loads late.
    lit: Option<BoardState>,
}

impl Display {
    /// Shows a state, if it is new.
    pub fn show(&mut self, state: BoardState) {
        if self.logged != Some(state) {
            self.logged = Some(state);
            log::info!("this board is {state}");
        }
        if self.lit != Some(state) && light(Path::new(LED), state.flashes()).is_ok() {
            self.lit = Some(state);
        }
    }

    /// Switches the LED off at shutdown.
    pub fn end(&self) {
        let _ = switch(Path::new(LED), "0");
    }
}

/// Switches the LED on (`1`) or off (`0`).
fn switch(led: &Path, brightness: &str) -> io::Result<()> {
    fs::write(led.join("trigger"), "none")?;
    fs::write(led.join("brightness"), brightness)
}

fn light(led: &Path, flashes: Option<usize>) -> io::Result<()> {
    match flashes {
        None => switch(led, "1"),
        Some(count) => {
            fs::write(led.join("trigger"), "pattern")?;
            fs::write(led.join("pattern"), pattern(count))
        }
    }
}

/// Returns the value for the kernel's LED trigger `pattern`: pairs of a brightness and the
/// milliseconds until the next one is reached. A pair without duration turns a ramp into a step.
/// The LED is either on or off, so 1 is its full brightness.
fn pattern(flashes: usize) -> String {
    let flash = "1 200 1 0 0 300 0 0 ";
    format!("{}0 1500 0 0", flash.repeat(flashes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn correctable_problem_is_shown_first() {
        let notes = Notes::default();
        let state = |witness| BoardState::new(witness, &notes);
        assert_eq!(state(None), BoardState::Starting);
        notes.say(Topic::Clock, "late");
        assert_eq!(state(None), BoardState::Starting);
        notes.say(Topic::Link, "out");
        assert_eq!(state(None), BoardState::NoNetwork);
        let searching = Some(VoteState::Searching);
        assert_eq!(state(searching), BoardState::NoNetwork);
        // The note about a recreated partition remains after the witness votes again.
        notes.say(Topic::Data, "recreated");
        assert_eq!(state(None), BoardState::Failed);
        for witness in [VoteState::Recovering, VoteState::Voting] {
            assert_eq!(state(Some(witness)), BoardState::Witness(witness));
        }
        notes.clear(Topic::Link, "in");
        assert_eq!(state(searching), BoardState::Witness(VoteState::Searching));
    }

    #[test]
    fn address_conflict_is_shown_as_four_flashes() {
        let notes = Notes::default();
        notes.say(Topic::Taken, "taken");
        notes.say(Topic::Network, "no lease");
        for witness in [None, Some(VoteState::Searching)] {
            let state = BoardState::new(witness, &notes);
            assert_eq!(
                (state, state.flashes()),
                (BoardState::AddressTaken, Some(4))
            );
        }
        // Its `self_addr` may be an IPv6 address.
        let voting = BoardState::new(Some(VoteState::Voting), &notes);
        assert_eq!(voting, BoardState::Witness(VoteState::Voting));
        notes.say(Topic::Link, "out");
        assert_eq!(BoardState::new(None, &notes), BoardState::NoNetwork);
    }

    #[test]
    fn each_state_has_its_flashes_and_text() {
        use Topic::{Card, Clock, Configuration, Data, Link, Misnamed, Rival, SelfAddr, Witness};
        use VoteState::{Hindered, Searching, Stuck, Voting};
        let outside = Some(Stuck(Some(pg_witness::failover::Reason::NoMember)));
        let table: [(&[Topic], _, _, &str); 17] = [
            (&[Card], None, Some(4), "the last warning for the cause"),
            (
                &[Configuration],
                None,
                Some(4),
                "the last warning for the cause",
            ),
            (&[Data], None, Some(4), "the last warning for the cause"),
            (&[Witness], None, Some(4), "the last warning for the cause"),
            (&[Misnamed, Configuration], None, Some(4), "a wrong name"),
            (&[Misnamed], Some(Searching), Some(4), "a wrong name"),
            (
                &[SelfAddr],
                Some(Searching),
                Some(4),
                "differs from self_addr",
            ),
            (
                &[SelfAddr],
                Some(Hindered),
                Some(4),
                "differs from self_addr",
            ),
            (&[Rival], Some(Searching), Some(4), "uses its IP address"),
            (&[], Some(Hindered), Some(4), "(cannot connect)"),
            (&[], Some(Stuck(None)), Some(4), "see its status"),
            (&[Misnamed], outside, Some(4), "(no-member)"),
            (&[SelfAddr, Link], Some(Hindered), Some(3), "network"),
            (&[Clock], Some(Searching), Some(2), "searching"),
            (&[Misnamed], None, Some(1), "starting"),
            (&[Misnamed], Some(Voting), None, "voting"),
            (&[SelfAddr, Rival], Some(Voting), None, "voting"),
        ];
        for (topics, witness, flashes, words) in table {
            let notes = Notes::default();
            topics.iter().for_each(|topic| notes.say(*topic, "note"));
            let state = BoardState::new(witness, &notes);
            assert_eq!(state.flashes(), flashes, "{topics:?} {witness:?}");
            assert!(state.to_string().contains(words), "{state}");
        }
    }

    #[test]
    fn flash_pattern_is_written_to_the_led_trigger() {
        let led = tempfile::tempdir().unwrap();
        let found = |file: &str| fs::read_to_string(led.path().join(file)).unwrap();
        light(led.path(), Some(2)).unwrap();
        assert_eq!(found("trigger"), "pattern");
        let twice = "1 200 1 0 0 300 0 0 1 200 1 0 0 300 0 0 0 1500 0 0";
        assert_eq!(found("pattern"), twice);
        light(led.path(), None).unwrap();
        assert_eq!(
            (found("trigger"), found("brightness")),
            ("none".into(), "1".into())
        );
        assert!(light(&led.path().join("none"), None).is_err());
    }
}
