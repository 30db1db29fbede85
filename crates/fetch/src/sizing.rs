//! How much one Fetch asks for and how long it may wait. Pure: decisions from what was measured
//! of the last responses.
//!
//! Over a WAN link the time from a request to the first byte of its answer is lost, once per
//! answer; so answers grow until that share is small. They are appended piece by piece, so a large
//! answer costs no memory.

use std::time::Duration;

use tarn_types::defaults::FETCH_RESPONSE_MAX_BYTES;

use crate::FetchOptions;

/// What a source with default settings puts into one answer at most (its `fetch.max.bytes`).
pub(crate) const RESPONSE_BYTES_MAX: i32 = 55 * 1024 * 1024;
/// Responses grow while waiting takes more than one part in this many of the time that receiving
/// takes.
const WAIT_SHARE: u32 = 32;
/// Limits grow until so many bytes are stored for each one of a cut or repeated batch.
const STORED_PER_LOST: u64 = 12;
/// A response that takes up to this time does not hold back the live partitions behind it.
const PROMPT: Duration = Duration::from_millis(250);
/// After this many empty responses in a row a Fetch may wait longer.
const QUIET_ROUNDS: u32 = 3;
/// How much longer it may wait then.
const QUIET_FACTOR: i32 = 2;

/// A linger that is not set. A source visits every partition of a session for each Fetch, so few
/// partitions can be fetched as often as the Java producer sends.
const LINGER_PER_PARTITION: Duration = Duration::from_micros(60);
const LINGER_MIN: Duration = Duration::from_millis(5);
const LINGER_MAX: Duration = Duration::from_millis(25);

/// After a small response of a fetch session with many partitions, the interval between fetches is
/// this many times as long as the source took for the response. A source visits every partition of
/// a session to answer one Fetch, some 10 µs each, and several times when it has to wait for the
/// first record: with an answer per record, 1,000 partitions keep it busy with nothing else.
const REST_FACTOR: u32 = 3;
/// The longest such interval for each partition of the session. The rest of the source's time was
/// spent on the link, or on waiting for a record.
const REST_PER_PARTITION: Duration = Duration::from_micros(40);
/// The longest rest. The lag grows by no more.
const REST_MAX: Duration = Duration::from_millis(100);
/// Sessions with fewer partitions cost the source little and never rest.
const REST_PARTITIONS_MIN: u32 = 100;
/// There is no rest after a response with more bytes of records than this.
const REST_BYTES_MAX: u64 = 256 * 1024;

/// What is measured of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Most bytes that it was asked for.
    pub(crate) asked_bytes: i32,
    /// From the request to the first byte.
    pub(crate) waited: Duration,
    /// From the first byte to the last.
    pub(crate) receiving: Duration,
    /// Bytes of records in it.
    pub(crate) bytes: u64,
}

/// Size and wait of the next Fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sizing {
    configured: Option<i32>,
    bytes_max: i32,
    /// The bytes that must still be stored to make up for cut and repeated batches.
    room: u64,
    prompt_bytes: u64,
    quiet_rounds: u32,
    last: Option<Answer>,
}

impl Sizing {
    /// A `configured` size is a cap. Without one, responses start at the default and may grow.
    pub(crate) fn new(configured: Option<i32>) -> Sizing {
        Sizing {
            configured,
            bytes_max: configured.unwrap_or(FETCH_RESPONSE_MAX_BYTES),
            room: 0,
            prompt_bytes: 0,
            quiet_rounds: 0,
            last: None,
        }
    }

    /// Takes the setting again; another value starts anew.
    pub(crate) fn configure(&mut self, configured: Option<i32>) {
        if self.configured != configured {
            *self = Sizing::new(configured);
        }
    }

    /// Most bytes of the next answer.
    pub(crate) fn bytes_max(&self) -> i32 {
        self.configured.unwrap_or(self.bytes_max.max(self.room()))
    }

