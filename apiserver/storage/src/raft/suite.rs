//! openraft's storage conformance suite, on the in-memory disk and on sled.

use super::log::Log;
use super::state_machine::StateMachine;
use super::types::TypeConfig;
use crate::encryption::Keyring;
use crate::publish;
use crate::state::Limits;
use crate::store::disk::{Disk, MemoryDisk};
use crate::store::writer::Writer;
use crate::store::{SledDisk, layout};
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tempfile::TempDir;

struct OverMemory;
struct OverSled;

fn build(disk: Arc<dyn Disk>) -> (Log, StateMachine) {
    let keyring: Arc<Keyring> = Arc::default();
    let (state, applied) = layout::load(&*disk, Limits::default(), &keyring).expect("loads");
    let stop = Arc::new(AtomicBool::new(false));
    let (writer, _) =
        Writer::start(disk.clone(), keyring.clone(), applied.generation, state.log_first(), stop).expect("starts");
    let (outbox, _) = publish::outbox(Arc::new(AtomicBool::new(false)));
    let state_machine =
        StateMachine::new(state, &applied.raft, keyring.clone(), writer.clone(), outbox).expect("machine");
    (Log::open(disk, keyring, writer).expect("log"), state_machine)
}

impl StoreBuilder<TypeConfig, Log, StateMachine> for OverMemory {
    async fn build(&self) -> Result<((), Log, StateMachine), StorageError<TypeConfig>> {
        let (log, state_machine) = build(Arc::new(MemoryDisk::default()));
        Ok(((), log, state_machine))
    }
}

impl StoreBuilder<TypeConfig, Log, StateMachine, TempDir> for OverSled {
    async fn build(&self) -> Result<(TempDir, Log, StateMachine), StorageError<TypeConfig>> {
        let directory = tempfile::tempdir().expect("a directory");
        let (log, state_machine) = build(Arc::new(SledDisk::open(directory.path()).expect("opens")));
        Ok((directory, log, state_machine))
    }
}

#[tokio::test]
async fn openraft_is_content_with_log_and_machine_in_memory() {
    Suite::test_all(OverMemory).await.expect("content");
}

#[tokio::test]
async fn openraft_is_content_with_log_and_machine_on_sled() {
    Suite::test_all(OverSled).await.expect("content");
}
