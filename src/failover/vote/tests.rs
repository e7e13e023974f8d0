//! Each reason, their order, and what is said of it.

use super::*;

/// Evidence of the reasons whose bits are `set`, by their places in [`TABLE`].
fn evidence(set: usize) -> Evidence {
    let place = |reason: Reason| TABLE.iter().position(|row| row.0 == reason).unwrap();
    Evidence::new(|reason| set & (1 << place(reason)) != 0)
}

#[test]
fn of_all_that_holds_the_first_is_said() {
    assert!(Reason::ALL.is_sorted_by(|first, next| first < next));
    for set in 0..1_usize << TABLE.len() {
        let first = TABLE.get(set.trailing_zeros() as usize);
        assert_eq!(evidence(set).first(), first.map(|row| row.0));
    }
}

/// S2, S7: whoever may not acknowledge may not vote either.
#[test]
fn no_vote_without_a_reason_where_nothing_may_be_acknowledged() {
    use Reason::{NeverVotes, NotWanted, SharedZone};
    let mut forbidden = 0;
    for set in 0..1_usize << TABLE.len() {
        let evidence = evidence(set);
        assert!(evidence.may_acknowledge() || evidence.first().is_some());
        forbidden += usize::from(!evidence.may_acknowledge());
    }
    // All but eight forbid it.
    assert_eq!(forbidden, (1 << TABLE.len()) - (1 << 8));
    let for_where_it_stands =
        Evidence::new(|reason| matches!(reason, NeverVotes | SharedZone | NotWanted));
    assert!(for_where_it_stands.may_acknowledge());
}

/// Reason, name, level, remedy; the most urgent reason first.
const TABLE: [(Reason, &str, Level, &str); 16] = [
    (
        Reason::AddressTaken,
        "address-taken",
        Level::Alarm,
        "Shut one of the two hosts down permanently; the other then votes automatically. If the \
         other host is a server, correct self_addr here instead",
    ),
    (
        Reason::DiskUnusable,
        "disk-unusable",
        Level::Alarm,
        "Free space in data_dir or replace the disk; pg-witness retries every second",
    ),
    (
        Reason::DiskHangs,
        "disk-hangs",
        Level::Alarm,
        "Reduce the I/O load, or replace the disk. Voting resumes when the write completes",
    ),
    (
        Reason::Replaced,
        "replaced",
        Level::Alarm,
        "To join the other group, stop this witness and run: pg-witness reset orders",
    ),
    (
        Reason::Diverged,
        "diverged",
        Level::Alarm,
        "If the servers' DCS contents are correct, stop this witness and run: \
         pg-witness reset orders",
    ),
    (
        Reason::OtherGroup,
        "other-group",
        Level::Alarm,
        "If the state is the right one, correct partner_addrs and restart; if partner_addrs is \
         right, stop this witness and run: pg-witness reset orders",
    ),
    (
        Reason::Orphaned,
        "orphaned",
        Level::Alarm,
        "If the cluster was recreated, stop this witness and run: pg-witness reset orders",
    ),
    (
        Reason::StoreFull,
        "store-full",
        Level::Alarm,
        "Delete the DCS keys that Patroni did not write. Voting then resumes automatically",
    ),
    (
        Reason::NeverVotes,
        "never-votes",
        Level::Advice,
        "If that is not intended, set vote to always, and restart pg-witness",
    ),
    (
        Reason::SharedZone,
        "shared-zone",
        Level::Warning,
        "Move this witness to a zone of its own, or set zone_policy to warn",
    ),
    (
        Reason::NotWanted,
        "not-wanted",
        Level::Advice,
        "No action is needed: the witness rejoins when the number of servers is even or below \
         three. To make it vote anyway, set vote to always, and restart pg-witness",
    ),
    (
        Reason::NoMember,
        "no-member",
        Level::Alarm,
        "Restart this witness, which then asks to be added, or run: \
         pg-witness raft add 10.0.1.1:2222 10.0.3.9:2222",
    ),
    (
        Reason::Unprotected,
        "unprotected",
        Level::Alarm,
        "Give all members the same Raft password, and each etcd3 port a login: see pg-witness help \
         adding-the-missing-passwords. To accept the risk instead, restart pg-witness on each \
         server with PG_WITNESS_ALLOW_NO_PASSWORD=true",
    ),
    (
        Reason::Recovering,
        "recovering",
        Level::Warning,
        "Bring up all servers; if one will never come back, stop this witness and run: \
         pg-witness adopt --accept-loss orders",
    ),
    (
        Reason::Behind,
        "behind",
        Level::Alarm,
        "Bring up all servers, and check the network between the members",
    ),
    (
        Reason::Restarting,
        "restarting",
        Level::Advice,
        "No action is needed: this takes a moment",
    ),
];

