//! The tarball, the Debian package, the image and `cargo install`, each used outside the checkout.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use serde_json::json;
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Scratch};
use tarn_tests::tarn::program;
use tarn_tests::{raw, wait};

use super::machine::{Login, Machine};
use super::{LIMIT, VERSION, network, repository, stop, strings, succeed, yaml_documents};
use crate::fixture::sample_topic;
use crate::recovery::runbook::tutorial::{self, Installation};

const NOBODY: &str = "65534";
/// Enough for a build from nothing on a heavily loaded machine.
const BUILD_LIMIT: Duration = Duration::from_secs(3 * 3600);

struct Packages {
    tarball: PathBuf,
    deb: PathBuf,
}

fn package_command(binary: &Path, directory: &Path) -> Command {
    let mut command = Command::new(repository().join("bin/package.sh"));
    command.env("TARN_BIN", binary).arg(directory);
    command
}

/// Built once for all cases, from the binary under test.
fn packages() -> &'static Packages {
    static BUILT: OnceLock<Packages> = OnceLock::new();
    BUILT.get_or_init(|| {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("packages");
        let printed = succeed(package_command(&program(), &directory));
        let mut check = Command::new("sha256sum");
        check.args(["--check", "SHA256SUMS"]).current_dir(directory);
        succeed(check);
        let (tarball, deb) = printed.trim_end().split_once('\n').unwrap();
        Packages {
            tarball: tarball.into(),
            deb: deb.into(),
        }
    })
}

fn install_deb(machine: &Machine) -> String {
    let deb = machine.upload(&packages().deb);
    machine.as_root(&format!("dpkg --no-triggers --install {deb}"))
}

/// The rest of the line of the Dockerfile that starts with `word`.
pub(super) fn dockerfile(word: &str) -> String {
    let text = fs::read_to_string(repository().join("config/docker/Dockerfile")).unwrap();
    let mut lines = text.lines().map(str::trim_start);
    let rest = lines.find_map(|line| line.strip_prefix(word)).expect(word);
    rest.trim_end_matches(" && \\").to_owned()
}

/// A machine that is set up as the Dockerfile sets up the image.
pub(super) fn image() -> Option<Machine> {
    assert_eq!(dockerfile("ARG VERSION="), VERSION);
    let machine = Machine::new()?;
    for program in ["groupadd ", "useradd "] {
        machine.as_root(&format!("{program}{}", dockerfile(program)));
    }
    install_deb(&machine);
    machine.as_root(&format!("chmod {}", dockerfile("chmod ")));
    Some(machine)
}