    /// Of the bytes `received` for a partition, so many were `stored`.
    pub(crate) fn served(&mut self, received: u32, stored: u64) {
        let owed = self.room + u64::from(received).saturating_sub(stored) * STORED_PER_LOST;
        let most = RESPONSE_BYTES_MAX.unsigned_abs().into();
        self.room = owed.saturating_sub(stored).min(most);
    }

    /// A limit below this size would lose too much, because a broker also sends the part of a batch
    /// that fits below a limit.
    pub(crate) fn room(&self) -> i32 {
        i32::try_from(self.room).unwrap_or(i32::MAX)
    }

    /// The bytes that the connection has recently carried in the time [`PROMPT`].
    pub(crate) fn prompt_bytes(&self) -> i32 {
        i32::try_from(self.prompt_bytes).unwrap_or(i32::MAX)
    }

    /// By what factor responses have grown.
    pub(crate) fn growth(&self) -> i32 {
        self.bytes_max() / self.configured.unwrap_or(FETCH_RESPONSE_MAX_BYTES).max(1)
    }

    /// Longest wait of the next Fetch for so many partitions. Data ends a wait, so nothing comes
    /// later for it; but the broker looks at every partition each time, so a quiet one is asked the
    /// less often the more there are.
    pub(crate) fn wait_ms(&self, options: &FetchOptions, partitions: usize) -> i32 {
        let configured = options.wait_ms_max;
        if self.quiet_rounds < QUIET_ROUNDS {
            return configured;
        }
        let one_ms_each = i32::try_from(partitions).unwrap_or(i32::MAX);
        let quiet = configured.saturating_mul(QUIET_FACTOR).max(one_ms_each);
        quiet.min(options.quiet_wait_ms_max.max(configured))
    }

    /// The pause before the next Fetch of a session that has caught up. Records that arrive
    /// meanwhile share one response. The time of the last Fetch counts as a part of the interval,
    /// so a round trip that is as long as the linger needs no pause.
    pub(crate) fn pause(&self, options: &FetchOptions, partitions: usize) -> Duration {
        let Some(last) = self.last else {
            return Duration::ZERO;
        };
        let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
        let mut pause = Duration::ZERO;
        if last.bytes > 0 && !Self::is_full(last) {
            let unset = (LINGER_PER_PARTITION * partitions).clamp(LINGER_MIN, LINGER_MAX);
            let linger = options.linger.unwrap_or(unset);
            pause = linger.saturating_sub(last.waited + last.receiving);
        }
        if last.bytes <= REST_BYTES_MAX && partitions >= REST_PARTITIONS_MIN {
            let interval_max = REST_PER_PARTITION.saturating_mul(partitions);
            let interval = last.waited.saturating_mul(REST_FACTOR).min(interval_max);
            pause = pause.max(interval.saturating_sub(last.waited).min(REST_MAX));
        }
        pause
    }

    /// Whether the source had more than an answer holds.
    pub(crate) fn is_full(answer: Answer) -> bool {
        answer.bytes >= u64::try_from(answer.asked_bytes / 4 * 3).unwrap_or(0)
    }

    /// Learns from a complete answer how long the next one may take.
    pub(crate) fn heard(&mut self, answer: Answer) {
        self.last = Some(answer);
        let time = (answer.waited + answer.receiving).max(Duration::from_millis(1));
        let carried = answer.bytes as f64 * PROMPT.div_duration_f64(time);
        // A pause of the source makes one response slow, and the next one large.
        self.prompt_bytes = (carried as u64).max(self.prompt_bytes / 4 * 3);
        self.quiet_rounds = if answer.bytes == 0 {
            self.quiet_rounds.saturating_add(1)
        } else {
            0
        };
    }

