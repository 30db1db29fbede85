//! A compacted mirror gives the same key-value table as its source.
