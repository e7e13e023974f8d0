//! OS images with the same version and different contents.

use pg_witness::appliance::update::build::Fingerprint;

use super::super::verified::Verifier;
use super::*;

const KEY: &str = "RWThNU+Uvu61aA49MnIrhZX677ylLRBqtJRRBkk9v4pKF9XFbYnO3zUt";
const NAME: &str = "99.0.0+6.1.2";

/// The bytes of an OS image, and the two signatures that minisign 0.11 has made with [`KEY`].
type System = (&'static str, &'static str, &'static str);

const FIRST: System = (
    "6\nkernel first",
    "RUThNU+Uvu61aAm/XvGAdX0QNmB22E2mZvESYs7+Q5Tm6qiBgtt/z/3WD/0DKzv/YN7RW9Z5Xel3lCtfpzKDHUiVbGdopvumbwg=",
    "PlyTCUHbe08OnH7CDFcyBhdav89zNU96ynZpMzn2Gq7jqa9qZdxEKZANuhMqjSEJRCEpq3yfy8Fbj3jK62LLBQ==",
);
const SECOND: System = (
    "6\nkernel second",
    "RUThNU+Uvu61aIJWG4cwFxYv+ud6dGx9eD6P/SATMUhPRpjo02PqMJZzC0lMbA5Jzxh6kbJAxxZo1hnCTsTWnQvukIRvu1isGAc=",
    "3+Z888Y57yiVJNxpr+zq2KMBgfWBB0sFCn/30mj9lpuqDe9gNEQ7pU3I97lqnzxwIEcmGhwG9/4A6NE2M1fbDQ==",
);
const THIRD: System = (
    "6\nkernel third",
    "RUThNU+Uvu61aOChNzGij1qQhXrgy9Ea142k2UhLWSNYD0ssRqWRVaDgGMiIgojL6Buz7xvkLLBH2pEhpNw0b9R74tZywnGrKQ4=",
    "dJjpmtCFoy814Kb4W992exowuZBpJT3GeXkd379a38sRBGuJ9f1qNDJ+DMePVa82ySRdDbgqLX5T9tv0Jqy+Dw==",
);

fn bundle((bytes, first, second): System) -> Vec<u8> {
    let comment = format!("pg-witness-system {NAME} aarch64 state-format 2 expires 2099-12-31");
    format!("untrusted comment: x\n{first}\ntrusted comment: {comment}\n{second}\n{bytes}").into()
}

fn signature(system: System) -> Fingerprint {
    SignedBinary::split(&bundle(system)).unwrap().fingerprint()
}

/// A PC just after a start.
struct Machine {
    updates: Updates,
    version: Version,
    notes: Notes,
}

impl Machine {
    fn start(folder: &Path, version: &str, (bytes, ..): System) -> Self {
        let (kernel, initramfs) = bytes["6\n".len()..].split_at(6);
        fs::write(folder.join("vmlinuz"), kernel).unwrap();
        fs::write(folder.join("initramfs"), initramfs).unwrap();
        let mut updates = updates(folder, &[KEY]);
        updates.system = BootedSystem::of(&[("PG_WITNESS_SYSTEM", "a")].into_iter().collect());
        updates.offers.boot = folder.into();
        let machine = Self {
            updates,
            version: version.parse().unwrap(),
            notes: Notes::default(),
        };
        let updates = &machine.updates;
        updates.end_trial(machine.verifier(), &machine.notes, || ());
        machine
    }

    fn verifier(&self) -> Verifier {
        let mut verifier = self.updates.verifier();
        verifier.system_version = self.version;
        let files = ["vmlinuz", "initramfs"].map(|name| self.updates.folder.join(name));
        verifier.system_files = files.into();
        verifier
    }

    fn judge(&self, bundle: &[u8]) -> Result<Judgement, String> {
        self.verifier().judge(bundle, "aarch64", None)
    }

    fn says(&self, system: System) -> String {
        match self.judge(&bundle(system)) {
            Ok(Judgement::New(_)) => "new".into(),
            Ok(Judgement::Runs(_)) => "runs".into(),
            Ok(Judgement::Past(_, why)) | Err(why) => why.replace(&format!("{NAME} "), ""),
        }
    }

    fn verified(&self, system: System) -> VerifiedBinary {
        match self.judge(&bundle(system)) {
            Ok(Judgement::New(program)) => program,
            other => panic!("{other:?}"),
        }
    }

    fn begin_trial(&self, system: System) {
        self.updates.note_trial(&self.verified(system)).unwrap();
    }

    fn is_judged(&self, system: System) -> bool {
        Fingerprint::all_in(&self.updates.read("judged")).contains(&signature(system))
    }
}

#[test]
fn os_image_is_new_by_content_and_never_reinstalled() {
    const FAILED: &str = "has failed here: the machine was restarted while it was on trial";
    const OLD: &str = "is not newer than 99.0.0+6.1.3";
    // The running version, the image that boots after a trial of the second (if any), and the
    // expected result for each image.
    for (version, after_trial, expected) in [
        (NAME, None, ["runs", "new", "new"]),
        (NAME, Some(FIRST), ["runs", FAILED, "new"]),
        (NAME, Some(SECOND), [REPLACED, "runs", "new"]),
        ("99.0.0+6.1.1", Some(FIRST), ["new", FAILED, "new"]),
        ("99.0.0+6.1.3", None, [OLD; 3]),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let mut machine = Machine::start(folder.path(), version, FIRST);
        if let Some(starts) = after_trial {
            machine.begin_trial(SECOND);
            machine = Machine::start(folder.path(), version, starts);
            assert!(machine.is_judged(SECOND) && !machine.is_judged(THIRD));
            assert_eq!(machine.notes.has(Topic::Update), starts == FIRST);
        }
        let said = [FIRST, SECOND, THIRD].map(|system| machine.says(system));
        assert_eq!(said, expected, "{version} {after_trial:?}");
    }
}

#[test]
fn only_a_signature_that_was_verified_is_not_fetched_again() {
    let in_2100 = UNIX_EPOCH + Duration::from_secs(4_102_444_800);
    for (offered, now, is_judged) in [
        (FIRST, None, true),
        (SECOND, Some(in_2100), true),
        // Its trial has not begun.
        (SECOND, None, false),
        // The server had the new signature before the new system.
        ((FIRST.0, SECOND.1, SECOND.2), None, false),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let mut machine = Machine::start(folder.path(), NAME, FIRST);
        machine.updates.write("offered", &bundle(offered)).unwrap();
        let bundle = machine.updates.offers.next(now).unwrap();
        let result = machine.verifier().judge(&bundle, "aarch64", now);
        machine.updates.take(result, &machine.notes);
        assert_eq!(machine.is_judged(offered), is_judged, "{offered:?}");
    }
}

#[test]
fn few_signatures_are_remembered() {
    let folder = tempfile::tempdir().unwrap();
    let updates = updates(folder.path(), &[]);
    for number in (0..40).chain([39]) {
        let signature = Fingerprint::of(&[number]);
        updates.offers.add_judged(signature).unwrap();
    }
    let latest: Vec<_> = (24..40).rev().map(|it| Fingerprint::of(&[it])).collect();
    assert_eq!(Fingerprint::all_in(&updates.read("judged")), latest);
}

#[test]
fn running_os_image_does_not_displace_a_waiting_one() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = Machine::start(folder.path(), NAME, FIRST);
    for (offered, still_waits) in [(FIRST, true), (THIRD, false)] {
        let waiting = machine.verified(SECOND);
        let verifier = machine.verifier();
        let result = verifier.replaces(machine.version, &bundle(offered), "aarch64", None);
        machine.updates.stage = UpdateStage::Idle;
        machine.updates.replace(waiting, result, &machine.notes);
        let waits = matches!(machine.updates.stage, UpdateStage::Waiting(_));
        assert_eq!(waits, still_waits, "{offered:?}");
    }
}

