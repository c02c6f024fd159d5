//! Released names that were changed.

use crate::Home;
use std::path::PathBuf;

impl Home {
    #[doc(hidden)]
    pub fn credentials_folder(&self) -> PathBuf {
        self.credentials_directory()
    }

    #[doc(hidden)]
    pub fn run_folder(&self) -> PathBuf {
        self.run_directory()
    }
}
