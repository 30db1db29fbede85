//! What references give, and every way out of the allowed directories.

use std::os::unix::fs::symlink;

use super::*;

struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Folder {
        let folder = Folder(tempfile::tempdir().unwrap());
        let at = |name| folder.0.path().join(name);
        for dir in ["open", "open-not", "open/data"] {
            fs::create_dir(at(dir)).unwrap();
        }
        for file in ["open/a", "open/own", "open/data/log", "open-not/a"] {
            fs::write(at(file), "k=first\nk=hunter2\nagain=${env:PATH}").unwrap();
        }
        fs::write(at("open/whole"), "a\nb").unwrap();
        fs::write(at("open/broken"), "k=\\uhunter2").unwrap();
        fs::write(
            at("open/large"),
            vec![b'k'; input::FILE_BYTES_MAX as usize + 1],
        )
        .unwrap();
        symlink(at("open-not/a"), at("open/out")).unwrap();
        symlink(at("open/own"), at("open/alias")).unwrap();
        symlink(at("open/a"), at("open/in")).unwrap();
        folder
    }

    /// `@` stands for this folder.
    fn text(&self, text: &str) -> String {
        text.replace('@', self.0.path().to_str().unwrap())
    }

    fn resolve(&self, value: &str) -> Result<String, String> {
        let file = [
            (OWN_PATHS, "@"),
            (REMOTE_PATHS, "@/open"),
            (REMOTE_VARIABLES, "PATH,TARN_NOT_SET"),
            ("ssl.key.password", "${file:@/open/own:k}"),
            ("config.providers", "f,env"),
            (
                "config.providers.f.class",
                &format!("{CLASS_PREFIX}FileConfigProvider"),
            ),
        ];
        let file = file.iter().map(|(k, v)| (*k, self.text(v))).collect();
        let providers = Providers::of_requests(&file, vec![self.text("@/open/data").into()]);
        resolve(&providers.unwrap(), &self.text(value)).map_err(|error| error.to_string())
    }
}

fn resolve(providers: &Providers, value: &str) -> Result<String, InvalidKey> {
    providers.resolve("key", value, &mut Reads::default())
}

#[test]
fn references_are_replaced_once_and_everything_else_stays() {
    let folder = Folder::new();
    for (value, resolved) in [
        ("<${file:@/open/a:k}|${f:@/open/in:k}>", "<hunter2|hunter2>"),
        ("${directory:@/open:whole}", "a\nb"),
        ("${env:PATH}", &std::env::var("PATH").unwrap()),
        ("${file:@/open/a:again}", "${env:PATH}"),
        ("ä${x:y}${}${file:", "ä${x:y}${}${file:"),
    ] {
        assert_eq!(folder.resolve(value).as_deref(), Ok(resolved));
    }
}

#[test]
fn a_request_reads_nothing_but_what_is_allowed() {
    let folder = Folder::new();
    for (value, reason) in [
        ("${file:@/open-not/a:k}", "not in a directory"),
        ("${file:@/open-not/absent:k}", "not in a directory"),
        ("${file:@/open/../open-not/absent:k}", "not in a directory"),
        ("${file:@/open/out:k}", "not in a directory"),
        ("${directory:@/open:../open-not/a}", "not in a directory"),
        ("${directory:@/open:@/open-not/a}", "not in a directory"),
        ("${file:open/a:k}", "not an absolute path"),
        ("${file:@/open/a}", "/PATH:KEY"),
        ("${file:@/open/own:k}", "reserved for the broker"),
        ("${file:@/open/alias:k}", "reserved for the broker"),
        ("${file:@/open/data/log:k}", "reserved for the broker"),
        ("${file:@/open:k}", "not a regular file"),
        ("${file:@/open/large:k}", "larger than"),
        ("${file:@/open/broken:k}", "broken:1"),
        ("${file:@/open/absent:k}", "cannot read"),
        ("${file:@/open/a:other}", "has no key other"),
        ("${env:HOME}", "not allowed"),
        ("${env:TARN_NOT_SET}", "not set"),
        (&"${env:PATH}".repeat(REFERENCES_MAX + 1), "at most"),
    ] {
        let error = folder.resolve(value).unwrap_err();
        assert!(error.contains(reason) && !error.contains("hunt"), "{error}");
    }
    for value in ["${file:@/open/a:k}", "${env:PATH}"] {
        assert!(resolve(&Providers::default(), &folder.text(value)).is_err());
    }
}

#[test]
fn a_provider_or_a_restriction_that_would_not_be_obeyed_is_refused() {
    for pair in [
        ("config.providers", "vault"),
        ("config.providers.file.param.allowed.paths", "a"),
        ("config.providers.env.param.allowlist.pattern", "("),
        (OWN_PATHS, "/a,"),
    ] {
        assert!(Providers::of_broker(&[pair].into_iter().collect()).is_err());
    }
}

#[test]
fn parameters_restrict_a_provider_and_grant_requests_nothing() {
    let folder = Folder::new();
    let file = [
        ("config.providers", "file,directory,env"),
        ("config.providers.file.param.allowed.paths", "@/open"),
        ("config.providers.env.param.allowlist.pattern", "PA.H|HOM"),
    ];
    let file = file.iter().map(|(k, v)| (*k, folder.text(v))).collect();
    let own = Providers::of_broker(&file).unwrap();
    let remote = Providers::of_requests(&file, Vec::new()).unwrap();
    for (value, is_allowed) in [
        ("${file:@/open/a:k}", true),
        ("${file:@/open-not/a:k}", false),
        ("${file:@/open/out:k}", false),
        ("${directory:@/open-not:a}", true),
        ("${env:PATH}", true),
        ("${env:HOME}", false),
    ] {
        let value = folder.text(value);
        assert_eq!(resolve(&own, &value).is_ok(), is_allowed, "{value}");
        assert!(resolve(&remote, &value).is_err(), "{value}");
    }
}
