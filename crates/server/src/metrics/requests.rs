//! Counters of requests and connections, and their metrics. A request costs two readings of the
//! clock and four relaxed atomic additions, and nothing on a node without `metrics.listener`. Not
//! here: when they are raised (`dispatch`, `net`).

use std::sync::Arc;

use tarn_types::{Counter, DurationHistogram};
use tarn_wire::ErrorCode;

use super::scrape::{Metric, Scrape, counter, gauge, histogram, labels};
use crate::config::Config;
use crate::dispatch::ROUTES;
use crate::net::budget::ByteBudget;
use crate::net::listener::ConnectionCounter;

/// Error codes from −1 on that have a counter each; all others share the last one.
const ERROR_CODES: usize = 192;

/// The requests of one API.
#[derive(Debug)]
pub(crate) struct ApiCounters {
    pub(crate) durations: DurationHistogram,
    pub(crate) request_bytes: Counter,
    pub(crate) response_bytes: Counter,
    errors: [Counter; ERROR_CODES],
}

impl ApiCounters {
    fn new() -> ApiCounters {
        ApiCounters {
            durations: DurationHistogram::default(),
            request_bytes: Counter::default(),
            response_bytes: Counter::default(),
            errors: std::array::from_fn(|_| Counter::default()),
        }
    }

    /// Counts the errors of one response: each code once, however many partitions have it.
    pub(crate) fn error_counter(&self) -> impl FnMut(ErrorCode) {
        let mut seen = [false; ERROR_CODES];
        move |code| {
            let index = usize::from(code.0.wrapping_add(1) as u16).min(ERROR_CODES - 1);
            if !std::mem::replace(&mut seen[index], true) {
                self.errors[index].add(1);
            }
        }
    }

    /// The errors that have occurred, by name or else by number.
    fn errors(&self) -> impl Iterator<Item = (String, &Counter)> {
        let occurred = (-1..).zip(&self.errors).filter(|(_, n)| n.get() > 0);
        occurred.map(|(code, count)| match ErrorCode(code).name() {
            _ if code == ERROR_CODES as i16 - 2 => ("OTHER".to_owned(), count),
            "UNKNOWN" => (code.to_string(), count),
            name => (name.to_owned(), count),
        })
    }
}

/// What all listeners of a node count.
#[derive(Debug, Default)]
pub(crate) struct RequestCounters {
    /// One for each row of [`ROUTES`]; empty when nobody can read them.
    pub(crate) apis: Vec<ApiCounters>,
    pub(crate) failed_logins: Counter,
    pub(crate) unanswered: Counter,
    pub(crate) requests_over_budget: Counter,
    pub(crate) responses_over_budget: Counter,
}

impl RequestCounters {
    pub(crate) fn new(config: &Config) -> RequestCounters {
        let routes = config.metrics_listener.iter().flat_map(|_| ROUTES);
        RequestCounters {
            apis: routes.map(|_| ApiCounters::new()).collect(),
            ..RequestCounters::default()
        }
    }
}

/// What a scrape reads of the listeners.
pub(crate) struct Traffic {
    pub(crate) counters: Arc<RequestCounters>,
    pub(crate) connections: Arc<ConnectionCounter>,
    pub(crate) requests: ByteBudget,
    pub(crate) responses: ByteBudget,
}

#[rustfmt::skip]
const APIS: &[Metric<ApiCounters>] = &[
    counter("tarn_requests_total", |api| api.durations.count().into(),
        "Completed requests, including those from other nodes and excluding SASL authentication."),
    histogram("tarn_request_duration_seconds", |api| (&api.durations).into(),
        "Time from the last byte of a request until its response is ready. Includes waiting for \
         disks, for replicas and, in a Fetch, for records."),
    counter("tarn_request_bytes_total", |api| api.request_bytes.get().into(),
        "Request bytes received."),
    counter("tarn_response_bytes_total", |api| api.response_bytes.get().into(),
        "Response bytes sent."),
];

#[rustfmt::skip]
const ERRORS: &[Metric<Counter>] = &[
    counter("tarn_request_errors_total", |count| count.into(),
        "Responses that contain this error, at the top level or in any entry."),
];

#[rustfmt::skip]
const NODE: &[Metric<Traffic>] = &[
    counter("tarn_requests_unanswered_total", |t| t.counters.unanswered.get().into(),
        "Requests that closed their connection: malformed, unsupported, or rejected with acks=0."),
    counter("tarn_failed_logins_total", |t| t.counters.failed_logins.get().into(),
        "Failed SASL authentications."),
    gauge("tarn_connections_limit", |t| t.connections.total_max().into(),
        "Connection limit: max.connections, or fewer if the open file limit requires it."),
];

#[rustfmt::skip]
const LISTENERS: &[Metric<usize>] = &[
    gauge("tarn_connections", |open| (*open).into(), "Number of open connections."),
];

#[rustfmt::skip]
const BUDGETS: &[Metric<ByteBudget>] = &[
    gauge("tarn_budget_used_bytes", |budget| budget.used_bytes().into(),
        "Memory held by large requests or responses."),
    gauge("tarn_budget_limit_bytes", |budget| budget.limit_bytes().into(),
        "Effective queued.max.request.bytes or queued.max.response.bytes."),
];

#[rustfmt::skip]
const REFUSALS: &[Metric<Counter>] = &[
    counter("tarn_budget_refusals_total", |count| count.into(),
        "Connections, requests or parts of responses rejected because a limit was reached."),
];

impl Traffic {
    pub(super) fn collect(&self, scrape: &mut Scrape) {
        let counters = &*self.counters;
        let names = ROUTES.iter().map(|route| route.key.name());
        // Most APIs are never called, and each has two dozen series.
        let apis = names.zip(&counters.apis);
        let apis = apis.filter(|(_, api)| api.request_bytes.get() > 0);
        let rows = apis
            .clone()
            .map(|(name, api)| (labels([("api", name)]), api));
        scrape.add(APIS, rows);
        let errors = apis.flat_map(|(name, api)| {
            let errors = api.errors();
            errors.map(move |(error, n)| (labels([("api", name), ("error", &error)]), n))
        });
        scrape.add(ERRORS, errors);
        scrape.add_one(NODE, self);
        let open = self.connections.open_by_listener().into_iter();
        scrape.add(
            LISTENERS,
            open.map(|(name, n)| (labels([("listener", &name)]), n)),
        );
        let budget = |name| labels([("budget", name)]);
        let budgets = [
            (budget("requests"), &self.requests),
            (budget("responses"), &self.responses),
        ];
        scrape.add(BUDGETS, budgets);
        let refusals = [
            (budget("connections"), &self.connections.refused),
            (budget("requests"), &counters.requests_over_budget),
            (budget("responses"), &counters.responses_over_budget),
        ];
        scrape.add(REFUSALS, refusals);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_counts_each_error_once_and_no_code_is_out_of_bounds() {
        let api = ApiCounters::new();
        for response in [&[-1, 180, -1, i16::MAX, -2, i16::MIN][..], &[-1]] {
            response
                .iter()
                .copied()
                .map(ErrorCode)
                .for_each(api.error_counter());
        }
        let errors = api.errors().map(|(name, n)| format!("{name} {}", n.get()));
        let errors: Vec<_> = errors.collect();
        assert_eq!(errors, ["UNKNOWN_SERVER_ERROR 2", "180 1", "OTHER 1"]);
    }
}
