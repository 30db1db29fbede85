//! Owns finding the jars of real Kafkas in the shared cache and compiling the Java sources of the
//! tests once. Fetching is `bin/fetch-kafka.sh`.

use std::env;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{LazyLock, Once, OnceLock};

/// The Kafka that serves as source, oracle and client unless a case says otherwise.
pub const KAFKA_CURRENT: &str = "4.3.1";
/// The metadata shell of that version, which has jars of its own.
pub const METADATA_SHELL: &str = "shell-4.3.1";
/// MirrorMaker 2 and the Connect worker of the current Kafka.
pub const MIRROR_MAKER: &str = "mirrormaker-4.3.1";

/// The classes of `tests/java` that every JVM has on its class path.
const COMMON_CLASSES: [&str; 3] = ["Driver", "KafkaHost", "KafkaNode"];

/// Settings that make short JVM runs start fast.
pub const JVM_FAST: [&str; 10] = [
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    // A method that rarely runs costs more to compile than to interpret. With the value 5, a broker
    // under load spends a third of its time in the interpreter.
    "-XX:CompileThresholdScaling=2",
    "-XX:+UnlockDiagnosticVMOptions",
    // Relocating the class archive would copy most of its pages.
    "-XX:ArchiveRelocationMode=0",
    "-XX:-BytecodeVerificationRemote",
    // Below this size, loading classes causes no full garbage collection.
    "-XX:MetaspaceSize=256m",
    "-XX:-UsePerfData",
    "-Xshare:auto",
    "-Djava.net.preferIPv4Stack=true",
];

fn cache() -> PathBuf {
    env::var_os("TARN_KAFKA_CACHE")
        .map(PathBuf::from)
        .unwrap_or_else(|| {
            let home = env::var_os("XDG_CACHE_HOME")
                .map(PathBuf::from)
                .unwrap_or_else(|| {
                    PathBuf::from(
                        env::var_os("HOME").expect("HOME or TARN_KAFKA_CACHE must be set"),
                    )
                    .join(".cache")
                });
            home.join("tarn/kafka")
        })
}

/// The class path of one version, followed by the compiled test classes.
///
/// # Panics
/// When the version is not in the cache: the text says what to run.
#[must_use]
pub fn class_path(version: &str) -> String {
    format!("{}/*:{}", libs(version).display(), classes().display())
}

/// Whether the jars of one version are in the cache.
#[must_use]
pub fn are_there(version: &str) -> bool {
    cache().join(version).join("complete").exists()
}

/// The folder with the jars of one version.
///
/// # Panics
/// When the version is not in the cache.
#[must_use]
pub fn libs(version: &str) -> PathBuf {
    let home = cache().join(version);
    assert!(
        are_there(version),
        "the jars of kafka {version} are not in {}: run bin/fetch-kafka.sh {version}",
        cache().display()
    );
    home.join("libs")
}

/// The directory of the compiled [`COMMON_CLASSES`].
fn classes() -> &'static Path {
    static CLASSES: OnceLock<PathBuf> = OnceLock::new();
    CLASSES.get_or_init(|| {
        let jars = format!("{}/*", libs(KAFKA_CURRENT).display());
        compile(&COMMON_CLASSES, &jars)
    })
}

/// Compiles the files of `tests/java` that have these classes, and returns the directory of the
/// result. The cache keeps the directory under the hash of the sources and the class path.
///
/// # Panics
/// If a file does not compile.
#[must_use]
pub fn compile(names: &[&str], class_path: &str) -> PathBuf {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("java");
    let files = Vec::from_iter(
        names
            .iter()
            .map(|name| sources.join(format!("{name}.java"))),
    );
    let mut hash = DefaultHasher::new();
    class_path.hash(&mut hash);
    for file in &files {
        fs::read(file)
            .unwrap_or_else(|e| panic!("{}: {e}", file.display()))
            .hash(&mut hash);
    }
    let home = cache().join(format!("classes-{:016x}", hash.finish()));
    if home.exists() {
        return home;
    }
    let work = tempfile::Builder::new()
        .prefix(".classes-")
        .tempdir_in(cache())
        .expect("folder for classes");
    let output = Command::new("javac")
        .args(JVM_FAST.map(|option| format!("-J{option}")))
        .args(["-nowarn", "-Xlint:none", "-proc:none", "-cp", class_path])
        // Kafka 2.x runs on an older Java.
        .args(["--release", "17"])
        // Without a source path, javac would also compile the sources that a jar contains.
        .arg("-sourcepath")
        .arg(work.path())
        .arg("-d")
        .arg(work.path())
        .args(&files)
        .output()
        .expect("javac runs (a JDK 25 or newer is needed)");
    assert!(
        output.status.success(),
        "javac failed on {names:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    // Losing the race against another case is fine: the content is the same.
    fs::rename(work.path(), &home).ok();
    home
}

/// The arguments with which a [`java`] command of `version` runs the class `name` of `tests/java`.
/// The arguments of the program follow them.
///
/// # Panics
/// If the class does not compile.
#[must_use]
pub fn program(version: &str, name: &str) -> Vec<String> {
    if COMMON_CLASSES.contains(&name) {
        return vec![name.to_owned()];
    }
    let jars = class_path(version);
    let classes = compile(&[name], &jars);
    let with_program = format!("{jars}:{}", classes.display());
    vec!["-cp".to_owned(), with_program, name.to_owned()]
}

/// A `java` command with the class path of `version` and a heap of at most `heap_mb` megabytes,
/// logging to its standard error.
#[must_use]
pub fn java(version: &str, heap_mb: u32, logging: &Logging) -> Command {
    let mut command = Command::new(java_of(version));
    command
        .args(JVM_FAST)
        .args(huge_pages_option())
        .args(class_archive_option(version))
        .arg(format!("-Xmx{heap_mb}m"))
        .args(logging.options())
        .args(["-cp", &class_path(version)]);
    command
}

/// The Java that runs `version`. See `tests/old-java.sh`.
fn java_of(version: &str) -> &'static str {
    static OLD_JAVA: LazyLock<String> = LazyLock::new(|| {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("old-java.sh");
        let output = Command::new(script).output().expect("old-java.sh runs");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{errors}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    });
    if version.starts_with("2.") {
        &OLD_JAVA
    } else {
        "java"
    }
}

