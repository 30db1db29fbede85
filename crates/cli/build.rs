//! Finds the commit that `tarn --version` prints. A build outside a Git checkout can name it in
//! `TARN_COMMIT`.

use std::path::Path;
use std::process::Command;

/// Build scripts run in the directory of their crate.
const REPOSITORY: &str = "../..";

fn main() {
    println!("cargo:rerun-if-env-changed=TARN_COMMIT");
    let given = std::env::var("TARN_COMMIT").ok();
    let commit = given.filter(|it| !it.is_empty()).or_else(head);
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo:rustc-env=TARN_BUILD_COMMIT={commit}");
}

fn head() -> Option<String> {
    // Otherwise Git would report an unrelated repository that contains the unpacked sources.
    if !Path::new(REPOSITORY).join(".git").exists() {
        return None;
    }
    // The reflog covers a branch that is packed and so has no file yet.
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let path = Path::new(REPOSITORY).join(git(&["rev-parse", "--git-path", name])?);
        // Cargo treats a missing file as changed, and would rebuild every time.
        if path.exists() {
            println!("cargo:rerun-if-changed={}", path.display());
        }
    }
    git(&["rev-parse", "--short=10", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    let output = command.current_dir(REPOSITORY).args(arguments).output();
    let output = output.ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