/// Mirrors a topic from Kafka with the installed `tarn`, fails over and writes to it.
fn mirror_and_fail_over(machine: &Machine, tarn: &str, port: u16) -> String {
    let (source, bootstrap) = (Kafka::shared(), format!("localhost:{port}"));
    let login = Login::new(NOBODY, "/").with("TARN_BOOTSTRAP_SERVER", &bootstrap);
    let mirror = |line: &str| machine.shell(&login, &format!("{tarn} mirror {line}"));
    let topic = sample_topic(source, "installed", 1, 100);
    mirror(&format!("create prod --source {}", source.bootstrap()));
    mirror(&format!("add prod {topic}"));
    let expected = source.cluster().consume(&topic, 0, false);
    wait::until(LIMIT, "the records are mirrored", || {
        match raw::consume(port, &raw::Topic::Name(topic.clone()), 0, false) {
            Ok(records) if records == expected => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(mirror("status prod").contains("prod"));
    mirror("failover prod --all --yes");
    let destination = Cluster { bootstrap };
    destination.produce(&topic, json!([{"value": "after"}]), json!({}));
    assert_eq!(destination.consume(&topic, 0, false).len(), 101);
    topic
}

/// Runs `tarn server` without a file and without privileges, through a failover.
fn serve_as_nobody(machine: &Machine, tarn: &str) {
    let port = free_port();
    let listeners = format!("PLAINTEXT://localhost:{port}");
    let login = Login::new(NOBODY, "/tmp").with("KAFKA_LISTENERS", &listeners);
    let node = machine.start(&login, &[tarn, "server"]);
    mirror_and_fail_over(machine, tarn, port);
    stop(node);
}

#[test]
fn the_tarball_mirrors_and_fails_over_without_privileges() {
    let Some(machine) = Machine::new() else {
        return;
    };
    let tarball = machine.upload(&packages().tarball);
    machine.as_root(&format!("install -d -o {NOBODY} /opt"));
    machine.shell(&Login::new(NOBODY, "/opt"), &format!("tar -xf {tarball}"));
    let home = format!("/opt/tarn-{VERSION}");
    let run = |line: &str| machine.shell(&Login::new(NOBODY, &home), line);
    run("test -s config/server.properties -a -s LICENSE -a -s docs/install.md");
    run("test ! -e docs/development");
    run("cd config/tutorial && test -x create-credentials.sh -a -s tarn-server.properties");
    run("test -s licenses/tokio-1.*/LICENSE -a -s licenses/zstd-sys-*/zstd/LICENSE");
    assert!(run("cat licenses/INDEX").contains("\nrustls v"));
    assert!(!run("readelf --sections bin/tarn").contains(".symtab"));
    assert!(run("source completions/bash/tarn; complete -p tarn").contains("_tarn"));
    for script in ["kafka-mirrors.sh", "kafka-cluster-mirrors.sh"] {
        let version = run(&format!("bin/{script} --version"));
        assert!(version.ends_with(&format!("(tarn {VERSION})\n")));
    }
    serve_as_nobody(&machine, &format!("{home}/bin/tarn"));
}

#[test]
fn the_debian_package_runs_as_its_user_and_keeps_config_and_data() {
    const CONFIG: &str = "/etc/tarn/server.properties";
    let Some(machine) = Machine::new() else {
        return;
    };
    // As on a disk that was mounted first.
    machine.as_root("mkdir -p /var/lib/tarn/lost+found");
    assert!(install_deb(&machine).contains("systemctl enable --now tarn"));
    assert_eq!(machine.as_root("dpkg --verify tarn"), "");
    let owners = machine.as_root("stat -c '%U:%G %a' /etc/tarn /var/lib/tarn");
    assert_eq!(owners, "root:tarn 750\ntarn:tarn 700\n");
    machine.as_root("test -s /usr/share/bash-completion/completions/tarn");
    machine.as_root("test -x /usr/share/tarn/config/tutorial/create-credentials.sh");
    machine.as_root("test -s /usr/share/tarn/licenses/tokio-1.*/LICENSE");

    let (port, controller) = (free_port(), free_port());
    let edit = format!("sed -i 's/:9094/:{port}/; s/:9095/:{controller}/' {CONFIG}");
    machine.as_root(&edit);
    let unit = machine.as_root("cat /lib/systemd/system/tarn.service");
    let setting = |name| unit.lines().find_map(|it| it.strip_prefix(name)).unwrap();
    let login = Login::new(setting("User="), setting("WorkingDirectory="));
    let command: Vec<&str> = setting("ExecStart=").split(' ').collect();
    let node = machine.start(&login, &command);
    let topic = mirror_and_fail_over(&machine, "tarn", port);

    // An upgrade replaces the binary under the running node.
    assert!(install_deb(&machine).contains("systemctl restart tarn"));
    raw::api_versions(port).unwrap();
    stop(node);
    let node = machine.start(&login, &command);
    let bootstrap = format!("localhost:{port}");
    assert_eq!(Cluster { bootstrap }.consume(&topic, 0, false).len(), 101);
    stop(node);

    machine.as_root("dpkg --no-triggers --purge tarn");
    machine.as_root("test ! -e /usr/bin/tarn -a ! -e /etc/tarn");
    machine.as_root(&format!("test -d /var/lib/tarn/{topic}-0"));
}

#[test]
fn packaging_rejects_a_binary_that_is_not_tarn() {
    let scratch = Scratch::new("package");
    let directory = scratch.path().join("dist");
    for binary in ["/bin/true", "/no/such/file"] {
        let output = process::run(package_command(binary.as_ref(), &directory), LIMIT).unwrap();
        assert_eq!(output.code, 1, "{output:?}");
        assert!(output.stderr.contains(binary) && !directory.exists());
    }
}

#[test]
fn the_compose_service_starts_with_the_command_of_the_image() {
    let Some((network, mut machine)) = network(1).zip(image()) else {
        return;
    };
    machine.network = Some(network.launcher(1));
    let hosts = format!("127.0.0.1 localhost\n{} tarn\n", network.address(1));
    machine.write("/etc/hosts", hosts);
    let text = fs::read_to_string(repository().join("config/docker/compose.yaml")).unwrap();
    let service = &yaml_documents(&text)[0]["services"]["tarn"];
    assert_eq!(service["image"], format!("tarn:{VERSION}"));
    let user = dockerfile("USER ");
    let mut login = Login::new(user.split(':').next().unwrap(), &dockerfile("WORKDIR "));
    for (name, value) in service["environment"].as_object().unwrap() {
        login = login.with(name, value.as_str().unwrap());
    }
    let parts = ["ENTRYPOINT ", "CMD "].map(|it| dockerfile(it).parse().unwrap());
    let node = machine.start(&login, &[strings(&parts[0]), strings(&parts[1])].concat());
    machine.shell(&login, "tarn mirror list; tarn mirror list -b tarn:19094");
    // A published port is forwarded to the container's address, not to its loopback.
    raw::api_versions_of((network.address(1), 9094).into()).unwrap();
    assert!(!node.output().contains("unknown config"));
    stop(node);
    let volume = dockerfile("VOLUME ");
    assert!(strings(&service["volumes"])[0].ends_with(&volume));
    machine.as_root(&format!("test -s {volume}/tarn-data/meta.properties"));
}

fn assert_is_this_commit(machine: &Machine, tarn: &str) {
    let mut git = Command::new("git");
    git.args(["rev-parse", "--short=10", "HEAD"]);
    let version = machine.as_root(&format!("{tarn} --version"));
    assert!(version.ends_with(&succeed(git)), "{version}");
}

#[test]
#[ignore = "needs an optimized build"]
fn the_optimized_packages_run_the_tutorial() {
    let Some(machine) = Machine::new() else {
        return;
    };
    let scratch = Scratch::new("optimized-packages");
    let mut package = Command::new(repository().join("bin/package.sh"));
    package.arg(scratch.path());
    package.env_remove("TARN_BIN").env_remove("TARN_COMMIT");
    let output = process::run(package, BUILD_LIMIT).unwrap();
    assert_eq!(output.code, 0, "{}", output.stderr);
    let (tarball, deb) = output.stdout.trim_end().split_once('\n').unwrap();

    let tarball = machine.upload(tarball.as_ref());
    machine.as_root(&format!("install -d /opt; tar -xf {tarball} -C /opt"));
    let deb = machine.upload(deb.as_ref());
    machine.as_root(&format!("dpkg --no-triggers --install {deb}"));
    let home = format!("/opt/tarn-{VERSION}");
    let installations = [
        (format!("{home}/bin/tarn"), format!("{home}/config")),
        ("/usr/bin/tarn".into(), "/usr/share/tarn/config".into()),
    ];
    for (tarn, samples) in installations {
        assert_is_this_commit(&machine, &tarn);
        tutorial::follow(&Installation {
            tarn: machine.path(&tarn),
            samples: machine.path(&samples),
        });
    }
}

#[test]
#[ignore = "needs a release build from nothing"]
fn cargo_install_from_git_mirrors_and_fails_over() {
    let Some(machine) = Machine::new() else {
        return;
    };
    let scratch = Scratch::new("cargo-install");
    let url = format!("file://{}", repository().canonicalize().unwrap().display());
    let mut cargo = Command::new("cargo");
    cargo.args([
        "install", "--locked", "--git", &url, "tarn-cli", "--root", ".",
    ]);
    cargo.args(["--config", "profile.release.strip=true"]);
    cargo.current_dir(scratch.path());
    cargo
        .env_remove("CARGO_TARGET_DIR")
        .env_remove("TARN_COMMIT");
    let output = process::run(cargo, BUILD_LIMIT).unwrap();
    assert_eq!(output.code, 0, "{}", output.stderr);

    let tarn = machine.upload(&scratch.path().join("bin/tarn"));
    assert_is_this_commit(&machine, &tarn);
    serve_as_nobody(&machine, &tarn);
    tutorial::follow(&Installation {
        tarn: machine.path(&tarn),
        samples: repository().join("config"),
    });
}
