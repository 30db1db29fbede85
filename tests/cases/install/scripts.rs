//! The scripts that choose a build and run CI. Shell scripts stand in for the programs they start.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use tarn_tests::process::{self, Output, Scratch};

use super::{LIMIT, repository};

const WARNING: &str = "not for production";

/// A checkout that has some of the real scripts, and its own cache directory and `PATH`.
struct Checkout(Scratch);

impl Checkout {
    fn with(files: &[&str]) -> Checkout {
        let checkout = Checkout(Scratch::new("scripts"));
        for file in files {
            let text = fs::read_to_string(repository().join(file)).unwrap();
            checkout.write(file, &text);
        }
        checkout
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join("checkout").join(file)
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.path(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        // Another process writes the file. A descriptor of this process could be inherited by the
        // child of a concurrent case, and executing the file would then fail with ETXTBSY.
        let mut writer = Command::new("sh");
        writer.args(["-c", r#"printf %s "$1" > "$0""#]);
        writer.arg(&path).arg(text);
        super::succeed(writer);
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn script(&self, file: &str, body: &str) {
        self.write(file, &format!("#!/bin/sh\n{body}\n"));
    }

    fn run(&self, script: &str, arguments: &[&str]) -> Output {
        let inherited = std::env::var("PATH").unwrap();
        let path = format!("{}:{inherited}", self.path("tools").display());
        let mut command = Command::new(self.path(script));
        command
            .args(arguments)
            .env("PATH", path)
            .env("XDG_CACHE_HOME", self.0.path().join("cache"))
            .env_remove("CARGO_TARGET_DIR")
            .env_remove("TARN_BIN");
        process::run(command, LIMIT).unwrap()
    }
}

fn make_old(file: &Path) {
    let file = fs::File::open(file).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
}

#[test]
fn a_server_uses_the_best_build_and_warns_of_the_quickstart() {
    let checkout = Checkout::with(&["bin/tarn", "bin/program.sh"]);
    let server = || checkout.run("bin/tarn", &["server"]);
    checkout.script("tools/cargo", "exit 101");
    assert_eq!(server().code, 1);

    checkout.script("built", "echo quickstart");
    let build = "mkdir -p target/$3 && mv built target/$3/tarn";
    checkout.script("tools/cargo", build);
    // The second start must not build, because the build would fail.
    for _ in 0..2 {
        let output = server();
        assert_eq!(output.stdout, "quickstart\n", "{output:?}");
        assert!(output.stderr.contains(WARNING), "{output:?}");
    }
    assert_eq!(checkout.run("bin/tarn", &["mirror", "list"]).stderr, "");

    for profile in ["release", "optimized", "release"] {
        let program = format!("target/{profile}/tarn");
        checkout.script(&program, &format!("echo {profile}"));
        let output = server();
        assert_eq!(output.stdout.trim_end(), profile);
        assert_eq!(output.stderr, "");
        make_old(&checkout.path(&program));
    }
}

/// Its build prints `built NAME` for each source that is newer than the last build, as Cargo does.
fn checkout_for_ci() -> Checkout {
    let checkout = Checkout::with(&[".ci/run", "tests/install.sh"]);
    checkout.write(".ci/rust-toolchain.toml", "channel = \"1.0.0\"\n");
    checkout.write(".cargo/config.toml", "");
    checkout.script("tools/rustc", "echo rustc 1.0.0 first");
    checkout.script("bin/quickstart.sh", "");
    let test = r#"echo "tested $1"
        [ -z "$1" ] || exit 0
        mkdir -p target
        for file in src/*; do
          if [ ! -e target/built ] || [ "$file" -nt target/built ]; then echo "built $file"; fi
        done
        touch -d @1 src/* target/built
        test ! -e src/broken"#;
    checkout.script("bin/test.sh", test);
    checkout
}

#[test]
fn ci_builds_only_what_has_changed_and_runs_every_test() {
    let checkout = checkout_for_ci();
    let built = |arguments: &[&str], code: i32| {
        let output = checkout.run(".ci/run", arguments);
        assert_eq!(output.code, code, "{output:?}");
        assert_eq!(output.stdout.matches("tested ").count(), 3, "{output:?}");
        let lines = output.stdout.lines();
        Vec::from_iter(lines.filter_map(|line| line.strip_prefix("built src/"))).join(" ")
    };
    checkout.write("src/a", "1");
    checkout.write("src/b", "1");
    assert_eq!(built(&[], 0), "a b");

    // As in a fresh clone, only the time of `a` is new. Only the content of `b` is new.
    checkout.write("src/a", "1");
    checkout.write("src/b", "2");
    make_old(&checkout.path("src/b"));
    assert_eq!(built(&[], 0), "b");

    checkout.write("src/broken", "");
    assert_eq!(built(&[], 1), "broken");
    assert_eq!(built(&[], 1), "");
    fs::remove_file(checkout.path("src/broken")).unwrap();
    assert_eq!(built(&[], 0), "");

    assert_eq!(built(&["--cold"], 0), "a b");
    checkout.script("tools/rustc", "echo rustc 1.0.0 second");
    assert_eq!(built(&[], 0), "a b");
    checkout.write(".cargo/config.toml", "[build]");
    assert_eq!(built(&[], 0), "a b");
    assert!(!checkout.path("target").exists());
    assert_eq!(checkout.run(".ci/run", &["--colt"]).code, 2);
}
