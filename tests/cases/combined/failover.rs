//! Repeated failovers and failbacks keep every acknowledged record.