#[test]
fn a_namesake_that_arrives_as_a_trial_begins_is_not_lost() {
    for (in_inbox, is_new) in [(SECOND, false), (THIRD, true)] {
        let folder = tempfile::tempdir().unwrap();
        let mut machine = Machine::start(folder.path(), NAME, FIRST);
        machine.begin_trial(SECOND);
        machine.updates.write("offered", &bundle(in_inbox)).unwrap();
        let tried = machine.verified(SECOND).build();
        machine.updates.offers.skip(tried);
        assert_eq!(machine.updates.offers.has_new(), is_new);
    }
}

#[test]
fn a_failed_system_on_the_card_is_refused_once_and_hides_no_namesake() {
    for (failed, mended) in [(SECOND, THIRD), (THIRD, SECOND)] {
        let folder = tempfile::tempdir().unwrap();
        let copy = |system: System| {
            let (bundle, name) = (bundle(system), &system.0[9..]);
            let signed = SignedBinary::split(&bundle).unwrap();
            let file = folder.path().join(format!("pg-witness-{name}"));
            fs::write(&file, signed.program).unwrap();
            fs::write(file.with_extension("minisig"), signed.signature).unwrap();
        };
        let start = || Machine::start(folder.path(), NAME, FIRST);
        copy(failed);
        start().begin_trial(failed);
        start();
        for is_told in [true, false] {
            let mut machine = start();
            let found = machine.updates.offers.next(None).unwrap();
            machine.updates.take(machine.judge(&found), &machine.notes);
            assert_eq!(machine.notes.has(Topic::Update), is_told);
        }
        copy(mended);
        assert_eq!(start().updates.offers.next(None), Some(bundle(mended)));
    }
}
