//! Seeded tests of the local archive and the uploads together, and of the decoders.

mod catch_up;
mod decoding;
mod diverging;
mod faulty;
mod model;
mod progress;
mod reading;
mod replica;
mod requests;
mod undeleting;
