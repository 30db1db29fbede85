//! A user ends a trial after the tutorial's setup, and follows `docs/remove.md`.

use super::{Installation, Machine, PAGE, page, read_doc};

const WARNING: &str = "Warning: The source is up, and this failover will stop its producers";
const KAFKA_STATE: &str = "\
tarn topic list $KAFKA
tarn topic config orders $KAFKA
tarn group list $KAFKA
tarn user list $KAFKA
tarn acl list $KAFKA
";
/// The console producer exits with 0 after an error, so the record is read back.
const WRITE: &str = "\
echo order-6 | kafka-console-producer.sh $SHOP_ON_KAFKA --topic orders
kafka-console-consumer.sh $SHOP_ON_KAFKA --topic orders --group billing --max-messages 3 \\
  --timeout-ms 60000
";

impl Machine {
    fn follow(&mut self, text: &str) {
        for step in page::steps(text) {
            self.run(&step, None);
        }
    }

    fn output_of(&mut self, commands: &str) -> String {
        let outcome = self.enter(&format!("{commands}\n"));
        outcome.unwrap_or_else(|output| panic!("{commands} fails:\n{output}"))
    }
}

/// The first line after those that name the clusters.
fn first_line(output: &str) -> &str {
    let names_cluster = |line: &&str| line.starts_with("Cluster: ") || line.starts_with("Source: ");
    let mut lines = output.lines().skip_while(names_cluster);
    lines.next().unwrap_or_default()
}

fn assert_each_tool_warns_of_the_fence(machine: &mut Machine) {
    for command in [
        "tarn mirror failover prod --all --dry-run",
        "tarn mirror failover prod --all --dry-run --full",
    ] {
        let output = machine.output_of(command);
        assert!(first_line(&output).starts_with(WARNING), "{output}");
        assert!(first_line(&output).contains("--fence=false"), "{output}");
    }
    let script = "kafka-mirrors.sh $TARN --remove --mirror prod --topic orders --dry-run";
    let output = machine.output_of(script);
    assert!(output.contains(WARNING), "{output}");
    let output = machine.output_of("tarn mirror failover prod --all --fence=false --dry-run");
    assert!(!output.contains(WARNING), "{output}");
}

/// Fences `payments` by mistake, and `orders` by repeating a failover that had no fence.
fn fence_by_mistake(machine: &mut Machine) {
    let script = "kafka-mirrors.sh $TARN --remove --mirror prod --topic payments";
    let output = machine.output_of(script);
    assert!(first_line(&output).starts_with(WARNING), "{output}");
    machine.output_of("tarn mirror failover prod --all --fence=false");
    let output = machine.output_of("tarn mirror failover prod --all --yes");
    assert!(
        first_line(&output).contains("stop its producers"),
        "{output}"
    );
    let plan = machine.output_of("tarn mirror delete prod --dry-run");
    let advice = "first: tarn mirror unfence prod --all";
    assert!(plan.contains(advice), "{plan}");
}

#[test(Long)]
fn removing_tarn_leaves_kafka_as_it_was() {
    let tutorial = read_doc(PAGE);
    let (clusters, rest) = tutorial.split_once("\n## 4. ").unwrap();
    let (mirror, _) = rest.split_once("\n## 5. ").unwrap();
    let removal = read_doc("remove.md");
    let (failover, cleanup) = removal.split_once("\n## 2. ").unwrap();
    let mut machine = Machine::new(&Installation::of_the_checkout());
    machine.follow(clusters);
    let before = machine.output_of(KAFKA_STATE);
    machine.follow(mirror);
    let with_mirror = machine.output_of(KAFKA_STATE);

    let error = machine.output_of("tarn mirror delete prod || true");
    let advice = &page::commands(failover)[0];
    assert!(error.contains(advice), "{error}");
    assert_each_tool_warns_of_the_fence(&mut machine);
    machine.output_of("tarn mirror failover prod orders --fence=false");
    assert_eq!(machine.output_of(KAFKA_STATE), with_mirror);
    fence_by_mistake(&mut machine);
    assert_ne!(machine.output_of(KAFKA_STATE), with_mirror);

    machine.follow(failover);
    machine.follow(cleanup);
    assert_eq!(machine.output_of(KAFKA_STATE), before);
    let received = machine.output_of(WRITE);
    assert!(received.contains("order-6"), "{received}");
    machine.output_of("kill $TARN_PID $KAFKA_PID\nwait");
    let log = machine.read("tarn.log");
    assert_eq!(log.matches("lifted the fence").count(), 1, "{log}");
}
