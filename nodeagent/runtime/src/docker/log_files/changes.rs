//! Waits for changes in directories. One inotify instance serves all containers, since a user may have only 128.

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use std::collections::HashMap;
use std::io;
use std::mem::MaybeUninit;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::net::unix::pipe::Receiver;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// How often a directory is read if the kernel refuses to watch it.
const POLL: Duration = Duration::from_millis(250);
const EVENTS_BYTES: usize = 4_096;

struct Watches {
    /// It becomes readable like a pipe.
    inotify: Receiver,
    /// By watch descriptor. A watch fires once, so a busy log causes no events.
    waiting: Mutex<HashMap<i32, CancellationToken>>,
}

/// The watches and their task, created on first use. Clones share them.
#[derive(Clone, Default)]
pub struct Changes(Arc<OnceLock<Option<Started>>>);

type Started = (Arc<Watches>, AbortOnDropHandle<()>);

impl Changes {
    /// Completes after the first change that follows this call, or earlier.
    pub fn next(&self, directory: &Path) -> impl Future<Output = ()> + use<> {
        let fired = self.0.get_or_init(start).as_ref().and_then(|(watches, _)| {
            let mut waiting = watches.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            let flags = WatchFlags::MODIFY | WatchFlags::CREATE | WatchFlags::ONESHOT;
            Some(waiting.entry(inotify::add_watch(&watches.inotify, directory, flags).ok()?).or_default().clone())
        });
        async move {
            match fired {
                Some(fired) => fired.cancelled().await,
                None => tokio::time::sleep(POLL).await,
            }
        }
    }
}

fn start() -> Option<Started> {
    let descriptor = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok()?;
    let inotify = Receiver::from_owned_fd_unchecked(descriptor).ok()?;
    let watches = Arc::new(Watches { inotify, waiting: Mutex::default() });
    Some((watches.clone(), AbortOnDropHandle::new(tokio::spawn(dispatch(watches)))))
}

async fn dispatch(watches: Arc<Watches>) {
    while watches.inotify.readable().await.is_ok() {
        let mut waiting = watches.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let mut buffer = [MaybeUninit::uninit(); EVENTS_BYTES];
        let mut events = inotify::Reader::new(&watches.inotify, &mut buffer);
        while let Ok((flags, watch)) =
            watches.inotify.try_io(|| io::Result::Ok(events.next().map(|event| (event.events(), event.wd()))?))
        {
            match flags.contains(ReadFlags::QUEUE_OVERFLOW) {
                true => waiting.drain().for_each(|(_, fired)| fired.cancel()),
                false => waiting.remove(&watch).iter().for_each(CancellationToken::cancel),
            }
        }
    }
}
