//! Paths of release 0.1.0 that were moved or renamed.
#![allow(missing_docs)]

use crate::{Activity, ConnectionLimit, TimeoutSwitch};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

impl Activity {
    #[doc(hidden)]
    pub fn is_none(&self) -> bool {
        self.is_idle()
    }

    #[doc(hidden)]
    pub async fn none(&self) {
        self.until_idle().await
    }

    #[doc(hidden)]
    pub async fn some(&self) {
        self.until_busy().await
    }

    #[doc(hidden)]
    pub async fn idle(&self, limit: Duration) {
        self.idle_for(limit).await
    }
}

impl ConnectionLimit {
    #[doc(hidden)]
    pub async fn take(&self) -> Option<OwnedSemaphorePermit> {
        self.acquire().await
    }

    #[doc(hidden)]
    pub async fn wanted(&self, activity: &Activity) {
        self.evicted(activity).await
    }
}

impl TimeoutSwitch {
    #[doc(hidden)]
    pub fn set(&self) {
        self.disable()
    }
}
