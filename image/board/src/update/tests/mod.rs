use std::path::Path;
use std::sync::mpsc;
use std::time::UNIX_EPOCH;

use pg_witness::appliance::update::Release;
use pg_witness::appliance::update::receipt::UpdateReceipt;

use super::*;

mod namesakes;

const KEY: &str = "RWRyyf6zMd1uI+86/hSkvqS+FftYESiT6fQK8qvK06nUQnDEWRvazvTa";
const OTHER_KEY: &str = "RWSJMts+AYmLfYNcdwRd5JKhuO2RW36NrRTyxHJIlS7lYS6hBoR8rrmo";

/// The data that was signed with [`KEY`], by minisign 0.11.
const PROGRAM: &[u8] = b"a program";

/// The signed comment, and the two signatures.
type Signed = [&'static str; 3];

const GOOD: Signed = [
    "pg-witness 99.0.0 aarch64 state-format 2 expires 2099-12-31",
    "RURyyf6zMd1uI/fU0JX4rR8kXMp0PqxeZEtGLzQwdkoGYRAVD0WUcReE5l/A3MVbQK1NsfszqS117tg5F2DUTOZRVI2aCRh7TwI=",
    "2hVgE30sohgHWYhJ9236gH2wudZYEZ94bdG09vAymEric0e3SAMuS6KzUdrs6pdmj+LY5Zfs6JEOov04AvgfCQ==",
];
const OLD: Signed = [
    "pg-witness 0.1.0 aarch64 state-format 1",
    "RURyyf6zMd1uI/fU0JX4rR8kXMp0PqxeZEtGLzQwdkoGYRAVD0WUcReE5l/A3MVbQK1NsfszqS117tg5F2DUTOZRVI2aCRh7TwI=",
    "xenUBMXGtEicgHbHAipIybxsB8MNz7bF0bVXIySF4ZQbAO4uzC9e+wAwNmE88sHioH7WLY+vkR0SwP7U6NtZBQ==",
];
const NEWER_STATE: Signed = [
    "pg-witness 99.0.0 aarch64 state-format 1000",
    "RURyyf6zMd1uI/fU0JX4rR8kXMp0PqxeZEtGLzQwdkoGYRAVD0WUcReE5l/A3MVbQK1NsfszqS117tg5F2DUTOZRVI2aCRh7TwI=",
    "gk4XjW2cQqFRxsRvlHHH9b9KVf2usvajyAUlT2p6U7Og2IyC40WJcgl+dPBn+zTsZf21zmtL/OXTCZlEFPadDQ==",
];
const SOMETHING_ELSE: Signed = [
    "a letter",
    "RURyyf6zMd1uI/fU0JX4rR8kXMp0PqxeZEtGLzQwdkoGYRAVD0WUcReE5l/A3MVbQK1NsfszqS117tg5F2DUTOZRVI2aCRh7TwI=",
    "TWUL5S/r/REYVd65IJxE6nEYVdsWTIS8txyz5Ka6DQdN2mGNSe4BL4SY/TBcqs0qX3XNis8Kx0KAXPrRi6M6AA==",
];

fn bundle([comment, first, second]: Signed) -> Vec<u8> {
    let signature =
        format!("untrusted comment: x\n{first}\ntrusted comment: {comment}\n{second}\n");
    let signed = SignedBinary {
        signature: &signature,
        program: PROGRAM,
    };
    signed.join().unwrap()
}

fn updates(folder: &Path, keys: &[&str]) -> Updates {
    let mut offers = Offers::new(folder, true);
    offers.receipt = folder.join("receipt");
    Updates {
        keys: keys
            .iter()
            .map(|key| PublicKey::from_base64(key).unwrap())
            .collect(),
        clusters: Vec::new(),
        folder: folder.into(),
        kept: None,
        stage: UpdateStage::Idle,
        offers,
        reported_trial: None,
        down_since: None,
        next_trial: None,
        system: None,
        is_restart_due: false,
    }
}

#[test]
fn only_a_signed_newer_program_for_this_processor_is_taken() {
    let folder = tempfile::tempdir().unwrap();
    let verifier = |keys: &[&str]| updates(folder.path(), keys).verifier();
    let ours = verifier(&[OTHER_KEY, KEY]);
    let mut on_a_pc = updates(folder.path(), &[KEY]);
    on_a_pc.system = BootedSystem::of(&[("PG_WITNESS_SYSTEM", "a")].into_iter().collect());
    let release = ours.check(&bundle(GOOD), "aarch64").unwrap();
    assert_eq!(release.version.to_string(), "99.0.0");

    let damaged = [&bundle(GOOD), &b"!"[..]].concat();
    let renamed = bundle([OLD[0], GOOD[1], GOOD[2]]);
    let arm = "aarch64";
    for (verifier, bundle, architecture, why) in [
        (&verifier(&[]), &bundle(GOOD), arm, "no key is known"),
        (
            &verifier(&[OTHER_KEY]),
            &bundle(GOOD),
            arm,
            "not signed with a key",
        ),
        (&ours, &damaged, arm, "not signed with a key"),
        (&ours, &renamed, arm, "not signed with a key"),
        (&ours, &PROGRAM.to_vec(), arm, "no signature"),
        (&ours, &bundle(GOOD), "x86_64", "it is built for aarch64"),
        (&ours, &bundle(OLD), arm, "0.1.0 is not newer"),
        (
            &ours,
            &bundle(NEWER_STATE),
            arm,
            "write the new image to a card",
        ),
        (
            &on_a_pc.verifier(),
            &bundle(NEWER_STATE),
            arm,
            "install an OS image",
        ),
        (
            &ours,
            &bundle(SOMETHING_ELSE),
            arm,
            "not for a pg-witness binary",
        ),
    ] {
        let refused = verifier.check(bundle, architecture).unwrap_err();
        assert!(refused.contains(why), "{refused}");
    }
}

#[test]
fn expired_offer_is_refused_but_a_kept_version_still_runs() {
    let folder = tempfile::tempdir().unwrap();
    let verifier = updates(folder.path(), &[KEY]).verifier();
    let in_2100 = UNIX_EPOCH + Duration::from_secs(4_102_444_800);
    let refused = verifier.take(&bundle(GOOD), Some(in_2100)).unwrap_err();
    assert_eq!(refused, "99.0.0 expired on 2099-12-31");
    let on_the_last_day = in_2100 - Duration::from_secs(1);
    let in_time = verifier.judge(&bundle(GOOD), "aarch64", Some(on_the_last_day));
    assert!(matches!(in_time, Ok(Judgement::New(_))));
    // A kept binary was installed in time, so its expiry is not checked.
    assert!(verifier.check(&bundle(GOOD), "aarch64").is_ok());
}

#[test]
fn untrusted_clock_expires_no_offer() {
    let folder = tempfile::tempdir().unwrap();
    let updates = updates(folder.path(), &[KEY]);
    let notes = Notes::default();
    assert!(updates.offers.known_time(&notes).is_some());
    notes.say(Topic::Clock, "no time server has answered");
    let now = updates.offers.known_time(&notes);
    assert_eq!(now, None);
    // Without a configured time server, the local clock is used.
    assert!(
        Offers::new(folder.path(), false)
            .known_time(&notes)
            .is_some()
    );

    let in_2100 = UNIX_EPOCH + Duration::from_secs(4_102_444_800);
    for (waiting, now, refused) in [
        ("98.0.0", now, None),
        ("98.0.0", Some(in_2100), Some("99.0.0 expired on")),
        ("99.0.1", now, Some("99.0.0 is older than")),
    ] {
        let waiting = waiting.parse().unwrap();
        let replaced = updates
            .verifier()
            .replaces(waiting, &bundle(GOOD), "aarch64", now);
        match refused {
            None => assert!(matches!(replaced, Ok(Judgement::New(_)))),
            Some(why) => assert!(replaced.unwrap_err().starts_with(why), "{waiting}"),
        }
    }
}

#[test]
fn offer_with_an_expiry_date_waits_for_the_clock() {
    let folder = tempfile::tempdir().unwrap();
    let mut offers = Offers::new(folder.path(), true);
    files::write(folder.path(), "offered", b"91.0.0").unwrap();
    assert!(offers.next(None).is_some());
    offers.await_clock();
    assert_eq!(offers.next(None), None);
    files::write(folder.path(), "offered", b"92.0.0").unwrap();
    assert!(offers.next(None).is_some());
    offers.await_clock();
    assert!(offers.next(Some(UNIX_EPOCH)).is_some());
}

#[test]
fn of_several_programs_on_the_card_the_newest_is_taken() {
    let cases: [(&[&str], &str); 4] = [
        (&["9.0.0 aarch64", "10.0.0 aarch64"], "10.0.0 aarch64"),
        (&["10.0.0 aarch64", "9.0.0 aarch64"], "10.0.0 aarch64"),
        (&["9.0.0 aarch64", "10.0.0 x86_64"], "9.0.0 aarch64"),
        (&["10.0.0 x86_64"], "10.0.0 x86_64"),
    ];
    for (copied, newest) in cases {
        let folder = tempfile::tempdir().unwrap();
        for release in copied {
            let name = format!("pg-witness-{}", release.replace(' ', "-"));
            let signature =
                format!("x\nx\ntrusted comment: pg-witness {release} state-format 1\nx\n");
            std::fs::write(folder.path().join(&name), release).unwrap();
            let beside = folder.path().join(format!("{name}.minisig"));
            std::fs::write(beside, signature).unwrap();
        }
        let bundle = offers::newest_in(folder.path(), "aarch64", &[]).unwrap();
        let taken = SignedBinary::split(&bundle).unwrap().program;
        assert_eq!(taken, newest.as_bytes(), "{copied:?}");
    }
}

#[test]
fn an_old_program_that_stays_on_the_card_is_refused_once() {
    let folder = tempfile::tempdir().unwrap();
    let bundle = bundle(OLD);
    let old = SignedBinary::split(&bundle).unwrap();
    let file = folder.path().join("pg-witness-0.1.0");
    fs::write(&file, old.program).unwrap();
    fs::write(
        file.with_file_name("pg-witness-0.1.0.minisig"),
        old.signature,
    )
    .unwrap();
    for is_refused in [true, false] {
        // As after a start.
        let mut updates = updates(folder.path(), &[KEY]);
        updates.offers.boot = folder.path().into();
        let now = Instant::now();
        updates.advance(now, &mut WitnessProcess::new(now), &Notes::default());
        let is_judged = matches!(updates.stage, UpdateStage::Offered(_));
        assert_eq!(is_judged, is_refused);
    }
}

#[test]
fn verifying_an_offer_does_not_block_pid_1() {
    let folder = tempfile::tempdir().unwrap();
    let mut updates = updates(folder.path(), &[]);
    let (notes, now) = (Notes::default(), Instant::now());
    let mut witness = WitnessProcess::new(now);
    let (disk, written) = mpsc::channel::<()>();
    updates.stage = UpdateStage::Offered(Verification::begin(move || {
        let _ = written.recv();
        Err("it cannot be stored".into())
    }));
    for _ in 0..3 {
        updates.advance(now, &mut witness, &notes);
    }
    assert!(!notes.has(Topic::Update));
    drop(disk);
    while !notes.has(Topic::Update) {
        updates.advance(now, &mut witness, &notes);
    }
    // From the inbox to the verdict: no key is known.
    files::write(folder.path(), "offered", &bundle(GOOD)).unwrap();
    while folder.path().join("offered").exists() {
        updates.advance(now, &mut witness, &notes);
    }
}

/// The step and the sentence of the receipt, which must be of this bundle. Removes it.
fn take_receipt(updates: &Updates, bundle: &[u8]) -> Option<(UpdateStep, String)> {
    let text = fs::read_to_string(&updates.offers.receipt).ok()?;
    fs::remove_file(&updates.offers.receipt).unwrap();
    let UpdateReceipt { signature, event } = text.parse().unwrap();
    assert_eq!(
        signature,
        SignedBinary::split(bundle).unwrap().fingerprint()
    );
    Some((event.step, event.sentence))
}

#[test]
fn sender_gets_one_receipt_in_each_update_stage() {
    use UpdateStep::{Installed, Offered, OnTrial, Refused};
    let now = Instant::now();
    let program = || VerifiedBinary::new(Release::of_this_system(), "");
    let idle = || UpdateStage::Idle;
    let waiting = || UpdateStage::Waiting(program());
    let proof = VoteProof::begin(&[]);
    let on_trial = UpdateStage::OnTrial(program(), Trial::of_program(now), proof);
    let own = format!("pg-witness {} aarch64 state-format 1", Version::own());
    let endless = format!(
        "pg-witness 99.0.0 x state-format 1 expires {}",
        "0".repeat(9999)
    );
    let unsigned = |comment| format!("x\nx\ntrusted comment: {comment}\nx\n").into_bytes();
    for (stage, has_time, bundle, step, part) in [
        (idle(), true, bundle(GOOD), Refused, "no key is known"),
        (idle(), true, unsigned(&endless), Refused, "expired on 00"),
        (idle(), true, unsigned(&own), Installed, "runs already"),
        (idle(), false, bundle(GOOD), Offered, "an NTP server"),
        (waiting(), true, bundle(GOOD), Refused, "no key is known"),
        (waiting(), true, unsigned(&own), Installed, "runs already"),
        (
            on_trial,
            true,
            bundle(GOOD),
            OnTrial,
            "verified when that trial ends",
        ),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let mut updates = updates(folder.path(), &[]);
        let (notes, mut witness) = (Notes::default(), WitnessProcess::new(now));
        if !has_time {
            notes.say(Topic::Clock, "no time server has answered");
        }
        updates.stage = stage;
        // Keeps a waiting update from requesting permission for its trial.
        updates.next_trial = Some(now + AGAIN);
        updates.write("offered", &bundle).unwrap();
        updates.advance(now, &mut witness, &notes);
        while let UpdateStage::Offered(_) | UpdateStage::Compared(..) = updates.stage {
            updates.advance(now, &mut witness, &notes);
        }
        let (told, sentence) = take_receipt(&updates, &bundle).unwrap();
        assert!(told == step && sentence.contains(part), "{sentence}");
        assert!(sentence.len() <= 400);
        updates.advance(now, &mut witness, &notes);
        assert_eq!(take_receipt(&updates, &bundle), None, "{part}");
    }
}

#[test]
fn the_sender_is_told_that_a_new_program_waits() {
    let folder = tempfile::tempdir().unwrap();
    let mut updates = updates(folder.path(), &[KEY]);
    updates.write("offered", &bundle(GOOD)).unwrap();
    let bundle = updates.offers.newest().unwrap();
    let result = updates.verifier().judge(&bundle, "aarch64", None);
    let now = Instant::now();
    updates.take(result, &Notes::default());
    assert!(updates.next_trial >= Some(now + ANSWER_TIME));
    let waits = "Version 99.0.0 waits: it is ready to be installed.".into();
    assert_eq!(
        take_receipt(&updates, &bundle),
        Some((UpdateStep::Offered, waits))
    );
}

#[test]
fn hung_verification_is_reported_with_a_remedy() {
    let (disk, written) = mpsc::channel::<()>();
    let verification = Verification::begin(move || {
        let _ = written.recv();
        Ok(())
    });
    let why = verification.result().unwrap_err();
    let told = "processing the update crashed, or took more than 180 s; reboot the appliance";
    assert!(why.starts_with(told), "{why}");
    drop(disk);
}

#[test]
fn shutdown_waits_until_an_os_image_is_stored() {
    let folder = tempfile::tempdir().unwrap();
    let mut updates = updates(folder.path(), &[]);
    let (disk, written) = mpsc::channel::<()>();
    updates.stage = UpdateStage::Offered(Verification::begin(move || {
        let _ = written.recv();
        Ok(Judgement::Runs(Version::own().into()))
    }));
    // The disk completes the write once the watchdog is fed.
    let mut disk = Some(disk);
    updates.finish(|| drop(disk.take()));
    assert!(matches!(&updates.stage, UpdateStage::Offered(it) if it.is_finished()));
}

#[test]
fn storing_a_binary_does_not_block_pid_1() {
    let folder = tempfile::tempdir().unwrap();
    let mut updates = updates(folder.path(), &[KEY]);
    let (notes, now) = (Notes::default(), Instant::now());
    let mut witness = WitnessProcess::new(now);
    let (bundle, file) = (bundle(GOOD), folder.path().join("program"));
    fs::write(&file, PROGRAM).unwrap();
    let signed = SignedBinary::split(&bundle).unwrap();
    updates.store(VerifiedBinary {
        file: Some(file),
        ..VerifiedBinary::new(signed.release().unwrap(), signed.signature)
    });
    assert!(updates.kept.is_none());
    while updates.kept.is_none() {
        updates.advance(now, &mut witness, &notes);
    }
    assert_eq!(updates.program().to_string(), "99.0.0");
    assert_eq!(files::read(&folder.path().join("kept")), Some(bundle));
}

#[test]
fn failed_version_is_refused_permanently() {
    let folder = tempfile::tempdir().unwrap();
    let updates = updates(&folder.path().join("update"), &[KEY]);
    let notes = Notes::default();
    updates.refuse(
        "99.0.0".parse::<Version>().unwrap().into(),
        "it ended: signal 6\nand more",
        &notes,
    );
    let why_not = || updates.verifier().take(&bundle(GOOD), None).unwrap_err();
    let why = "99.0.0 has failed here: it ended: signal 6";
    assert!(why_not().starts_with(why), "{}", why_not());
    for later in 0..20 {
        let version: Version = format!("99.1.{later}").parse().unwrap();
        updates.refuse(version.into(), "it ended", &notes);
    }
    assert!(why_not().contains("is older than"), "{}", why_not());
    // The kept version still runs, however many later ones fail.
    assert!(updates.verifier().check(&bundle(GOOD), "aarch64").is_ok());
}

#[test]
fn exit_during_a_trial_rolls_back_in_the_same_tick() {
    let folder = tempfile::tempdir().unwrap();
    let mut updates = updates(folder.path(), &[KEY]);
    let tick = Instant::now();
    let mut witness = WitnessProcess::new(tick);
    let program = VerifiedBinary {
        file: Some(folder.path().join("program")),
        ..VerifiedBinary::new(Release::of_this_system(), "")
    };
    let proof = VoteProof::begin(&[]);
    updates.stage = UpdateStage::OnTrial(program, Trial::of_program(tick), proof);
    assert!(updates.ended("exit status 7", &mut witness, &Notes::default(), tick));
    assert!(witness.is_due(tick));
}

#[test]
fn trial_that_cannot_be_recorded_is_retried_after_ten_minutes() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("file");
    fs::write(&file, "").unwrap();
    // Nothing can be written below a file.
    let mut updates = updates(&file, &[KEY]);
    let now = Instant::now();
    let mut witness = WitnessProcess::new(now);
    let program = VerifiedBinary::new(Release::of_this_system(), "");
    updates.down_since = Some(now);
    let notes = Notes::default();
    updates.begin(program, now, &mut witness, &notes);
    // The trial can now be recorded. The witness stays down, so no permission is needed.
    fs::remove_file(&file).unwrap();
    for (seconds, begins) in [(1, false), (599, false), (600, true)] {
        assert!(matches!(updates.stage, UpdateStage::Waiting(_)));
        let later = now + Duration::from_secs(seconds);
        let is_restart_due = updates.advance(later, &mut witness, &notes);
        assert_eq!(
            (is_restart_due, file.exists()),
            (begins, begins),
            "{seconds}"
        );
    }
}

