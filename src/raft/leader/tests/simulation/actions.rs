//! Performs the leader's actions on the simulated network, as `Member` does on the real one.

use super::*;

impl World {
    pub(super) fn carry_out(&mut self, action: Action) {
        let term = self.term;
        let (message, peer, conn) = match action {
            Action::Append {
                peer,
                conn,
                prev,
                entries,
                commit,
                ..
            } => {
                saw(&mut self.seen, "appends", true);
                assert_eq!(entries.start, prev.index.next());
                let entries: Vec<_> = (entries.start.get()..entries.end.get())
                    .map(|index| self.log.at(index).expect("only what the log has"))
                    .collect();
                let prev = Some((prev.index.get(), prev.term.get()));
                (
                    Message::Append {
                        term,
                        prev,
                        entries,
                        commit: commit.get(),
                    },
                    peer,
                    conn,
                )
            }
            Action::SnapshotNeeded { peer, conn } => {
                let n = self.node(&peer);
                self.wanted[n] = Some((conn, 0));
                let whole = common(&self.nodes[n].follower, &self.log) == self.log.end();
                saw(&mut self.seen, "restored", whole);
                return;
            }
            Action::SnapshotChunk {
                peer,
                conn,
                data,
                first,
                last,
            } => {
                let snapshot = self.sending[self.node(&peer)].clone().unwrap();
                saw(&mut self.seen, "snapshots", last);
                (
                    Message::Chunk {
                        term,
                        snapshot,
                        data,
                        first,
                        last,
                    },
                    peer,
                    conn,
                )
            }
            Action::Pause { .. } => panic!("only a witness gets batches"),
            Action::SnapshotIdle { peer, conn } => (Message::Idle { term }, peer, conn),
            Action::Close { peer, conn, reason } => {
                match reason {
                    CloseReason::Unfenced => saw(&mut self.seen, "unfenced", true),
                    CloseReason::Silent => saw(&mut self.seen, "silent", true),
                    CloseReason::OutOfStep => saw(&mut self.seen, "out_of_step", true),
                    CloseReason::Replaced => {}
                }
                if let Some(n) = self.nodes.iter().position(|node| node.peer == peer)
                    && self.nodes[n]
                        .conn
                        .as_ref()
                        .is_some_and(|known| known.id == conn)
                {
                    self.cut(n);
                }
                return;
            }
        };
        let n = self.node(&peer);
        let link = self.nodes[n].conn.as_mut().filter(|known| known.id == conn);
        if let Some(link) = link {
            link.owed += usize::from(answerable(&message));
            link.to.push_back(message);
        }
        let unanswered = self.leader.as_ref().unwrap().unanswered(&peer);
        self.check(
            unanswered <= UNANSWERED_APPENDS_MAX,
            "S10: too many unanswered",
        );
    }

    fn node(&self, peer: &Peer) -> usize {
        self.nodes
            .iter()
            .position(|node| node.peer == *peer)
            .expect("a known peer")
    }

    pub(super) fn prepare_snapshots(&mut self) {
        for n in 0..=MEMBERS {
            let Some(leader) = &mut self.leader else {
                return;
            };
            let peer = self.nodes[n].peer.clone();
            let Some((conn, _)) = self.wanted[n] else {
                if let Some(conn) = &self.nodes[n].conn {
                    leader.writable(&peer, conn.id, 100 << 10);
                }
                continue;
            };
            self.wanted[n] = None;
            if !self.calm && self.random.chance(10) {
                leader.snapshot_failed(&peer, conn, self.now);
                continue;
            }
            let end = self.log.commit;
            let (Some(before), Some(last)) = (self.log.at(end - 1), self.log.at(end)) else {
                leader.snapshot_failed(&peer, conn, self.now);
                continue;
            };
            let len = [0, 1, 65_536, 200_000][self.random.pick(4)];
            let last_id = id(last.index, last.term);
            if leader.snapshot_ready(&peer, conn, len, last_id, &self.log, self.now) {
                self.sending[n] = Some(Rc::new(Snapshot { len, before, last }));
            }
        }
    }
}
