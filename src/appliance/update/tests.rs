//! Tests of versions, signed releases and the inbox.

use super::*;

const SIGNATURE: &str = "untrusted comment: signature\nRUQf\ntrusted comment: pg-witness 0.3.0 \
                         aarch64 state-format 2 expires 2027-12-31\nabcd\n";

#[test]
fn a_version_has_one_text_and_an_order() {
    let version = |text: &str| text.parse::<Version>();
    assert!(version("0.10.0") > version("0.9.9"));
    assert_eq!(version("1.2.3").unwrap().to_string(), "1.2.3");
    for wrong in [
        "", "1", "1.2", "1.2.3.4", "1.2.x", "01.2.3", "+1.2.3", "1.2.3 ", "1.2.3+", "1.2.3+4",
    ] {
        assert_eq!(version(wrong), Err(()), "{wrong}");
    }
    assert!(Version::own() > version("0.0.0").unwrap());
}

#[test]
fn a_system_is_newer_by_its_program_or_by_its_kernel() {
    let ascending = ["0.3.0", "0.3.0+6.9.9", "0.3.0+6.12.107", "0.3.1+6.1.0"];
    let ascending = ascending.map(|text| text.parse::<Version>().unwrap());
    assert!(ascending.is_sorted_by(|a, b| a < b), "{ascending:?}");
    let [program, _, system, _] = ascending;
    assert_eq!(program.with_kernel("6.12.107+deb13-amd64"), system);
    assert_eq!(program.with_kernel("6.12.107-cloud"), system);
    assert_eq!(program.with_kernel("of somebody's own"), program);
    assert_eq!(system.to_string(), "0.3.0+6.12.107");
    assert_eq!(system.of_program(), program);
}

#[test]
fn a_program_travels_behind_its_signature() {
    let signed = SignedBinary {
        signature: SIGNATURE,
        program: b"\x7fELF\n\n",
    };
    let bundle = signed.join().unwrap();
    assert_eq!(SignedBinary::split(&bundle), Some(signed));
    let release = signed.release().unwrap();
    assert_eq!(release.version.to_string(), "0.3.0");
    assert_eq!(release.architecture, "aarch64");
    assert_eq!(release.state_format, 2);
    assert_eq!(release.expires.as_deref(), Some("2027-12-31"));
    assert!(!release.is_system);
    let system = "pg-witness-system 0.3.0+7.3.4 aarch64 state-format 2 expires 2027-12-31";
    let system = Release::parse(system).unwrap();
    assert!(system.is_system && system.expires == release.expires);
    for wrong in [
        "",
        "timestamp:1700000000\tfile:x",
        "pg-witness 0.3 aarch64 state-format 2",
    ] {
        assert_eq!(Release::parse(wrong), None);
    }
    assert_eq!(SignedBinary::split(b"a\nb\nc\n"), None);
    let short = SignedBinary {
        signature: "a\nb\n",
        program: b"",
    };
    assert_eq!(short.join(), None);
}

#[test]
fn a_reset_is_advised_only_where_it_makes_room() {
    let why = |total: u64, free: u64| lack_of_room(total << 20, free << 20, 17 << 20, false);
    assert_eq!(why(3, 7), None);
    assert!(why(3, 6).unwrap().contains("factory_reset"));
    assert!(why(22, 17).unwrap().contains("write the new image"));
}

#[test]
fn no_reset_is_advised_during_an_update() {
    let why = |total: u64, free: u64| lack_of_room(total << 20, free << 20, 17 << 20, true);
    assert_eq!(why(3, 7), None);
    let refusal = why(1, 2).unwrap();
    assert!(refusal.contains("try again after"), "{refusal}");
    assert!(!refusal.contains("factory_reset"), "{refusal}");
    assert!(why(22, 2).unwrap().contains("write the new image"));
}

#[test]
fn only_a_binary_counts_the_space_of_the_one_that_it_replaces() {
    let directory = tempfile::tempdir().unwrap();
    let inbox = Inbox::new(directory.path());
    assert_eq!(inbox.freed_by(SIGNATURE.as_bytes()), 0);
    let installed = File::create(directory.path().join("kept")).unwrap();
    installed.set_len(1000).unwrap();
    assert_eq!(inbox.freed_by(SIGNATURE.as_bytes()), 1000);
    installed.set_len(6_000_000).unwrap();
    let always_free = FREE_BYTES_MIN - inbox.freed_by(SIGNATURE.as_bytes());
    assert_eq!(always_free, 1 << 20);
    let os_image = SIGNATURE.replace("pg-witness", "pg-witness-system");
    assert_eq!(inbox.freed_by(os_image.as_bytes()), 0);
    assert_eq!(inbox.freed_by(b"a configuration"), 0);
}

#[test]
fn parts_arrive_in_their_order() {
    let folder = tempfile::tempdir().unwrap();
    let inbox = Inbox::new(folder.path().join("update"));
    assert_eq!(inbox.take(b"abc", 0, 5).unwrap(), 3);
    for (part, offset) in [(&b"d"[..], 4), (b"def", 3)] {
        let refused = inbox.take(part, offset, 5).unwrap_err().to_string();
        assert!(
            refused.starts_with("the upload was interrupted: 3 of 5 bytes have arrived"),
            "{refused}"
        );
    }
    assert!(!inbox.complete().exists());
    assert_eq!(inbox.take(b"c", 2, 5).unwrap(), 3);
    for _ in 0..2 {
        assert_eq!(inbox.take(b"de", 3, 5).unwrap(), 5);
    }
    assert_eq!(fs::read(inbox.complete()).unwrap(), b"abcde");
    // The completed upload remains until the next one is complete.
    assert_eq!(inbox.take(b"x", 0, 2).unwrap(), 1);
    assert_eq!(fs::read(inbox.complete()).unwrap(), b"abcde");
    let too_much = u64::try_from(PROGRAM_BYTES_MAX).unwrap() + 1;
    assert!(inbox.take(b"x", 0, too_much).is_err());
}
