//! Prints the configuration reference, which `cargo run -p xtask -- config-doc` writes to
//! docs/configuration.md.

fn main() {
    print!("{}", tarn_server::configuration_page());
}