#[test]
fn reboot_during_a_trial_refuses_an_unconfirmed_version() {
    let folder = tempfile::tempdir().unwrap();
    let updates = updates(folder.path(), &[KEY]);
    let notes = Notes::default();
    for (tried, is_refused) in [
        (Version::own().to_string(), false),
        (Version::of_system().to_string(), false),
        // The same program with another kernel.
        (format!("{}+99.0.0", Version::own()), true),
        ("99.0.0".into(), true),
    ] {
        updates.write("trying", tried.as_bytes()).unwrap();
        updates.end_trial(updates.verifier(), &notes, || ());
        assert!(!folder.path().join("trying").exists());
        assert_eq!(!updates.read("refused").is_empty(), is_refused, "{tried}");
    }
}

#[test]
fn a_version_that_has_passed_is_tried_again_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let updates = updates(folder.path(), &[KEY]);
    let (notes, version) = (Notes::default(), "99.0.0".parse().unwrap());
    updates.write("trying", b"99.0.0").unwrap();
    updates.prolong(version, " while it searches", &notes);
    updates.end_trial(updates.verifier(), &notes, || ());
    assert_eq!(updates.read("refused"), "");
}

#[test]
fn a_version_that_arrives_while_another_waits_or_is_tried_is_not_lost() {
    let folder = tempfile::tempdir().unwrap();
    let mut updates = updates(folder.path(), &[KEY]);
    let offer = |bundle: &[u8]| files::write(folder.path(), "offered", bundle).unwrap();
    offer(b"91.0.0");
    assert_eq!(updates.offers.newest().unwrap(), b"91.0.0");
    assert!(!updates.offers.has_new());
    offer(b"92.0.0");
    assert!(updates.offers.has_new());
    updates.forget_offer();
    assert_eq!(updates.offers.newest().unwrap(), b"92.0.0");
    updates.forget_offer();
    assert_eq!(updates.offers.newest(), None);
}
