//! The rule for the metadata of a group offset that a mirror has synced.

/// Whether the metadata that is stored with `offset` belongs to it. `synced_from` is the source's
/// offset, if a mirror stored this one. Consumers must not see its metadata while the local offset
/// differs: some record in it which later records they have processed.
pub fn owns_metadata(offset: i64, synced_from: Option<i64>) -> bool {
    synced_from.is_none_or(|source_offset| source_offset < 0 || source_offset == offset)
}