#[test]
fn each_has_a_name_words_a_level_and_a_remedy() {
    let commands = Commands::of_a_test("orders", "10.0.3.9:2222");
    let context = RemedyContext {
        commands: &commands,
        member: Some("10.0.1.1:2222"),
        are_all_reachable: true,
        may_adopt: true,
    };
    for (reason, name, level, remedy) in TABLE {
        assert_eq!((reason.name(), reason.level()), (name, level));
        assert_eq!(Reason::named(name), Some(reason));
        assert_eq!(reason.remedy(&context).to_string(), remedy);
        // "this witness is ...", "it has ...", never a sentence of its own.
        assert!(reason.words().starts_with(|c: char| c.is_ascii_lowercase()));
        assert!(!reason.words().ends_with('.'));
    }
}

#[test]
fn one_word_tells_what_a_witness_does() {
    let stuck = |reason| VoteState::Stuck(Some(reason));
    let diverged = stuck(Reason::Diverged);
    let outlook = |hears_leader, passes_soon, is_hindered| Outlook {
        hears_leader,
        passes_soon,
        is_hindered,
    };
    let (led, alone) = (outlook(true, false, false), outlook(false, false, false));
    let (joining, hindered) = (outlook(true, true, false), outlook(false, false, true));
    for (reason, outlook, expected) in [
        (None, led, VoteState::Voting),
        (Some(Reason::NotWanted), led, VoteState::Following),
        (Some(Reason::Recovering), led, VoteState::Recovering),
        (None, alone, VoteState::Searching),
        (Some(Reason::Recovering), alone, VoteState::Searching),
        (Some(Reason::Diverged), alone, diverged),
        (Some(Reason::Diverged), led, diverged),
        (Some(Reason::Diverged), hindered, diverged),
        (Some(Reason::NoMember), alone, stuck(Reason::NoMember)),
        (Some(Reason::NoMember), joining, VoteState::Recovering),
        (None, hindered, VoteState::Hindered),
        (Some(Reason::Recovering), hindered, VoteState::Hindered),
    ] {
        let state = VoteState::new(reason, outlook);
        assert_eq!(state, expected, "{reason:?}, {outlook:?}");
        assert_eq!(VoteState::parse(&state.to_string()), Some(state));
    }
    for stuck in ["not voting: see its status", "not voting (of late): ..."] {
        assert_eq!(VoteState::parse(stuck), Some(VoteState::Stuck(None)));
    }
    assert_eq!(VoteState::parse("idle"), None);
}

/// Each concern, and whether it keeps a witness from the others: at its start, and after three minutes.
const CONCERNS: [(Concern, [bool; 2]); 27] = [
    (Concern::PortUnusable, [true, true]),
    (Concern::PasswordMismatch, [true, true]),
    (Concern::NoPassword, [false, false]),
    (Concern::NotStanding, [false, false]),
    (Concern::CannotApply, [false, false]),
    (Concern::SecondWitness, [false, false]),
    (Concern::VoteNotWanted, [false, false]),
    (Concern::StoreUnused, [false, false]),
    (Concern::StoreNoPassword, [false, false]),
    (Concern::SlowDisk, [false, false]),
    (Concern::VolatileState, [false, false]),
    (Concern::OverlayState, [false, false]),
    (Concern::Unresolved, [false, false]),
    (Concern::CutLine, [false, false]),
    (Concern::DeadMember, [false, false]),
    (Concern::NotDialled, [false, true]),
    (Concern::NotListed, [true, true]),
    (Concern::OwnAddress, [true, true]),
    (Concern::CopiedConfiguration, [false, false]),
    (Concern::StorePortUnusable, [false, false]),
    (Concern::StoreV2Client, [false, false]),
    (Concern::StoreGrpcClient, [false, false]),
    (Concern::StoreTlsClient, [false, false]),
    (Concern::StoreTlsFailed, [false, false]),
    (Concern::NoSeal, [false, false]),
    (Concern::SealNotEnforced, [false, false]),
    (Concern::HiddenKey, [false, false]),
];

