//! Decides which HTTP connections stay open and which requests are served: IDs in, decisions out.
//! Pure.
//!
//! Clients that open connections and send nothing, send slowly, or do not read must not make health
//! checks fail, or an orchestrator restarts a healthy witness. So there are more connections than
//! responses, `/readyz` has slots of its own, and `/livez`, which waits for nothing, needs none.
//!
//! A new connection evicts another when all are taken. A flood must not close Patroni's watch, whose
//! replacement would need a TLS handshake in the same flood. So connections without a request go first,
//! and among those, the oldest of the host that has the most.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::util::limits::{
    HTTP_ANSWERS_MAX, HTTP_CONNECTIONS_MAX, HTTP_HEALTH_ANSWERS_MAX, HTTP_NEW_CONNECTIONS_MIN,
};

/// The ID of an open connection. Newer connections have greater IDs.
pub type Id = u64;

/// The class of a request. Each class has its own limit of response slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// `/livez`.
    Alive,
    /// `/readyz`.
    Ready,
    /// Everything else.
    Other,
}

impl RequestKind {
    /// Returns the class of a request for `path`.
    pub fn of(path: &str) -> Self {
        match path {
            "/livez" => Self::Alive,
            "/readyz" => Self::Ready,
            _ => Self::Other,
        }
    }
}

/// The state of an open connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SlotState {
    /// A client at this address has sent no request yet.
    New(IpAddr),
    /// A request is being answered.
    Busy(RequestKind),
    /// A request has been answered.
    Idle,
}

/// The open connections.
#[derive(Debug, Default)]
pub struct Slots {
    last: Id,
    open: BTreeMap<Id, SlotState>,
}

impl Slots {
    /// Adds a connection from `client`. Also returns the one to close in its place, if there are too
    /// many.
    pub fn open(&mut self, client: IpAddr) -> (Id, Option<Id>) {
        let is_full = self.open.len() >= HTTP_CONNECTIONS_MAX;
        let evicted = is_full.then(|| self.to_evict()).flatten();
        if let Some(id) = evicted {
            self.open.remove(&id);
        }
        self.last = self.last.saturating_add(1);
        self.open.insert(self.last, SlotState::New(client));
        (self.last, evicted)
    }

    fn to_evict(&self) -> Option<Id> {
        let all = || self.open.iter();
        let new = || all().filter(|(_, state)| matches!(state, SlotState::New(_)));
        let found = if new().count() >= HTTP_NEW_CONNECTIONS_MIN {
            new().min_by_key(|(_, state)| Reverse(new().filter(|it| it.1 == *state).count()))
        } else {
            let mut unused = all().filter(|(_, state)| !matches!(state, SlotState::Busy(_)));
            unused.next().or(all().next())
        };
        found.map(|(id, _)| *id)
    }

    /// Takes a response slot for the connection. Returns `false` if no slot is free or the
    /// connection was evicted.
    pub fn begin(&mut self, id: Id, kind: RequestKind) -> bool {
        let answered = self
            .open
            .values()
            .filter(|busy| **busy == SlotState::Busy(kind));
        let most = match kind {
            RequestKind::Alive => usize::MAX,
            RequestKind::Ready => HTTP_HEALTH_ANSWERS_MAX,
            RequestKind::Other => HTTP_ANSWERS_MAX,
        };
        if answered.count() >= most {
            return false;
        }
        match self.open.get_mut(&id) {
            Some(slot) => {
                *slot = SlotState::Busy(kind);
                true
            }
            // The connection was evicted in the meantime.
            None => false,
        }
    }

    /// Releases the connection's response slot. The connection remains open.
    pub fn finish(&mut self, id: Id) {
        if let Some(slot) = self.open.get_mut(&id) {
            *slot = SlotState::Idle;
        }
    }

    /// Removes a connection that was closed.
    pub fn close(&mut self, id: Id) {
        self.open.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[test]
    fn flood_evicts_neither_a_watch_nor_the_handshake_of_another_host() {
        let mut slots = Slots::default();
        let (watch, _) = slots.open(CLIENT);
        assert!(slots.begin(watch, RequestKind::Other));
        slots.finish(watch);
        let (handshake, _) = slots.open(CLIENT);
        for _ in 0..1_000 {
            slots.open([192, 0, 2, 1].into());
        }
        assert!(slots.begin(watch, RequestKind::Other));
        assert!(slots.begin(handshake, RequestKind::Other));
    }

    #[test]
    fn silent_connections_are_evicted_oldest_first() {
        // S16
        let mut slots = Slots::default();
        let (busy, _) = slots.open(CLIENT);
        assert!(slots.begin(busy, RequestKind::Other));
        let crowd: Vec<Id> = (1..HTTP_CONNECTIONS_MAX)
            .map(|_| slots.open(CLIENT).0)
            .collect();
        let evicted: Vec<Id> = (0..1_000).filter_map(|_| slots.open(CLIENT).1).collect();
        assert_eq!(evicted.len(), 1_000);
        assert!(evicted.starts_with(&crowd), "{evicted:?}");
        assert!(!evicted.contains(&busy));
        assert_eq!(slots.open.len(), HTTP_CONNECTIONS_MAX);
        // An evicted connection gets no response.
        assert!(!slots.begin(crowd[0], RequestKind::Alive));
    }

    #[test]
    fn health_is_answered_when_all_else_is_busy() {
        let mut slots = Slots::default();
        for _ in 0..HTTP_ANSWERS_MAX {
            let (id, _) = slots.open(CLIENT);
            assert!(slots.begin(id, RequestKind::Other));
        }
        let (late, _) = slots.open(CLIENT);
        assert!(!slots.begin(late, RequestKind::Other));
        let mut ready = Vec::new();
        for _ in 0..HTTP_HEALTH_ANSWERS_MAX {
            let (id, _) = slots.open(CLIENT);
            assert!(slots.begin(id, RequestKind::Ready));
            ready.push(id);
        }
        assert!(!slots.begin(late, RequestKind::Ready));
        assert!(slots.begin(late, RequestKind::Alive));
        slots.finish(ready[0]);
        let (next, _) = slots.open(CLIENT);
        assert!(slots.begin(next, RequestKind::Ready));
        slots.close(ready[1]);
        let (next, _) = slots.open(CLIENT);
        assert!(slots.begin(next, RequestKind::Ready));
    }
}
