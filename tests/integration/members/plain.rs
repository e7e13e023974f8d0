//! The plain follower that a scripted peer can be: it votes and stores what it is sent.

use std::cell::{Cell, RefCell};

use pg_witness::reactor::Instant;
use pysyncobj::ids::{Entry, EntryId, LogIndex};
use pysyncobj::message::{Append, AppendBody, Message, NextNodeIdx};

/// The state of a simple follower.
pub struct Plain {
    pub term: Cell<u64>,
    /// Whether it votes.
    pub votes: Cell<bool>,
    /// Whether it answers appends.
    pub answers: Cell<bool>,
    pub log: RefCell<Vec<Entry>>,
    pub commit: Cell<u64>,
    /// When the last append came.
    pub heard: Cell<Option<Instant>>,
}

impl Plain {
    /// Creates a follower whose log has only this entry.
    pub fn new(first: Entry) -> Self {
        Self {
            term: Cell::new(0),
            votes: Cell::new(true),
            answers: Cell::new(true),
            log: RefCell::new(vec![first]),
            commit: Cell::new(1),
            heard: Cell::new(None),
        }
    }

    /// Returns the reply to a leader or a candidate, if any.
    pub fn answer(&self, message: Message) -> Option<Message> {
        match message {
            Message::RequestVote { term, last } => {
                if term.get() <= self.term.get() || !self.votes.get() {
                    return None;
                }
                self.term.set(term.get());
                let ours = self.log.borrow().last().unwrap().id;
                let good = (last.term, last.index) >= (ours.term, ours.index);
                good.then_some(Message::ResponseVote { term })
            }
            Message::AppendEntries(Append {
                term,
                commit,
                body: AppendBody::Entries { prev, entries },
            }) if term.get() >= self.term.get() => {
                self.term.set(term.get());
                self.heard.set(Some(Instant::now()));
                let reply = self.append(prev, entries, commit);
                self.answers.get().then_some(Message::NextNodeIdx(reply))
            }
            _ => None,
        }
    }

    /// Takes the entries if they fit its log.
    fn append(&self, prev: Option<EntryId>, entries: Vec<Entry>, commit: LogIndex) -> NextNodeIdx {
        let mut log = self.log.borrow_mut();
        let held = prev.and_then(|prev| {
            let at = usize::try_from(prev.index.get()).unwrap();
            log.get(at - 1).filter(|e| e.id == prev).map(|_| at)
        });
        let Some(at) = held else {
            let last = log.last().unwrap().id.index.get().cast_signed();
            let prev = prev.map_or(i64::MAX, |p| p.index.get().cast_signed());
            return NextNodeIdx {
                next: prev.min(last + 1),
                reset: true,
                success: false,
            };
        };
        log.truncate(at);
        log.extend(entries);
        let last = log.last().unwrap().id.index;
        self.commit.set(commit.min(last).get());
        NextNodeIdx {
            next: last.get().cast_signed() + 1,
            reset: false,
            success: true,
        }
    }
}
