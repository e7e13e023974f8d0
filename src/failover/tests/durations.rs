//! How long a verdict lasts while its facts do not change.

use super::*;

#[test]
fn late_takeover_and_promotion_each_get_their_own_time_once() {
    let (mut last, start) = (History::default(), Instant::now());
    let [unready, vacant, promoting]: [fn(&mut Case); 3] = [
        |c| (c.raft.votes, c.raft.vote_is_coming) = (false, true),
        |c| c.remove("leader"),
        |c| c.set("members/a", replica("")),
    ];
    for (at_s, change, expected) in [
        (0, unready, "under-way/no-vote"),
        (100, vacant, "under-way/no-primary"),
        (125, vacant, "under-way/no-primary"),
        (126, vacant, "no/no-takeover"),
        (200, promoting, "under-way/promoting"),
        (210, vacant, "no/no-takeover"),
        (226, promoting, "no/no-takeover"),
    ] {
        let mut case = Case::healthy();
        change(&mut case);
        let told = case
            .judged_at(&mut last, start + Duration::from_secs(at_s))
            .failover;
        let found = format!("{}/{}", told.answer, told.reason);
        assert_eq!(found, expected, "at {at_s} s");
    }
}

#[test]
fn under_way_ends_and_each_answer_has_its_age() {
    let (mut last, start) = (History::default(), Instant::now());
    let [well, silent, vacant]: [fn(&mut Case); 3] =
        [|_| (), |c| c.age("leader", 20, 10), |c| c.remove("leader")];
    for (at_s, change, expected) in [
        (0, well, "yes/ready for 0"),
        (100, well, "yes/ready for 100"),
        (110, silent, "under-way/primary-silent for 0"),
        (160, vacant, "under-way/no-primary for 50"),
        (161, vacant, "no/no-takeover for 0"),
        (300, vacant, "no/no-takeover for 139"),
        (310, well, "yes/ready for 0"),
        (320, vacant, "under-way/no-primary for 0"),
    ] {
        let mut case = Case::healthy();
        change(&mut case);
        let told = case
            .judged_at(&mut last, start + Duration::from_secs(at_s))
            .failover;
        let since_s = told.since_ms.unwrap() / 1_000;
        assert_eq!(
            format!("{}/{} for {since_s}", told.answer, told.reason),
            expected
        );
    }
}

#[test]
fn a_refusal_of_the_store_is_a_no_for_the_ttl_and_two_loops() {
    let at = Instant::now();
    let verdict = |cause, later_s| {
        let mut case = Case::healthy();
        case.raft.etcd3 = Some(Etcd3Clients {
            last_refusal: Some((cause, at)),
            ..Etcd3Clients::default()
        });
        let now = at + Duration::from_secs(later_s);
        case.judged_at(&mut History::default(), now).failover
    };
    for (cause, end) in [
        (RefusalCause::Unknown, "does not support that request."),
        (RefusalCause::Full, "is full."),
    ] {
        let no = verdict(cause, 50);
        assert_eq!(
            (no.answer, no.reason),
            (FailoverAnswer::No, VerdictReason::StoreRefuses)
        );
        assert!(no.sentence.ends_with(end), "{}", no.sentence);
        assert_eq!(verdict(cause, 51).answer, FailoverAnswer::Yes);
    }
}
