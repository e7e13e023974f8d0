//! Decodes any pickle as a message, hello, status or entry. Accepted input must round-trip.
#![no_main]

use libfuzzer_sys::fuzz_target;
use pysyncobj::message::{AppendBody, Hello, decode_entry};
use pysyncobj::utility::{MembersReply, StatusReply};
use pysyncobj::ids::LogIndex;
use pysyncobj::{Message, pickle};

fn again<T: pickle::Encode>(value: &T) -> Option<pysyncobj::Value> {
    let mut out = Vec::new();
    pickle::encode(value, &mut out);
    pickle::decode(&out).ok()
}

fuzz_target!(|bytes: &[u8]| {
    let _ = decode_entry(bytes);
    let Ok(value) = pickle::decode(bytes) else {
        return;
    };
    if let Ok(mut message) = Message::decode(&value)
        && let Some(back) = again(&message)
    {
        // A snapshot message is deliberately encoded without its commit index.
        if let Message::AppendEntries(append) = &mut message
            && matches!(append.body, AppendBody::Snapshot(_))
        {
            append.commit = LogIndex::FIRST;
        }
        assert_eq!(Message::decode(&back), Ok(message));
    }
    if let Ok(hello) = Hello::decode(&value)
        && !matches!(hello, Hello::Utility(pysyncobj::utility::UtilityRequest::Unknown))
        && let Some(back) = again(&hello)
    {
        assert_eq!(Hello::decode(&back), Ok(hello));
    }
    if let Ok(status) = StatusReply::decode(&value)
        && let Some(back) = again(&status)
    {
        assert!(StatusReply::decode(&back).is_ok());
    }
    if let Ok(members) = MembersReply::decode(&value)
        && let Some(back) = again(&members)
    {
        assert_eq!(MembersReply::decode(&back), Ok(members));
    }
});
