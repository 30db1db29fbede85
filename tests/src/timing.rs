//! Timings that cases measure for `bin/bench.sh recovery`. A test never fails on one: it shares the
//! machine with other tests. The goals are in `bench/recovery.sh`.

/// Prints a measurement in the form that the benchmark reads.
pub fn report(name: &str, value: f64) {
    println!("\ntiming {name} {value:.4}");
}
