//! Reads passwords from a terminal, stdin, a file or the environment. No error quotes its input.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use ::console::Term;
use tarn_security::{Secret, input};

use super::session::usage;
use crate::error::CliError;
use crate::literals::warn_of_password;

#[derive(Debug, clap::Args)]
pub(crate) struct PasswordSource {
    /// Read the password from this file. By default it is prompted for, or read from stdin.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Read the password from this environment variable.
    #[arg(long, value_name = "VARIABLE", conflicts_with = "password_file")]
    password_env: Option<String>,
}

impl PasswordSource {
    /// On a terminal, the answers to all `prompts` must be the same.
    pub(super) fn read(&self, prompts: &[&str]) -> Result<Secret, CliError> {
        let text = match (&self.password_file, &self.password_env) {
            (Some(path), _) => File::open(path)
                .and_then(input::read_value)
                .map_err(|error| unreadable("--password-file", &error))?,
            (_, Some(name)) => std::env::var(name)
                .map_err(|_| usage("The variable of --password-env is not set, or not UTF-8"))?,
            _ if io::stdin().is_terminal() => prompt(prompts)?,
            _ => input::read_value(io::stdin()).map_err(|error| unreadable("stdin", &error))?,
        };
        let password = text.trim_end_matches(['\r', '\n']);
        if password.is_empty() || password.contains(char::is_control) {
            return Err(usage(
                "The password must be one line of text, and not empty",
            ));
        }
        Ok(Secret::new(password))
    }
}

fn prompt(prompts: &[&str]) -> Result<String, CliError> {
    let mut answers = Vec::new();
    for prompt in prompts {
        eprint!("{prompt}: ");
        answers.push(
            Term::stderr()
                .read_secure_line()
                .map_err(CliError::failed)?,
        );
    }
    answers.dedup();
    let [password] = answers
        .try_into()
        .map_err(|_| usage("The passwords differ"))?;
    Ok(password)
}

fn unreadable(name: &str, error: &io::Error) -> CliError {
    usage(format!("Cannot read {name}: {error}"))
}

/// Reads `NAME=PASSWORD` lines. A password has no escapes, and an ambiguous one is rejected.
pub(super) fn read_users(path: &Path) -> Result<BTreeMap<String, Secret>, CliError> {
    let file = path.display().to_string();
    let text = input::read_text(path).map_err(|error| unreadable(&file, &error))?;
    let mut users = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines()) {
        if line.trim().is_empty() || line.trim_start().starts_with('#') {
            continue;
        }
        input::check(line).map_err(|error| usage(format!("{file}:{number}: {error}")))?;
        let (name, password) = line.trim_start().split_once('=').unwrap_or_default();
        let is_name = |c: char| c.is_alphanumeric() || "._-@/+$".contains(c);
        let is_quoted = |quote| password.starts_with(quote) && password.ends_with(quote);
        let problem = if name.is_empty() || !name.chars().all(is_name) || password.is_empty() {
            "expected NAME=PASSWORD, with only letters, digits and ._-@/+$ in the name"
        } else if password != password.trim() || password.contains(char::is_control) {
            "the password has a control character, or white space around it"
        } else if is_quoted('"') || is_quoted('\'') {
            "the password is in quotes. Remove them, or use tarn user create if they belong to it"
        } else if users
            .insert(name.to_owned(), Secret::new(password))
            .is_some()
        {
            "an earlier line has the same user"
        } else {
            warn_of_password(&format!("{file}:{number}"), password);
            continue;
        };
        return Err(usage(format!("{file}:{number}: {problem}")));
    }
    if users.is_empty() {
        return Err(usage(format!("{file} has no users")));
    }
    Ok(users)
}
