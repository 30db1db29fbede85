//! After the tutorial's setup, a user follows `docs/remove.md` or `docs/migration.md`.

use super::{Installation, Machine, PAGE, page, read_doc};

const WARNING: &str = "Warning: The source is up, and this failover will stop its producers";
const KAFKA_STATE: &str = "\
tarn topic list $KAFKA
tarn topic config orders $KAFKA
tarn group list $KAFKA
tarn user list $KAFKA
tarn acl list $KAFKA
";
const MIRROR_AGAIN: &str = "\
tarn topic delete orders payments --yes
tarn mirror apply prod.yaml
tarn mirror check prod --wait 1h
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

/// A machine that has followed the tutorial until it mirrors, and Kafka's state before that.
fn mirroring_machine() -> (Machine, String) {
    let tutorial = read_doc(PAGE);
    let (clusters, rest) = tutorial.split_once("\n## 4. ").unwrap();
    let (mirror, _) = rest.split_once("\n## 5. ").unwrap();
    let mut machine = Machine::new(&Installation::of_the_checkout());
    machine.follow(clusters);
    let before = machine.output_of(KAFKA_STATE);
    machine.follow(mirror);
    (machine, before)
}

#[test(Long)]
fn removing_tarn_leaves_kafka_as_it_was() {
    let (mut machine, before) = mirroring_machine();
    let with_mirror = machine.output_of(KAFKA_STATE);

    let error = machine.output_of("kafka-mirrors.sh $TARN --delete --mirror prod || echo rejected");
    assert!(error.contains("rejected"), "{error}");
    let output = machine.output_of("tarn mirror delete prod");
    assert!(output.contains("End the copy of 2 topics"), "{output}");
    assert_eq!(machine.output_of(KAFKA_STATE), with_mirror);
    machine.output_of(MIRROR_AGAIN);

    assert_each_tool_warns_of_the_fence(&mut machine);
    machine.output_of("tarn mirror failover prod orders --fence=false");
    assert_eq!(machine.output_of(KAFKA_STATE), with_mirror);
    fence_by_mistake(&mut machine);
    assert_ne!(machine.output_of(KAFKA_STATE), with_mirror);

    machine.follow(&read_doc("remove.md"));
    assert_eq!(machine.output_of(KAFKA_STATE), before);
    let received = machine.output_of(WRITE);
    assert!(received.contains("order-6"), "{received}");
    machine.output_of("kill $TARN_PID $KAFKA_PID\nwait");
    let log = machine.read("tarn.log");
    assert_eq!(log.matches("lifted the fence").count(), 1, "{log}");
}

#[test(Long)]
fn a_migration_has_no_problem_and_keeps_its_fences() {
    let (mut machine, _) = mirroring_machine();
    let page = read_doc("migration.md");
    let (first_team, end) = page.split_once("\n## 4. ").unwrap();
    machine.follow(first_team);
    machine.output_of("echo paid | kafka-console-producer.sh $SHOP_ON_TARN --topic payments");
    let check = machine.output_of("tarn mirror check prod");
    let (_, fences) = check.split_once("\nWARN fences").expect(&check);
    assert!(fences.contains("Keep the fence"), "{check}");
    assert!(!fences.contains("unfence"), "{check}");
    let status = machine.output_of("tarn mirror status prod");
    for words in [
        "is up to date with its source. 1 topic has moved to this cluster",
        "No action is needed",
        "tarn mirror delete prod",
        "tarn mirror unfence prod payments",
        "Mirror prod: healthy",
    ] {
        assert!(status.contains(words), "{words}:\n{status}");
    }

    machine.output_of("tarn mirror promote prod orders");
    let fenced = machine.output_of(KAFKA_STATE);
    let plan = machine.output_of("tarn mirror delete prod --dry-run");
    for words in [
        "may lack records of 1 topic that Tarn has: payments",
        "Leave 2 topics fenced",
        "The archive",
    ] {
        assert!(plan.contains(words), "{words}:\n{plan}");
    }
    machine.follow(end);
    assert_eq!(machine.output_of(KAFKA_STATE), fenced);
    machine.output_of("kill $TARN_PID $KAFKA_PID\nwait");
}