/// A board then flashes four times.
#[test]
fn what_does_not_pass_by_itself_asks_for_a_person() {
    use Reason::{NeverVotes, NotWanted, Recovering, Restarting};
    for reason in Reason::ALL {
        let needs_nobody = matches!(reason, NeverVotes | NotWanted | Recovering | Restarting);
        let state = VoteState::new(Some(reason), Outlook::default());
        assert_eq!(state.needs_person(), !needs_nobody, "{reason:?}");
    }
    for (concern, expected) in CONCERNS {
        let needs_person = [0, 180].map(|uptime_s| {
            let outlook = Outlook {
                is_hindered: concern.hinders(std::time::Duration::from_secs(uptime_s)),
                ..Outlook::default()
            };
            VoteState::new(None, outlook).needs_person()
        });
        assert_eq!(needs_person, expected, "{concern:?}");
    }
}

#[test]
fn no_remedy_on_a_board_needs_a_shell_there() {
    let needs_shell = [
        "systemctl",
        "as root",
        "mount",
        "ree space",
        "medium",
        "in data_dir",
        "top the program",
        "top this witness and run",
        "Open the Raft port",
    ];
    for code in [None, Some("k7fm3x".into())] {
        let mut commands = Commands::of_a_test("orders", "10.0.3.9:2222").on_a_board();
        commands.name_code(code);
        let context = RemedyContext {
            commands: &commands,
            member: Some("10.0.1.1:2222"),
            are_all_reachable: true,
            may_adopt: true,
        };
        let reasons = Reason::ALL.map(|reason| reason.remedy(&context));
        let concerns = CONCERNS.map(|(concern, _)| concern.remedy("10.0.2.1:2222", &context));
        for remedy in reasons.into_iter().chain(concerns) {
            let told = remedy.to_string();
            assert!(!needs_shell.iter().any(|it| told.contains(it)), "{told}");
            if let Some(action) = remedy.action {
                let is_on_card = action.command.starts_with('"');
                let place = if is_on_card {
                    "on its card"
                } else {
                    "run on a server"
                };
                assert!(remedy.advice.contains(place), "{told}");
            }
        }
        let full = Reason::DiskUnusable.remedy(&context).advice;
        assert!(full.contains("\"factory_reset\": \""), "{full}");
    }
}

#[test]
fn remedies_and_concerns_on_a_data_node_do_not_say_this_witness_or_line() {
    let commands = Commands::of_a_test("orders", "10.0.1.1:2222").on_a_data_node();
    // A data node always votes, and has no zone of its own.
    let reasons = Reason::ALL
        .into_iter()
        .filter(|it| *it != Reason::SharedZone);
    let concerns = CONCERNS.map(|(concern, _)| concern).into_iter();
    let concerns = concerns.filter(|it| *it != Concern::VoteNotWanted);
    for (member, may_adopt) in [(None, false), (Some("10.0.2.1:2222"), true)] {
        let context = RemedyContext {
            commands: &commands,
            member,
            are_all_reachable: true,
            may_adopt,
        };
        let of_reasons = reasons.clone().map(|it| it.remedy(&context).to_string());
        let of_concerns = concerns.clone().map(|it| {
            format!(
                "{} {}",
                it.sentence("X", commands.subject()),
                it.remedy("X", &context)
            )
        });
        for text in of_reasons.chain(of_concerns) {
            let lower = text.to_lowercase();
            assert!(
                !lower.contains("this witness") && !lower.contains(" line"),
                "{text}"
            );
        }
    }
}

#[test]
fn raft_port_conflict_on_a_data_node_names_patronis_file() {
    let commands = Commands::of_a_test("orders", "10.0.1.1:2222").on_a_data_node();
    let context = RemedyContext {
        commands: &commands,
        member: None,
        are_all_reachable: true,
        may_adopt: false,
    };
    let advice = Concern::PortUnusable.remedy("", &context).advice;
    assert!(
        advice.contains("section etcd3 to /etc/patroni/config.yml"),
        "{advice}"
    );
}
