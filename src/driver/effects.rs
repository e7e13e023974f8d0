//! Executes the effects that `Member` emits: openraft calls, timers, dialling and background tasks.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use futures_lite::future;
use pysyncobj::address::Address;

use super::Driver;
use crate::member::event::{BackgroundTask, EngineCall, MemberEffect, MemberEvent, Ticket};
use crate::reactor::{self, Timer};

type BoxedTask = Pin<Box<dyn Future<Output = ()>>>;

impl Driver {
    pub(super) fn carry_out(&self, effects: Vec<MemberEffect>) {
        // Fast path: most events produce no effects.
        if effects.is_empty() {
            return;
        }
        let Some(this) = self.this.upgrade() else {
            return;
        };
        for effect in effects {
            let this = this.clone();
            match effect {
                MemberEffect::Call(peer, ticket, call) => this.call(peer, ticket, call),
                MemberEffect::WakeAt(at) => detach(Box::pin(async move {
                    Timer::at(at).await;
                    this.step(MemberEvent::Changed);
                })),
                MemberEffect::Dial(peer) => {
                    let dial = || reactor::spawn(this.dial(peer.clone()));
                    self.sockets.borrow_mut().keep_dialling(&peer, dial);
                }
                MemberEffect::Forget(peer) => self.sockets.borrow_mut().forget(&peer),
                MemberEffect::Start(background_task) => {
                    detach(this.background_task(background_task))
                }
            }
        }
    }

    fn background_task(self: Rc<Self>, background_task: BackgroundTask) -> BoxedTask {
        match background_task {
            BackgroundTask::Verify(peer) => Box::pin(self.verify(peer)),
            BackgroundTask::Refresh(peer) => Box::pin(self.refresh(peer)),
            BackgroundTask::CompareGroups(peer) => Box::pin(self.compare_groups(peer)),
            BackgroundTask::QueryPendingMember(node) => Box::pin(async move {
                self.consider_pending_member(&node).await;
            }),
            BackgroundTask::CheckPartition(candidate) => Box::pin(self.check_partition(candidate)),
            BackgroundTask::LeadershipTransfer(ready) => Box::pin(self.transfer_leadership(ready)),
            BackgroundTask::ReleaseReservation(leader) => {
                Box::pin(self.seek_reservation_release(leader))
            }
            BackgroundTask::WatchDuplicate => Box::pin(self.watch_duplicate()),
            BackgroundTask::SaveFailovers => Box::pin(self.save_failovers()),
            BackgroundTask::FinishReplacement(digest) => Box::pin(self.finish_replacement(digest)),
        }
    }

    /// Passes a peer's append, snapshot or vote request to openraft. `Member` receives exactly one
    /// result, tagged with `ticket`, from a separate task after this function has returned.
    fn call(self: Rc<Self>, peer: Address, ticket: Ticket, call: EngineCall) {
        let is_vote = matches!(call, EngineCall::Vote(_));
        let (engine, from) = (self.engine(), peer.clone());
        let mut answer: Pin<Box<dyn Future<Output = _>>> = match (engine, call) {
            (None, _) => Box::pin(future::ready(Ok(false))),
            (Some(engine), EngineCall::Append(append)) => Box::pin(engine.append(&from, append)),
            (Some(engine), EngineCall::Install(install, state)) => {
                Box::pin(async move { engine.install(&from, install, *state).await })
            }
            (Some(engine), EngineCall::Vote(vote)) => {
                Box::pin(async move { engine.vote(&from, vote).await })
            }
        };
        // Poll once now: the first poll enqueues the call, so openraft receives calls in order.
        let polled = answer
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        detach(Box::pin(async move {
            let result = match polled {
                Poll::Ready(result) => result,
                Poll::Pending => answer.await,
            };
            self.step(if is_vote {
                MemberEvent::Voted(&peer, ticket, result)
            } else {
                MemberEvent::Stored(&peer, ticket, result)
            });
        }));
    }
}

fn detach(task: BoxedTask) {
    reactor::spawn(task).detach();
}
