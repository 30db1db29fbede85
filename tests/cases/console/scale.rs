//! Runs `tests/console/scale.js` against a mirror of 10,000 partitions of another Tarn.

use std::time::Duration;

use serde_json::{Value, json};
use tarn_tests::ports::free_port;
use tarn_tests::tarn::Tarn;
use tarn_tests::{http, timing, wait};

use super::script::Browser;

#[test]
#[ignore = "takes minutes; part of the soak tests and of bin/bench.sh recovery"]
fn a_console_shows_ten_thousand_partitions() {
    let Some(browser) = Browser::install() else {
        return;
    };
    let (source, port) = (Tarn::start(), free_port());
    for index in 0..100 {
        let topic = format!("topic-{index:02}");
        source.cluster().create_topic(&topic, 100, json!({}));
    }
    let url = format!("http://127.0.0.1:{port}");
    let any_disk = ("mirror.check.min.disk.free.percent", "0");
    let mut tarn = Tarn::start_with(&[("console.listener", &url), any_disk]);
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    tarn.add_topics("m", "topic-.*");
    wait::until(Duration::from_secs(300), "a healthy mirror", || {
        let stream = http::connect(port).map_err(|e| e.to_string())?;
        let body = http::exchange(stream, "GET /api/v1/mirrors", &["Host: localhost"])?.body;
        let is_healthy = body.contains(r#""healthyPartitions":10000"#);
        is_healthy.then_some(()).ok_or(body)
    });
    let world = json!({"consoles": [format!("http://localhost:{port}/")]});
    browser.run("scale.js", &world, |_, operation, fields| match operation {
        "cpu" => json!(tarn.process().processor_time().as_secs_f64()),
        _ => {
            let (name, value) = (fields["name"].as_str(), fields["value"].as_f64());
            timing::report(name.unwrap(), value.unwrap());
            Value::Null
        }
    });
    tarn.check_healthy();
}
