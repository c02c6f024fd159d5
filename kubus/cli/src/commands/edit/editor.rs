//! Finds the user's editor and runs it on a temporary file.

use crate::error::{CliError, Result};
use crate::fail;
use std::path::{Path, PathBuf};

#[cfg(test)]
tokio::task_local! {
    /// Per-test editor, since all tests share the environment.
    static TEST_EDITOR: String;
}

/// Runs `command` with another editor than the environment's.
#[cfg(test)]
pub(in crate::commands) async fn with_editor<T>(editor: &str, command: impl Future<Output = T>) -> T {
    TEST_EDITOR.scope(editor.to_owned(), command).await
}

fn editor() -> String {
    #[cfg(test)]
    if let Ok(editor) = TEST_EDITOR.try_with(Clone::clone) {
        return editor;
    }
    ["KUBE_EDITOR", "EDITOR"]
        .iter()
        .filter_map(|name| std::env::var(name).ok())
        .find(|editor| !editor.trim().is_empty())
        .unwrap_or_else(|| "vi".to_owned())
}

/// Opens a file in the editor and waits for it to exit.
pub(super) fn open(file: &Path) -> Result<()> {
    let editor = editor();
    // Through a shell, since the variable may hold arguments.
    let status =
        std::process::Command::new("sh").arg("-c").arg(format!("{editor} \"$1\"")).arg("sh").arg(file).status();
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => fail!("there was a problem with the editor {editor:?}: {status}"),
        Err(error) => fail!("unable to launch the editor {editor:?}: {error}"),
    }
}

/// A new file with `text` for the editor.
pub(super) fn write(text: &str, is_json: bool) -> Result<PathBuf> {
    let file =
        tempfile::Builder::new().prefix("kubus-edit-").suffix(if is_json { ".json" } else { ".yaml" }).tempfile()?;
    std::fs::write(file.path(), text)?;
    let (_, path) = file.keep().map_err(|error| CliError::message(error.to_string()))?;
    Ok(path)
}

/// Deletes a temporary file, ignoring errors.
pub(super) fn remove(file: &Path) {
    let _ = std::fs::remove_file(file);
}
