//! Seeded tests of the local archive and the uploads together, and of the decoders.

mod decoding;
mod faulty;
mod model;
