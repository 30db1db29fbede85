//! `tarn mirror setup`, and the mirror configs that the commands obey.

mod advertised;
mod gap;
mod guide;
mod policy;
mod replicas;

use std::fs;
use std::process::Command;

use serde_json::Value;
use tarn_tests::process::{self, Output};
use tarn_tests::sasl::{SCRAM_MODULE, set_scram_user};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{Tarn, program};

use crate::fixture::SOON;
use crate::security::AUTHORIZER;
use crate::security::acls::PASSWORD;

/// For a node with the listener `USERS`. The harness keeps its anonymous listener.
fn secured(settings: Settings) -> Settings {
    let jaas = format!("{SCRAM_MODULE} required;");
    settings
        .set("sasl.enabled.mechanisms", "SCRAM-SHA-512")
        .set("listener.name.users.scram-sha-512.sasl.jaas.config", jaas)
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:ANONYMOUS;User:admin")
        .set("offsets.topic.num.partitions", 2)
        .set("transaction.state.log.num.partitions", 2)
}

fn secured_node() -> Settings {
    secured(Settings::default().listener("USERS", "SASL_PLAINTEXT"))
}

fn login(user: &str) -> [(&'static str, String); 3] {
    let jaas = format!("{SCRAM_MODULE} required username=\"{user}\" password=\"{PASSWORD}\";");
    [
        ("security.protocol", "SASL_PLAINTEXT".into()),
        ("sasl.mechanism", "SCRAM-SHA-512".into()),
        ("sasl.jaas.config", jaas),
    ]
}

/// A secured Tarn, and the shell and the files of its administrator.
struct Standby {
    tarn: Tarn,
    address: String,
}

impl Standby {
    fn start() -> Standby {
        let settings = secured_node()
            .set("mirror.check.min.disk.free.percent", 0)
            .set("archive.local.min.free.percent", 0);
        let standby = Standby {
            tarn: Tarn::start_with(&settings.pairs()),
            address: settings.bootstrap("USERS"),
        };
        set_scram_user(standby.tarn.port(), "admin", PASSWORD);
        standby.write_login("tarn.properties", "admin");
        standby.write_login("source-admin.properties", "admin");
        standby.write_login("mirror.properties", "mirror");
        standby.write("users.txt", &format!("shop={PASSWORD}\n"));
        standby
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.tarn.dir().join(file), text).unwrap();
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.tarn.dir().join(file)).unwrap()
    }

    fn write_login(&self, file: &str, user: &str) {
        let lines = login(user).map(|(key, value)| format!("{key}={value}\n"));
        self.write(file, &lines.concat());
    }

    fn shell(&self, script: &str) -> Output {
        let mut command = Command::new("bash");
        command
            .args(["-ec", &format!("tarn() {{ \"$TARN\" \"$@\"; }}\n{script}")])
            .env("TARN", program())
            .env("TARN_BOOTSTRAP_SERVER", &self.address)
            .env("TARN_COMMAND_CONFIG", "tarn.properties")
            .current_dir(self.tarn.dir());
        let output = process::run(command, SOON * 8).unwrap();
        println!("$ {script}\n{}{}", output.stderr, output.stdout);
        assert!(!format!("{output:?}").contains(PASSWORD));
        output
    }

    #[track_caller]
    fn exits(&self, code: i32, script: &str) -> Output {
        let output = self.shell(script);
        assert_eq!(output.code, code, "{script}");
        output
    }

    #[track_caller]
    fn json(&self, code: i32, command: &str) -> Value {
        serde_json::from_str(&self.exits(code, &format!("{command} --json")).stdout).unwrap()
    }

    fn verdict(&self) -> Value {
        let status = crate::subcommands::json(&self.tarn, "status prod");
        status["mirrors"][0]["verdict"].clone()
    }
}
