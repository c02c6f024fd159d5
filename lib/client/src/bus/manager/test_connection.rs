//! A connection with which the manager tests another server.

use super::policy::Reach;
use super::probe::Prober;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// It stays open between tests, so that a long outage costs each server one handshake.
pub(super) struct TestConnection {
    pub prober: Prober,
    pub timeout: Duration,
}

impl TestConnection {
    /// Returns how far a message gets, and its round-trip time. `origin` is that of the probes' times.
    ///
    /// The `probes` are spread over the timeout: one that is sent during an election, or to the old leader, is lost.
    pub async fn test(&mut self, goal: Reach, probes: u32, origin: Instant) -> (Reach, Duration) {
        let began = origin.elapsed();
        self.prober.ping(began).await;
        let mut result = (Reach::Nothing, Duration::ZERO);
        for number in 1..=probes {
            if goal == Reach::Leader {
                self.prober.probe(true, origin.elapsed()).await;
            }
            let deadline = origin + began + self.timeout * number / probes;
            while let Ok(Some((from, sent))) = timeout_at(deadline, self.prober.response()).await {
                if sent >= began {
                    result = (from, origin.elapsed().saturating_sub(sent));
                }
                if result.0 >= goal {
                    return result;
                }
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::transport::{Subscription, Transport};
    use async_nats::{Message, Subject};
    use bytes::Bytes;
    use futures::channel::mpsc;
    use futures::future::{BoxFuture, ready};
    use futures::{FutureExt, StreamExt};
    use std::sync::{Arc, OnceLock};
    use tokio::time::sleep;

    const TIMEOUT: Duration = Duration::from_secs(1);

    /// Loses the probes that are sent before `elected`, and responds to later ones after `round_trip`.
    struct Election {
        elected: Instant,
        round_trip: Duration,
        inbox: OnceLock<mpsc::UnboundedSender<Message>>,
    }

    impl Transport for Election {
        fn publish(&self, to: Subject, reply: Option<Subject>, payload: Bytes) -> BoxFuture<'_, Result<(), String>> {
            if to.ends_with(".write") && Instant::now() >= self.elected {
                let subject = reply.expect("is a request");
                let response = Message {
                    subject,
                    reply: None,
                    payload,
                    headers: None,
                    status: None,
                    description: None,
                    length: 0,
                };
                let inbox = self.inbox.get().expect("has subscribed").clone();
                tokio::spawn(sleep(self.round_trip).map(move |()| _ = inbox.unbounded_send(response)));
            }
            ready(Ok(())).boxed()
        }

        fn subscribe(&self, _: Subject) -> BoxFuture<'_, Result<Subscription, String>> {
            let (sender, messages) = mpsc::unbounded();
            self.inbox.set(sender).expect("subscribes once");
            ready(Ok(messages.boxed())).boxed()
        }

        fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
            ready(Ok(())).boxed()
        }

        fn is_down(&self) -> bool {
            false
        }

        fn max_payload(&self) -> usize {
            usize::MAX
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_test_finds_a_leader_that_is_elected_meanwhile() {
        let ms = Duration::from_millis;
        for (case, probes, elected, round_trip, expected, duration) in [
            ("an election", 4, ms(300), ms(10), (Reach::Leader, ms(10)), ms(510)),
            ("a distant leader", 4, ms(0), ms(600), (Reach::Leader, ms(600)), ms(600)),
            ("no leader", 4, ms(900), ms(10), (Reach::Nothing, ms(0)), TIMEOUT),
            ("a single probe", 1, ms(300), ms(10), (Reach::Nothing, ms(0)), TIMEOUT),
        ] {
            let origin = Instant::now();
            let transport = Election { elected: origin + elected, round_trip, inbox: OnceLock::new() };
            let prober = Prober::new(Arc::new(transport), "admin").await.expect("subscribes");
            let result = TestConnection { prober, timeout: TIMEOUT }.test(Reach::Leader, probes, origin).await;
            assert_eq!((result, origin.elapsed()), (expected, duration), "{case}");
        }
    }
}
