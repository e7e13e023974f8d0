//! The pending notifications of one target, and the time of the next attempt. Pure.

use std::collections::VecDeque;
use std::rc::Rc;

use super::notification::{Delivery, Notification};
use crate::reactor::Instant;
use crate::status::NotificationOverview;
use crate::util::limits::{
    NOTIFICATION_AGE_MAX, NOTIFICATIONS_MAX, NOTIFICATIONS_PER_CLUSTER, NOTIFY_PAUSE_MAX,
    NOTIFY_PAUSE_MIN,
};

/// The pending notifications of one target, which are sent in order. A mail that only some
/// recipients have received is retried separately, and does not delay the others.
#[derive(Default)]
pub struct NotificationQueue {
    /// Oldest first.
    waiting: VecDeque<QueuedNotification>,
    /// The backoff shared by all notifications that no recipient has received.
    backoff: NotifyBackoff,
    counts: NotificationOverview,
    /// The latest repetition of each lasting problem. These are sent only if no other notification
    /// is pending, and are not retried.
    refreshes: VecDeque<Rc<Notification>>,
}

struct QueuedNotification {
    notification: Rc<Notification>,
    added: Instant,
    /// The recipients that need no other attempt.
    settled: Vec<String>,
    /// The notification's own backoff, once some recipients are settled.
    backoff: Option<NotifyBackoff>,
}

#[derive(Clone, Copy, Default)]
struct NotifyBackoff {
    /// Consecutive failures.
    failures: u32,
    /// No attempt before this instant.
    until: Option<Instant>,
}

impl NotifyBackoff {
    fn fail(&mut self, now: Instant) {
        let doubled = NOTIFY_PAUSE_MIN.saturating_mul(2_u32.saturating_pow(self.failures));
        self.until = now.checked_add(doubled.min(NOTIFY_PAUSE_MAX));
        self.failures = self.failures.saturating_add(1);
    }
}

impl NotificationQueue {
    /// Adds a notification. If the queue is full, the oldest of the same cluster is dropped and
    /// returned.
    pub fn push(
        &mut self,
        notification: Rc<Notification>,
        now: Instant,
    ) -> Option<Rc<Notification>> {
        self.forget_refresh(&notification);
        let dropped = self
            .surplus(&notification.cluster)
            .and_then(|at| self.drop_at(at));
        self.waiting.push_back(QueuedNotification {
            notification,
            added: now,
            settled: Vec::new(),
            backoff: None,
        });
        dropped
    }

    /// Adds a notification of an earlier process ahead of all others, unless the queue is full. Its
    /// age counts from `now`, because the wall clock may not be set yet.
    pub fn restore(&mut self, notification: Rc<Notification>, settled: Vec<String>, now: Instant) {
        if self.surplus(&notification.cluster).is_some() {
            self.counts.dropped = self.counts.dropped.saturating_add(1);
            return;
        }
        self.waiting.push_front(QueuedNotification {
            notification,
            added: now,
            backoff: (!settled.is_empty()).then(NotifyBackoff::default),
            settled,
        });
    }

    /// Returns the position of a cluster's oldest notification if there is no room for another. Each
    /// cluster keeps a share, because one network fault can affect all clusters at once.
    fn surplus(&self, cluster: &str) -> Option<usize> {
        let is_own = |it: &QueuedNotification| it.notification.cluster == cluster;
        let is_full = self.waiting.len() >= NOTIFICATIONS_MAX
            && self.waiting.iter().filter(|it| is_own(it)).count() >= NOTIFICATIONS_PER_CLUSTER;
        self.waiting.iter().position(is_own).filter(|_| is_full)
    }

    /// Returns the notifications that wait, oldest first, each with its settled recipients.
    pub fn waiting(&self) -> impl Iterator<Item = (&Rc<Notification>, &[String])> {
        let waiting = self.waiting.iter();
        waiting.map(|it| (&it.notification, it.settled.as_slice()))
    }

    /// Adds a repetition of a lasting problem, in place of an earlier one.
    pub fn push_refresh(&mut self, notification: Rc<Notification>) {
        self.forget_refresh(&notification);
        self.refreshes.push_back(notification);
    }