/// Huge pages save page faults. Where the kernel has none, the option makes a JVM print a warning.
fn huge_pages_option() -> Option<&'static str> {
    let modes = fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled").ok()?;
    (!modes.contains("[never]")).then_some("-XX:+UseTransparentHugePages")
}

/// The class data sharing archive of the current Kafka, which fits only the JVM that made it.
fn class_archive() -> &'static Path {
    static ARCHIVE: OnceLock<PathBuf> = OnceLock::new();
    ARCHIVE.get_or_init(|| {
        let version = Command::new("java").arg("-version").output();
        let mut hash = DefaultHasher::new();
        version.expect("java runs").stderr.hash(&mut hash);
        libs(KAFKA_CURRENT).hash(&mut hash);
        libs(KAFKA_CURRENT).with_file_name(format!("classes-{:016x}.jsa", hash.finish()))
    })
}

fn class_archive_option(version: &str) -> Option<String> {
    let is_there = version == KAFKA_CURRENT && class_archive().exists();
    is_there.then(|| format!("-XX:SharedArchiveFile={}", class_archive().display()))
}

/// Makes the archive unless it exists. It nearly halves the CPU time that a broker needs to start.
/// `run_broker` gets the JVM option with which a broker lists the classes that it loads.
pub(crate) fn prepare_class_archive(run_broker: impl FnOnce(&str)) {
    static PREPARED: Once = Once::new();
    PREPARED.call_once(|| {
        if class_archive().exists() {
            return;
        }
        let work = tempfile::tempdir_in(cache()).expect("a directory for the archive");
        let [list, archive] = ["list", "archive"].map(|name| work.path().join(name));
        run_broker(&format!("-XX:DumpLoadedClassList={}", list.display()));
        let output = Command::new("java")
            .args(["-Xshare:dump", "-XX:+UseSerialGC"])
            .arg(format!("-XX:SharedClassListFile={}", list.display()))
            .arg(format!("-XX:SharedArchiveFile={}", archive.display()))
            .args(["-cp", &format!("{}/*", libs(KAFKA_CURRENT).display())])
            .output()
            .expect("java runs");
        // Without the archive the cases are only slower.
        if !output.status.success() || fs::rename(archive, class_archive()).is_err() {
            eprintln!("cannot make the class archive: {output:?}");
        }
    });
}

/// What Kafka's own start scripts give to every JVM.
const JVM_OF_KAFKAS_SCRIPTS: [&str; 6] = [
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Djava.awt.headless=true",
];

/// As [`java`], for what runs long and is measured: the compilers and the collector that Kafka's
/// own start scripts choose.
#[must_use]
pub fn java_full(version: &str, heap_mb: u32, logging: &Logging) -> Command {
    let mut command = Command::new(java_of(version));
    command
        .args(JVM_OF_KAFKAS_SCRIPTS)
        .arg(format!("-Xmx{heap_mb}m"))
        .args(logging.options())
        .args(["-cp", &class_path(version)]);
    command
}

/// Configuration files for the two logging libraries that Kafka used over the years.
#[derive(Debug)]
pub struct Logging {
    log4j1: PathBuf,
    log4j2: PathBuf,
}

impl Logging {
    /// Writes the files into `dir`; `level` is a log4j level such as `INFO`.
    ///
    /// # Panics
    /// When they cannot be written.
    #[must_use]
    pub fn write(dir: &Path, level: &str) -> Self {
        let logging = Self {
            log4j1: dir.join("log4j.properties"),
            log4j2: dir.join("log4j2.properties"),
        };
        let v1 = format!(
            "log4j.rootLogger={level}, out\n\
             log4j.appender.out=org.apache.log4j.ConsoleAppender\n\
             log4j.appender.out.target=System.err\n\
             log4j.appender.out.layout=org.apache.log4j.PatternLayout\n\
             log4j.appender.out.layout.ConversionPattern=%d %p %c{{1}} %m%n\n"
        );
        // Without `%ex`, Log4j 2 looks up the jar of every frame of a stack trace.
        let v2 = format!(
            "rootLogger.level={level}\n\
             rootLogger.appenderRef.out.ref=OUT\n\
             appender.out.type=Console\n\
             appender.out.name=OUT\n\
             appender.out.target=SYSTEM_ERR\n\
             appender.out.layout.type=PatternLayout\n\
             appender.out.layout.pattern=%d %p %c{{1}} %m%n%ex\n"
        );
        fs::write(&logging.log4j1, v1).expect("log4j.properties");
        fs::write(&logging.log4j2, v2).expect("log4j2.properties");
        logging
    }

    fn options(&self) -> [String; 2] {
        [
            format!("-Dlog4j.configuration=file:{}", self.log4j1.display()),
            format!("-Dlog4j2.configurationFile={}", self.log4j2.display()),
        ]
    }
}
