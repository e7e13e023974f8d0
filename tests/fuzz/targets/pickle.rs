//! Decodes any bytes as a pickle, without a panic and within the limits. Accepted input must
//! round-trip.
#![no_main]

use libfuzzer_sys::fuzz_target;
use pysyncobj::pickle::{self, PickleError};

fuzz_target!(|bytes: &[u8]| {
    let Ok(value) = pickle::decode(bytes) else {
        return;
    };
    let (mut first, mut second) = (Vec::new(), Vec::new());
    pickle::encode(&value, &mut first);
    match pickle::decode(&first) {
        Ok(again) => {
            pickle::encode(&again, &mut second);
            assert_eq!(first, second);
            assert_eq!(value.py_eq(&again), again.py_eq(&value));
        }
        // Encoding expands shared objects, which may then exceed the limits.
        Err(error) => assert!(matches!(error, PickleError::Limit(_)), "{error}"),
    }
});