    /// Takes the oldest repetition.
    pub fn take_refresh(&mut self) -> Option<Rc<Notification>> {
        self.refreshes.pop_front()
    }

    fn forget_refresh(&mut self, newer: &Notification) {
        let is_same =
            |it: &Notification| it.cluster == newer.cluster && it.problem() == newer.problem();
        self.refreshes.retain(|it| !is_same(it));
    }

    /// Drops and returns the notifications that have waited for too long.
    pub fn take_expired(&mut self, now: Instant) -> Vec<Rc<Notification>> {
        let is_expired = |it: &QueuedNotification| {
            now.saturating_duration_since(it.added) >= NOTIFICATION_AGE_MAX
        };
        std::iter::from_fn(|| self.drop_at(self.waiting.iter().position(is_expired)?)).collect()
    }

    /// Returns the next notification and the time at which it is due, or `None` if the queue is
    /// empty.
    pub fn next(&self, now: Instant) -> Option<(Rc<Notification>, Instant)> {
        let due = |it: &QueuedNotification| it.backoff.unwrap_or(self.backoff).until.unwrap_or(now);
        let next = self.waiting.iter().min_by_key(|it| due(it))?;
        Some((next.notification.clone(), due(next)))
    }

    /// The recipients of `notification` that need no other attempt.
    pub fn settled(&self, notification: &Rc<Notification>) -> Vec<String> {
        let queued = self.place(notification).and_then(|at| self.waiting.get(at));
        queued.map(|it| it.settled.clone()).unwrap_or_default()
    }

    /// Records the result for `notification`, which [`NotificationQueue::next`] returned.
    pub fn delivered(
        &mut self,
        notification: &Rc<Notification>,
        delivery: &Delivery,
        now: Instant,
    ) {
        self.counts.add(delivery);
        // The notification may have been dropped in the meantime.
        let place = self.place(notification);
        let queued = place.and_then(|at| self.waiting.get_mut(at));
        match (delivery, queued) {
            (Delivery::Failed(_), queued) => {
                let own = queued.and_then(|it| it.backoff.as_mut());
                return own.unwrap_or(&mut self.backoff).fail(now);
            }
            (Delivery::Partial { settled, .. }, Some(queued)) => {
                queued.settled.clone_from(settled);
                queued.backoff.insert(NotifyBackoff::default()).fail(now);
            }
            _ => drop(place.and_then(|at| self.waiting.remove(at))),
        }
        self.backoff = NotifyBackoff::default();
    }

    /// Resets every backoff, so that the pending notifications are retried immediately.
    pub fn retry_now(&mut self) {
        let own = self.waiting.iter_mut().filter_map(|it| it.backoff.as_mut());
        for backoff in own.chain([&mut self.backoff]) {
            *backoff = NotifyBackoff::default();
        }
    }

    /// The results so far.
    pub fn counts(&self) -> &NotificationOverview {
        &self.counts
    }

    fn place(&self, notification: &Rc<Notification>) -> Option<usize> {
        let mut waiting = self.waiting.iter();
        waiting.position(|it| Rc::ptr_eq(&it.notification, notification))
    }

    fn drop_at(&mut self, position: usize) -> Option<Rc<Notification>> {
        let dropped = self.waiting.remove(position)?;
        self.counts.dropped = self.counts.dropped.saturating_add(1);
        Some(dropped.notification)
    }
}

