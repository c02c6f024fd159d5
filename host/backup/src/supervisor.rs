//! What this crate adds to a control plane's supervisor and to `kubus status`.

use crate::offsite;
use kubus_host::{Admin, Extension, Home};

pub const EXTENSION: Extension = Extension {
    follow: |home| Box::pin(follow(home)),
    status: |spec, home, bus| Box::pin(offsite::status(spec, home, bus)),
    find_moved_claims: |home, time| {
        Box::pin(Admin::run(home, move |admin| offsite::copies::find_moved_claims(admin, time)))
    },
};

/// Runs the controllers, whether or not the host has a bucket. The supervisor starts all again if one ends.
async fn follow(home: Home) {
    tokio::select! {
        () = crate::runner::run(home.clone(), crate::operations::Operations::default()) => {}
        () = offsite::restore::node_loss::follow(home.clone()) => {}
        () = crate::cluster_backup::follow(home.clone()) => {}
    }
}
