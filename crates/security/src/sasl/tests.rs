//! Mechanisms against the examples of their RFCs, and keys that are refused.