impl NotificationOverview {
    /// Counts the result of one attempt.
    pub(super) fn add(&mut self, delivery: &Delivery) {
        let count = match delivery {
            Delivery::Accepted => &mut self.accepted,
            Delivery::Refused(_) => &mut self.refused,
            Delivery::Failed(_) | Delivery::Partial { .. } => &mut self.failed,
        };
        *count = count.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    fn notification(title: &str) -> Rc<Notification> {
        let mut notification = Notification::test("w", UNIX_EPOCH);
        notification.title = title.into();
        Rc::new(notification)
    }

    #[test]
    fn failures_are_repeated_in_order_with_growing_pauses() {
        let (start, mut queue) = (Instant::now(), NotificationQueue::default());
        let mut now = start;
        assert!(queue.next(now).is_none());
        queue.push(notification("first"), now);
        queue.push(notification("second"), now);
        let mut pauses = Vec::new();
        for _ in 0..9 {
            let (first, due) = queue.next(now).unwrap();
            assert_eq!(first.title, "first");
            pauses.push((due - now).as_secs());
            now = due;
            queue.delivered(&first, &Delivery::Failed("no".into()), now);
        }
        assert_eq!(pauses, [0, 10, 20, 40, 80, 160, 300, 300, 300]);
        for (title, delivery) in [
            ("first", Delivery::Accepted),
            ("second", Delivery::Refused("no".into())),
        ] {
            let (next, _) = queue.next(now).unwrap();
            assert_eq!(next.title, title);
            queue.delivered(&next, &delivery, now);
        }
        assert!(queue.next(now).is_none());
        let expected = NotificationOverview {
            target: String::new(),
            accepted: 1,
            refused: 1,
            failed: 9,
            dropped: 0,
        };
        assert_eq!(*queue.counts(), expected);
    }

    #[test]
    fn refresh_does_not_revive_a_problem_that_has_ended() {
        use crate::api::notify::notification::NotificationEvent::{WritesDown, WritesResumed};
        let of = |event| {
            Rc::new(Notification {
                event,
                ..Notification::test("w", UNIX_EPOCH)
            })
        };
        let mut queue = NotificationQueue::default();
        queue.push_refresh(of(WritesDown));
        queue.push_refresh(of(WritesDown));
        assert!(queue.take_refresh().is_some() && queue.take_refresh().is_none());
        queue.push_refresh(of(WritesDown));
        queue.push(of(WritesResumed), Instant::now());
        assert!(queue.take_refresh().is_none());
    }

    #[test]
    fn partially_delivered_mail_does_not_block_the_queue() {
        let (start, mut queue) = (Instant::now(), NotificationQueue::default());
        queue.push(notification("first"), start);
        queue.push(notification("second"), start);
        let (settled, why) = (vec!["a".to_owned()], String::new());
        let mut now = start;
        for (expected, delivery) in [
            ("0 s: first ", Delivery::Partial { settled, why }),
            ("0 s: second ", Delivery::Accepted),
            ("10 s: first a", Delivery::Failed("452".into())),
            ("30 s: first a", Delivery::Accepted),
        ] {
            let (next, due) = queue.next(now).unwrap();
            let (at, settled) = ((due - start).as_secs(), queue.settled(&next).concat());
            assert_eq!(format!("{at} s: {} {settled}", next.title), expected);
            now = due;
            queue.delivered(&next, &delivery, now);
        }
        assert!(queue.next(now).is_none());
    }

    #[test]
    fn problem_of_many_clusters_at_once_drops_no_alert() {
        let (now, mut queue) = (Instant::now(), NotificationQueue::default());
        for round in 0..=NOTIFICATIONS_PER_CLUSTER {
            for cluster in 0..2 * NOTIFICATIONS_MAX {
                let notification = Notification {
                    cluster: cluster.to_string(),
                    ..Notification::test("w", UNIX_EPOCH)
                };
                let dropped = queue.push(Rc::new(notification), now);
                assert_eq!(dropped.is_some(), round == NOTIFICATIONS_PER_CLUSTER);
            }
        }
    }

    #[test]
    fn too_many_and_too_old_notifications_are_dropped() {
        let (start, mut queue) = (Instant::now(), NotificationQueue::default());
        for number in 0..=NOTIFICATIONS_MAX {
            queue.push(notification(&number.to_string()), start);
        }
        let (first, _) = queue.next(start).unwrap();
        assert_eq!((&*first.title, queue.counts().dropped), ("1", 1));
        // A notification is dropped while it is being sent; the next one stays queued.
        queue.push(notification("last"), start + Duration::from_secs(1));
        queue.delivered(&first, &Delivery::Accepted, start);
        assert_eq!(queue.next(start).unwrap().0.title, "2");
        queue.take_expired(start + NOTIFICATION_AGE_MAX);
        assert_eq!(queue.next(start).unwrap().0.title, "last");
        assert_eq!(
            queue.take_expired(start + NOTIFICATION_AGE_MAX * 2).len(),
            1
        );
        assert!(queue.next(start).is_none());
        assert_eq!(
            queue.counts().dropped,
            2 + u64::try_from(NOTIFICATIONS_MAX).unwrap()
        );
    }
}
