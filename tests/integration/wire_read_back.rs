//! Checks that the real PySyncObj decodes our output with equal values and types, for re-encoded
//! golden vectors and for our own messages. Needs the interpreters of tests/setup.

use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::sync::Arc;

use pg_witness::kv::Call;
use pysyncobj::ids::{Entry, EntryId, LogIndex, Term};
use pysyncobj::message::{AppendEntries, Hello};
use pysyncobj::pickle::Encode;
use pysyncobj::utility::{MembersReply, StatusReply, UtilityRequest};
use pysyncobj::{Codec, Key, Message, Session, Snapshot, Value, command, pickle};
use serde_json::json;

use crate::common::{self, hex_field, recordings, repr, versions};
use crate::kv::oracle::spawn;

/// The random key of the Python end; `decode_ours.py` knows both.
const THEIRS: [u8; 32] = [0x22; 32];

#[test]
#[ignore = "needs Python; run tests/run"]
fn pysyncobj_reads_what_we_encode() {
    let cases = all_that_we_encode();
    for patroni in ["3.0.2", "3.3.7", "4.0.6", "4.1.6"] {
        let mut process = spawn(patroni, "decode_ours.py");
        let input = process.stdin.as_mut().unwrap();
        // If the script exits early, its stderr has the reason.
        let _ = input.write_all(cases.as_bytes());
        let told = process.wait_with_output().unwrap();
        assert!(told.status.success(), "beside Patroni {patroni}");
        print!("{}", String::from_utf8_lossy(&told.stdout));
    }
}

/// The cases for `decode_ours.py`, one JSON object per line.
fn all_that_we_encode() -> String {
    let key = Arc::new(Key::derive(b"secret"));
    let mut emitter = Emitter::new(&key);
    for file in recordings("messages.json") {
        for vector in file["messages"].as_array().unwrap() {
            let value = pickle::decode(&hex_field(vector, "pickle_hex")).unwrap();
            let meaning = vector["python"].as_str().unwrap();
            emitter.frames(&value, meaning);
            let typed = vector["name"] != "append_serialized_false";
            if let (Ok(message), true) = (Message::decode(&value), typed) {
                // H30: ours sends no commit index with a snapshot. The recorded ones have 9.
                let meaning = meaning.replace("'commit_index': 9", "'commit_index': 0");
                emitter.frames(&message, &meaning);
            }
            if let Ok(hello @ (Hello::Member(_) | Hello::ReadOnly)) = Hello::decode(&value) {
                emitter.frames(&hello, meaning);
            }
        }
    }
    for file in recordings("utility.json") {
        for vector in file["utility"].as_array().unwrap() {
            let Some(reply) = vector["reply_pickle_hex"].as_str().map(common::hex) else {
                continue;
            };
            let reply = pickle::decode(&reply).unwrap();
            emitter.frames(&reply, &repr(&reply));
            if let Ok(status) = StatusReply::decode(&reply) {
                let text = repr(&reply).replace("TCPNode(", "(");
                emitter.frames(&status, &text);
            }
            if let Ok(members) = MembersReply::decode(&reply) {
                emitter.frames(&members, &repr(&reply));
            }
        }
    }
    for file in recordings("dcs_commands.json") {
        for vector in file["ops"].as_array().unwrap() {
            // Some operations propose nothing.
            let Some(bytes) = vector["command_hex"].as_str().map(common::hex) else {
                continue;
            };
            let command::Command::Regular(object) = command::Command::parse(&bytes) else {
                panic!("{vector}")
            };
            let call = Call::from_command(&object).unwrap();
            let Value::Str(key) = &call.args[0] else {
                panic!("{vector}")
            };
            let kwargs: Vec<_> = call
                .kwargs
                .iter()
                .map(|(k, v)| (k.as_str().unwrap(), v.clone()))
                .collect();
            let ours = match call.function.as_int() {
                Some(command::SET) => command::set(key, &call.args[1], &kwargs),
                Some(command::DELETE) => command::delete(key, &kwargs),
                _ => command::expire(&call.args[0], &call.args[1]),
            };
            emitter.emit("command", &ours, vector["decoded"].as_str().unwrap());
        }
    }
    for folder in versions() {
        let dump = fs::read(folder.join("node.dump")).unwrap();
        let snapshot = Snapshot::decode(&dump).unwrap();
        emitter.emit("snapshot", &snapshot.encode(), &snapshot_repr(&snapshot));
    }
    ours(&mut emitter);
    emitter.cases
}

