//! Atomic file replacement, with the controller's errors.

use std::path::Path;

use tarn_log::private;

use crate::ControllerError;

/// Replaces `path` by `content`; on return it is on disk.
pub(crate) fn replace(path: &Path, content: &[u8]) -> Result<(), ControllerError> {
    private::replace_file(path, &path.with_added_extension("part"), content)
        .map_err(|error| ControllerError::file("write", path, error))
}

/// Makes renames and removals in the file's directory durable.
pub(crate) fn sync_parent(path: &Path) -> Result<(), ControllerError> {
    let directory = path.parent().unwrap_or(path);
    private::sync_parent(path).map_err(|error| ControllerError::file("sync", directory, error))
}
