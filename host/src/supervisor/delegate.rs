//! A program that supervises a host through this library links no [`Extension`]. A `kubus` child process does that work.

use crate::Home;
use crate::extension::Extension;
use crate::health::publish;
use crate::processes::process;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::io::AsyncReadExt;

const RESTART_DELAY: Duration = Duration::from_secs(10);

/// Runs the child until it exits. Dropping this closes the child's input, which ends it.
pub async fn follow(home: Home) {
    if let Err(error) = run_child(&home).await {
        eprintln!("Cannot run `kubus` for backups and volume operations; install it beside this program: {error}");
    }
    tokio::time::sleep(RESTART_DELAY).await;
}

async fn run_child(home: &Home) -> io::Result<()> {
    let (own, input) = std::os::unix::net::UnixStream::pair()?;
    own.set_nonblocking(true)?;
    // The supervisor reaps it.
    process::command(&process::binary_path("kubus"))
        .args(["supervise", "--delegate", "--home"])
        .arg(home.root())
        .stdin(OwnedFd::from(input))
        .spawn()?;
    tokio::net::UnixStream::from_std(own)?.read(&mut [0]).await.map(drop)
}

/// The child.
pub async fn serve(home: Home, extension: Extension) {
    kubus_client::process::queue_messages();
    std::thread::spawn(|| {
        _ = io::copy(&mut io::stdin(), &mut io::sink());
        kubus_client::process::flush_log();
        std::process::exit(0);
    });
    tokio::select! {
        () = (extension.follow)(home.clone()) => {}
        () = Box::pin(publish::follow(home, extension)) => {}
    }
}