/// Adds messages that the recorded vectors do not contain.
fn ours(emitter: &mut Emitter) {
    emitter.frames(&Message::Keepalive, "{'type': 'keepalive'}");
    emitter.frames(&Hello::Utility(UtilityRequest::Status), "['status']");
    for add in [true, false] {
        let address = "10.0.0.3:5010".parse().unwrap();
        let word = if add { "add" } else { "rem" };
        let meaning = format!("['{word}', '10.0.0.3:5010']");
        emitter.emit("command", &command::membership(add, &address), &meaning);
    }
    let odd = Value::dict([
        ("", Value::Int(i64::MIN)),
        ("wide", Value::int_from_le(&[0, 0, 0, 0, 0, 0, 0, 0, 0x80])),
        ("é☃😀", Value::Float(-0.0)),
        ("long", Value::str(&"x".repeat(70_000))),
        ("bytes", Value::bytes(&[0xff; 300])),
        (
            "nested",
            Value::tuple([Value::list([]), Value::tuple([]), Value::dict([])]),
        ),
    ]);
    let text = "x".repeat(70_000);
    let meaning = format!(
        "{{'': -2**63, 'wide': -2**71, 'é☃😀': -0.0, 'long': '{text}', 'bytes': b'\\xff'*300, \
         'nested': ([], (), {{}})}}"
    );
    emitter.frames(&odd, &meaning);
    // Spec 3.4: one plain append with a large entry, from a log of ours.
    let id = |index| EntryId {
        index: LogIndex::new(index).unwrap(),
        term: Term::new(3).unwrap(),
    };
    let entries: Vec<Entry> = (5..8u8)
        .map(|index| Entry {
            id: id(u64::from(index)),
            command: vec![index; 100_000].into(),
        })
        .collect();
    let append = AppendEntries {
        term: Term::new(3).unwrap(),
        commit: LogIndex::FIRST,
        prev: Some(id(4)),
        entries: &entries,
    };
    let meaning = "{'type': 'append_entries', 'term': 3, 'commit_index': 1, 'prevLogIdx': 4, \
                   'prevLogTerm': 3, 'entries': [(bytes([i])*100000, i, 3) for i in (5, 6, 7)]}";
    emitter.frames(&append, meaning);
}

fn snapshot_repr(snapshot: &Snapshot) -> String {
    let entry = |entry: &Entry| {
        repr(&Value::tuple([
            Value::bytes(&entry.command),
            Value::Int(entry.id.index.get().try_into().unwrap()),
            Value::Int(entry.id.term.get().try_into().unwrap()),
        ]))
    };
    let data: Vec<_> = snapshot
        .data
        .iter()
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();
    format!(
        "({{'_SyncObj__enabledCodeVersion': 0, '_KVStoreTTL__data': {}}}, {}, {}, [{}])",
        repr(&Value::Dict(data.into())),
        entry(&snapshot.last),
        entry(&snapshot.prev),
        snapshot
            .members
            .iter()
            .map(|member| format!("TCPNode('{member}')"))
            .collect::<Vec<_>>()
            .join(", "),
    )
}

/// Adds a case: of which kind it is, the bytes, and what they mean to Python.
fn add_case(cases: &mut String, kind: &str, bytes: &[u8], meaning: &str) {
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let case = json!({ "kind": kind, "hex": hex, "means": meaning });
    writeln!(cases, "{case}").unwrap();
}

/// Sessions that have completed the handshake with a simulated Python node.
struct Emitter {
    cases: String,
    codec: Codec,
    plain: Session,
    sealed: Session,
    now_s: u64,
}

impl Emitter {
    fn new(key: &Arc<Key>) -> Self {
        let (mut cases, mut codec) = (String::new(), Codec::default());
        let mut plain = Session::accept(&[], THEIRS, rand::random);
        let hello = || Hello::Member("10.0.0.9:5010".parse().unwrap());
        let mut peer = Session::dial(hello(), None, THEIRS, rand::random);
        let (mut wire, mut back) = (Vec::new(), Vec::new());
        peer.start(&mut codec, 0, &mut wire).unwrap();
        plain.feed(&wire);
        plain.next(&mut codec, 0, &mut back).unwrap().unwrap();
        let mut sealed = Session::dial(hello(), Some(key.clone()), [0x11; 32], rand::random);
        let mut peer = Session::accept(std::slice::from_ref(key), THEIRS, rand::random);
        wire.clear();
        sealed.start(&mut codec, 0, &mut wire).unwrap();
        let random = repr(&Value::bytes(&[0x11; 32]));
        add_case(&mut cases, "first", &wire, &random);
        peer.feed(&wire);
        peer.next(&mut codec, 0, &mut back).unwrap();
        // Check that Python can also read the acceptor's handshake reply.
        let random = repr(&Value::bytes(&THEIRS));
        add_case(&mut cases, "second", &back, &random);
        sealed.feed(&back);
        wire.clear();
        sealed.next(&mut codec, 0, &mut wire).unwrap();
        add_case(&mut cases, "sealed", &wire, "'10.0.0.9:5010'");
        Self {
            cases,
            codec,
            plain,
            sealed,
            now_s: 0,
        }
    }

    fn emit(&mut self, kind: &str, bytes: &[u8], meaning: &str) {
        add_case(&mut self.cases, kind, bytes, meaning);
    }

    fn frames<T: Encode + ?Sized>(&mut self, message: &T, meaning: &str) {
        self.now_s += 1;
        for (kind, session) in [("plain", &mut self.plain), ("sealed", &mut self.sealed)] {
            let mut wire = Vec::new();
            let sent = session.send(&mut self.codec, message, self.now_s, &mut wire);
            sent.unwrap();
            add_case(&mut self.cases, kind, &wire, meaning);
        }
    }
}
