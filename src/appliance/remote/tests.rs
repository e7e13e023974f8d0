use std::time::Duration;

use super::keys::{ApplianceKey, OperatorKey};
use super::request::{Operation, Request};
use super::*;
use crate::appliance::update::build::Fingerprint;
use crate::util::limits::REMOTE_FILES_MAX;

fn key(seed: u8, encryption: u8) -> OperatorKey {
    OperatorKey::new([seed; 32], [encryption; 32]).unwrap()
}

fn request(operation: Operation) -> Request {
    Request {
        challenge: u128::MAX,
        recipients: vec!["10.0.3.9:2222".into(), "[fd00::9]:2222".into()],
        operation,
    }
}

fn configure(names: &[&str]) -> Request {
    let file = |name: &&str| ((*name).into(), b"a password".to_vec().into());
    let files = names.iter().map(file).collect();
    request(Operation::Configure(Duration::from_secs(180), files))
}

#[test]
fn keys_from_their_files_open_each_request() {
    let saved = |text: &str| text.replace('\n', "\r\n");
    let operator = OperatorKey::parse(&saved(&key(1, 2).text())).unwrap();
    let appliance = ApplianceKey::parse(&saved(&key(1, 2).appliance_key().text())).unwrap();
    for sent in [
        configure(&[CONFIGURATION, "hosts"]),
        request(Operation::Confirm(Fingerprint::of(b"request"))),
        request(Operation::ChangeSite(
            "shop".into(),
            vec![("hosts".into(), vec![1].into())],
        )),
        request(Operation::Adopt("orders".into())),
        request(Operation::Reset("two words".into())),
    ] {
        let sealed = operator.seal(&sent, [3; 12]).unwrap();
        assert!(!String::from_utf8_lossy(&sealed).contains("password"));
        assert!(appliance.open(&sealed) == Ok(sent));
    }
    assert!(OperatorKey::parse(&appliance.text()).is_none());
    assert!(ApplianceKey::parse(&operator.text()).is_none());
}

#[test]
fn secret_on_the_card_does_not_suffice_to_sign() {
    let sealed = key(9, 2).seal(&configure(&["hosts"]), [3; 12]).unwrap();
    assert!(key(1, 2).appliance_key().open(&sealed).is_err());
}

#[test]
fn changed_or_truncated_request_is_refused() {
    let key = key(1, 2);
    let sealed = key.seal(&configure(&["hosts"]), [3; 12]).unwrap();
    for at in 0..sealed.len() {
        let mut changed = sealed.clone();
        changed[at] ^= 1;
        assert!(key.appliance_key().open(&changed).is_err(), "{at}");
        assert!(key.appliance_key().open(&sealed[..at]).is_err(), "{at}");
    }
}

#[test]
fn files_stay_in_their_directory_and_within_their_limit() {
    let is_accepted = |names: &[&str]| Request::decode(&configure(names).encode()).is_some();
    for name in ["", "..", "../init", "/init", "a/b", "a\0"] {
        assert!(!is_accepted(&[name]), "{name}");
    }
    assert!(is_accepted(&["a"; REMOTE_FILES_MAX]));
    assert!(!is_accepted(&["a"; REMOTE_FILES_MAX + 1]));
}

#[test]
fn state_is_read_back() {
    let receipt = format!("{} 2 on-trial It runs.", Fingerprint::of(b"request"));
    let state = RemoteState {
        challenge: Some(7),
        receipt: Some(receipt.parse().unwrap()),
    };
    for state in [state, RemoteState::default()] {
        assert_eq!(state.to_string().parse(), Ok(state));
    }
}
