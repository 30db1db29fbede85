//! The memory that conversions leave behind. The resident size is that of the whole process, so
//! this is the only test of its binary.
#![cfg(target_os = "linux")]

use std::sync::mpsc;
use std::thread;

use tarn_message_set::{Converted, DownConversion, Format, UpConversion};
use tarn_records::{BatchBuilder, Compression, Unpaced};

const THREADS: usize = 8;
const SET_MIB: usize = 12;

fn resident_mib() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|it| it.strip_prefix("RssAnon:"));
    let kib = line.unwrap().trim().trim_end_matches(" kB");
    kib.parse::<usize>().unwrap() >> 10
}

fn compressed_set() -> Vec<u8> {
    let mut builder = BatchBuilder::new().compression(Compression::Lz4);
    for _ in 0..SET_MIB * 64 {
        builder.add(0, None, Some(&[0; 16 << 10]), &[]);
    }
    let conversion = DownConversion {
        format: Format::V1,
        fetch_offset: 0,
        bytes_max: usize::MAX,
    };
    match conversion.convert(&builder.build().unwrap().into(), &mut Unpaced) {
        Ok(Converted::Messages(set)) => set,
        other => panic!("{other:?}"),
    }
}

#[test]
fn threads_keep_no_memory_of_large_conversions() {
    let conversion = UpConversion {
        compressor: None,
        uses_append_time: false,
        batch_bytes_max: 1 << 20,
    };
    let set = compressed_set();
    let before = resident_mib();
    // As in a broker, one conversion runs at a time, and its thread lives on.
    let mut living = Vec::new();
    for _ in 0..THREADS {
        let (done, result) = mpsc::channel();
        let (end, ended) = mpsc::channel::<()>();
        let set = set.clone();
        let thread = thread::spawn(move || {
            done.send(conversion.convert(&set, &mut Unpaced)).unwrap();
            let _ = ended.recv();
        });
        result.recv().unwrap().unwrap();
        living.push((end, thread));
    }
    let kept = resident_mib().saturating_sub(before);
    for (end, thread) in living {
        drop(end);
        thread.join().unwrap();
    }
    assert!(kept < THREADS * SET_MIB / 2, "{kept} MiB are kept");
}
