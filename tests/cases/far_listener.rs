//! A listener of a source that is slow enough for a mirror to read in parallel ranges.

use std::time::Duration;

use tarn_tests::link::Recorder;
use tarn_tests::ports::free_port;
use tarn_tests::settings::Settings;

const NAME: &str = "FAR";
const DELAY: Duration = Duration::from_millis(15);

pub(crate) struct FarListener {
    /// For the source.
    pub(crate) settings: Settings,
    relay: Recorder,
}

impl FarListener {
    pub(crate) fn new() -> FarListener {
        let (port, front) = (free_port(), free_port());
        FarListener {
            settings: Settings::default().listener_at(NAME, "PLAINTEXT", port, front),
            relay: Recorder::start(front, port, DELAY),
        }
    }

    pub(crate) fn bootstrap(&self) -> String {
        self.settings.bootstrap(NAME)
    }

    /// The ranges that verifications and repairs have requested since the last call. They have a
    /// fetcher's client ID, but name their topics, which takes version 12 of Fetch.
    pub(crate) fn take_ranges(&self) -> usize {
        let mut requests = self.relay.take();
        requests.retain(|it| it.starts_with(&[0, 1, 0, 12]));
        requests.retain(|it| String::from_utf8_lossy(it).contains("fetcherId-"));
        requests.len()
    }
}