    /// As [`Sizing::heard`], and how large it should be.
    pub(crate) fn answered(&mut self, answer: Answer) {
        self.heard(answer);
        if self.configured.is_some() {
            return;
        }
        if Self::is_full(answer) && answer.waited * WAIT_SHARE > answer.receiving {
            // Another limit may have made the request smaller.
            let doubled = answer.asked_bytes.saturating_mul(2);
            self.bytes_max = self.bytes_max.max(doubled).min(RESPONSE_BYTES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(waited_ms: u64, receiving_ms: u64, bytes: i32) -> Answer {
        Answer {
            asked_bytes: bytes.max(FETCH_RESPONSE_MAX_BYTES),
            waited: Duration::from_millis(waited_ms),
            receiving: Duration::from_millis(receiving_ms),
            bytes: u64::try_from(bytes).expect("a size"),
        }
    }

    #[test]
    fn over_a_wan_link_answers_grow_to_what_the_source_gives() {
        let mut sizing = Sizing::new(None);
        for _ in 0..5 {
            let bytes = sizing.bytes_max();
            // 50 MB/s and 100 ms.
            sizing.answered(answer(100, u64::try_from(bytes).unwrap() / 50_000, bytes));
        }
        assert_eq!(sizing.bytes_max(), RESPONSE_BYTES_MAX);
    }

    #[test]
    fn a_prompt_response_has_room_for_what_the_connection_has_carried() {
        for (responses, prompt_bytes) in [
            (&[(70, 30, 400_000)][..], 1_000_000),
            // A small send buffer needs several round trips.
            (&[(70, 430, 400_000)], 200_000),
            (&[(70, 30, 400_000), (470, 30, 400_000)], 750_000),
            (&[(500, 0, 0)], 0),
        ] {
            let mut sizing = Sizing::new(None);
            for &(waited_ms, receiving_ms, bytes) in responses {
                sizing.heard(answer(waited_ms, receiving_ms, bytes));
            }
            assert_eq!(sizing.prompt_bytes(), prompt_bytes, "{responses:?}");
        }
    }

    #[test]
    fn an_answer_is_full_by_what_it_was_asked_for() {
        let mut sizing = Sizing::new(None);
        let first = answer(100, 200, FETCH_RESPONSE_MAX_BYTES);
        sizing.answered(first);
        assert_eq!(sizing.bytes_max(), 2 * FETCH_RESPONSE_MAX_BYTES);
        // Another limit has kept the request at that size.
        assert!(Sizing::is_full(first));
        sizing.answered(first);
        assert_eq!(sizing.bytes_max(), 2 * FETCH_RESPONSE_MAX_BYTES);
    }

    #[test]
    fn near_the_source_and_with_half_empty_answers_they_stay_as_they_are() {
        let mut sizing = Sizing::new(None);
        sizing.answered(answer(1, 100, FETCH_RESPONSE_MAX_BYTES));
        sizing.answered(answer(900, 1, 5_000));
        assert_eq!(sizing.bytes_max(), FETCH_RESPONSE_MAX_BYTES);
    }

    #[test]
    fn a_size_that_somebody_chose_is_kept() {
        for configured in [1_000_000, FETCH_RESPONSE_MAX_BYTES] {
            let mut sizing = Sizing::new(Some(configured));
            let full = answer(100, 10, FETCH_RESPONSE_MAX_BYTES);
            sizing.answered(full);
            assert_eq!(sizing.bytes_max(), configured);
            sizing.configure(None);
            assert_eq!(sizing.bytes_max(), FETCH_RESPONSE_MAX_BYTES);
            sizing.answered(full);
            assert_eq!(sizing.bytes_max(), 2 * FETCH_RESPONSE_MAX_BYTES);
            sizing.configure(Some(configured));
            assert_eq!(sizing.bytes_max(), configured);
        }
    }

    #[test]
    fn limits_grow_until_cut_and_repeated_batches_cost_little() {
        for batch in (16_000..1_050_000).step_by(7_919) {
            for (limit, repeated) in [(256 << 10, 0), (1 << 20, 0), (1 << 20, batch)] {
                let mut sizing = Sizing::new(None);
                let (mut sent, mut stored) = (0, 0);
                while stored < 100_000_000 {
                    let received = u64::try_from(sizing.room().max(limit).max(batch)).unwrap();
                    let whole = received - received % u64::try_from(batch).unwrap();
                    let received = received + u64::try_from(repeated).unwrap();
                    sizing.served(u32::try_from(received).unwrap(), whole);
                    sent += received;
                    stored += whole;
                }
                assert!(sent * 100 / stored <= 110, "{batch} {limit} {repeated}");
            }
        }
    }

    #[test]
    fn only_wide_sessions_rest_and_only_after_small_answers() {
        let rest = |sizing: &Sizing, partitions| sizing.pause(&options(0), partitions).as_millis();
        let mut sizing = Sizing::new(None);
        assert_eq!(rest(&sizing, 5_000), 0, "nothing was answered yet");
        sizing.answered(answer(5, 0, 500));
        assert_eq!(rest(&sizing, 8), 0);
        assert_eq!(rest(&sizing, 500), 10);
        sizing.answered(answer(900, 0, 500));
        assert_eq!(rest(&sizing, 500), 0, "it waited for a record");
        assert_eq!(rest(&sizing, 100_000), REST_MAX.as_millis());
        sizing.answered(answer(1, 10, 1 << 20));
        assert_eq!(rest(&sizing, 5_000), 0, "there is more to fetch");
    }

    #[test]
    fn a_fetch_lingers_after_records_unless_they_filled_the_response() {
        let options = FetchOptions {
            linger: Some(Duration::from_millis(25)),
            ..options(0)
        };
        for (waited_ms, bytes, partitions, pause_ms) in [
            (0, 0, 1, 0),
            (0, 500, 1, 25),
            (5, 500, 500, 20),
            (20, 500, 2_000, 40),
            (100, 500, 10_000, 100),
            (20, 1 << 20, 2_000, 5),
            (0, FETCH_RESPONSE_MAX_BYTES, 1, 0),
            // The round trip to a distant source already spaces the fetches.
            (30, 500, 1, 0),
            (30, 500, 1_000, 10),
            (70, 500, 1_000, 0),
        ] {
            let mut sizing = Sizing::new(None);
            sizing.answered(answer(waited_ms, 0, bytes));
            let pause = sizing.pause(&options, partitions);
            let case = (waited_ms, bytes, partitions);
            assert_eq!(pause.as_millis(), pause_ms, "{case:?}");
        }
        let mut sizing = Sizing::new(None);
        sizing.answered(answer(5, 15, 500));
        assert_eq!(sizing.pause(&options, 1).as_millis(), 5, "receiving counts");
    }

    #[test]
    fn a_linger_that_is_not_set_follows_the_number_of_partitions() {
        let options = FetchOptions {
            linger: None,
            ..options(0)
        };
        let mut sizing = Sizing::new(None);
        sizing.answered(answer(0, 0, 500));
        for (partitions, pause_ms) in [(1, 5), (100, 6), (300, 18), (1_000, 25), (100_000, 25)] {
            assert_eq!(sizing.pause(&options, partitions).as_millis(), pause_ms);
        }
    }

    fn options(quiet_wait_ms_max: i32) -> FetchOptions {
        FetchOptions {
            replica_id: -1,
            replica_epoch: -1,
            wait_ms_max: 1_000,
            quiet_wait_ms_max,
            linger: Some(Duration::ZERO),
            min_bytes: 1,
            partition_bytes_max: 1,
            response_bytes_max: Some(1),
            read_committed: false,
            acknowledges: false,
        }
    }

    #[test]
    fn only_a_quiet_source_may_hold_back_longer() {
        let mut sizing = Sizing::new(None);
        for _ in 0..QUIET_ROUNDS {
            assert_eq!(sizing.wait_ms(&options(5_000), 9_999), 1_000);
            sizing.answered(answer(1_000, 0, 0));
        }
        assert_eq!(sizing.wait_ms(&options(5_000), 100), 2_000);
        assert_eq!(sizing.wait_ms(&options(5_000), 3_000), 3_000);
        assert_eq!(sizing.wait_ms(&options(5_000), 9_999), 5_000);
        assert_eq!(sizing.wait_ms(&options(0), 9_999), 1_000);
        sizing.answered(answer(10, 0, 1));
        assert_eq!(sizing.wait_ms(&options(5_000), 9_999), 1_000);
    }
}
