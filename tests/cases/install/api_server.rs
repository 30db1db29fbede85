//! The chart against a real Kubernetes API server on loopback. It has no controllers and no nodes,
//! so no pod runs, and the case reports the result of each Job itself.

use std::fs;
use std::path::Path;
use std::thread;

use serde_json::{Value, json};
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Output, Process, Scratch};
use tarn_tests::wait;

use super::helm::{self, NAMESPACE, all_features, are_installed, chart, isolated};
use super::objects::{items, text};
use super::{LIMIT, succeed};

struct ApiServer {
    _processes: [Process; 2],
    home: Scratch,
}

impl ApiServer {
    fn start() -> Self {
        let home = Scratch::new("api-server");
        let command = |line: &str| {
            let mut words = line.split_whitespace();
            let mut command = isolated(words.next().unwrap(), home.path());
            command.args(words);
            command
        };
        let spawn = |name: &str, arguments: String| {
            let log = home.path().join(format!("{name}.log"));
            Process::spawn(name, command(&format!("{name} {arguments}")), &log).unwrap()
        };
        succeed(command("openssl genrsa -out accounts.key 2048"));
        fs::write(home.path().join("tokens"), "test,test,1,system:masters\n").unwrap();
        let [store, peers] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
        let port = free_port();
        let etcd = format!(
            "--listen-client-urls {store} --advertise-client-urls {store} \
             --listen-peer-urls {peers}"
        );
        let server = format!(
            "--etcd-servers {store} --bind-address 127.0.0.1 --advertise-address 127.0.0.1 \
             --secure-port {port} --cert-dir certs --token-auth-file tokens \
             --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/24 \
             --service-account-issuer test --service-account-key-file accounts.key \
             --service-account-signing-key-file accounts.key"
        );
        let mut processes = [spawn("etcd", etcd), spawn("kube-apiserver", server)];
        for setting in [
            &format!(
                "set-cluster test --server https://127.0.0.1:{port} --insecure-skip-tls-verify"
            ),
            "set-credentials test --token test",
            &format!("set-context test --cluster test --user test --namespace {NAMESPACE}"),
            "use-context test",
        ] {
            succeed(command(&format!("kubectl config {setting}")));
        }
        wait::until(LIMIT, "the API server is ready", || {
            processes
                .iter_mut()
                .for_each(|it| it.check_running().unwrap());
            let output = process::run(command("kubectl get --raw /readyz"), LIMIT).unwrap();
            (output.code == 0).then_some(()).ok_or(output.stderr)
        });
        Self {
            _processes: processes,
            home,
        }
    }

    /// The words of `line` are separated by spaces.
    fn kubectl(&self, line: &str) -> String {
        let mut command = isolated("kubectl", self.home.path());
        command.arg("--warnings-as-errors").args(line.split(' '));
        succeed(command)
    }

    fn get(&self, what: &str) -> Value {
        self.kubectl(&format!("get {what} -o json"))
            .parse()
            .unwrap()
    }

    fn finish_job(&self, name: &str, succeeds: bool) {
        let now = "2030-01-01T00:00:00Z";
        let mut status = json!({"startTime": now});
        let mut conditions = ["FailureTarget", "Failed"];
        if succeeds {
            conditions = ["SuccessCriteriaMet", "Complete"];
            status["completionTime"] = json!(now);
        }
        status["conditions"] = json!(conditions.map(|it| json!({"type": it, "status": "True"})));
        let patch = json!({"status": status});
        self.kubectl(&format!(
            "patch job {name} --subresource status --type merge -p {patch}"
        ));
    }

    /// Runs `helm`, and returns its output and the Jobs that it ran.
    fn helm(
        &self,
        line: &str,
        chart: &Path,
        values: &Value,
        jobs_succeed: bool,
    ) -> (Output, Vec<String>) {
        let arguments = Vec::from_iter(line.split(' '));
        let command = helm::command(self.home.path(), chart, &arguments, values);
        let helm = thread::spawn(|| process::run(command, LIMIT).unwrap());
        let mut jobs = Vec::new();
        wait::until(2 * LIMIT, "helm has ended", || {
            for job in items(&self.get("jobs")["items"]) {
                if job["status"]["conditions"].is_null() {
                    let name = text(&job["metadata"]["name"]);
                    self.finish_job(name, jobs_succeed);
                    jobs.push(name.replace("dr-tarn-", ""));
                }
            }
            helm.is_finished().then_some(()).ok_or(format!("{jobs:?}"))
        });
        (helm.join().unwrap(), jobs)
    }

    fn helm_succeeds(&self, line: &str, chart: &Path, values: &Value) -> Vec<String> {
        let (output, jobs) = self.helm(line, chart, values, true);
        assert_eq!(output.code, 0, "{output:?}");
        jobs
    }

    /// Unknown fields and violations of the restricted Pod Security Standard fail this.
    fn validate(&self, values: &Value) {
        let manifest = helm::run(&chart(), &["template", "dr"], values).stdout;
        fs::write(self.home.path().join("manifest"), manifest).unwrap();
        self.kubectl("create --dry-run=server --validate=strict -f manifest");
    }
}

#[test]
#[ignore = "needs `tests/install.sh kube-apiserver`"]
fn an_api_server_accepts_installs_and_upgrades_of_the_chart() {
    if !are_installed(&["helm", "etcd", "kube-apiserver", "kubectl"]) {
        return;
    }
    let server = ApiServer::start();
    server.kubectl(&format!("create namespace {NAMESPACE}"));
    let standard = "pod-security.kubernetes.io/warn=restricted";
    server.kubectl(&format!("label namespace {NAMESPACE} {standard}"));
    let external = json!({
        "enabled": true, "type": "NodePort", "host": "a", "port": 30100, "protocol": "PLAINTEXT",
    });
    for values in [json!({}), all_features(), json!({"external": external})] {
        server.validate(&values);
    }

    let (chart, none) = (chart(), json!({}));
    let nodes = || server.get("statefulset dr-tarn");
    server.helm_succeeds("install dr", &chart, &none);
    let installed = nodes()["metadata"]["uid"].clone();
    let jobs = server.helm_succeeds("upgrade --reuse-values dr", &chart, &none);
    assert_eq!(jobs, ["drain", "settle"]);
    let mut values = all_features();
    let jobs = server.helm_succeeds("upgrade --reuse-values dr", &chart, &values);
    assert_eq!(jobs, ["drain", "settle", "configure"]);
    assert_eq!(
        server.get("configmap dr-tarn-formed")["data"]["REPLICAS"],
        "5"
    );

    // If the drain fails, the pods stay, and so do their Services.
    values["replicas"] = json!(3);
    for (line, values) in [
        ("upgrade dr", &values),
        ("upgrade --reuse-values dr", &json!({"replicas": 3})),
    ] {
        let (output, jobs) = server.helm(line, &chart, values, false);
        assert!(output.code != 0 && jobs == ["drain"], "{output:?}");
        assert_eq!(nodes()["spec"]["replicas"], 5);
        server.get("service dr-tarn-ext-4");
    }
    server.helm_succeeds("upgrade dr", &chart, &values);
    assert_eq!(nodes()["spec"]["replicas"], 3);
    assert_eq!(nodes()["metadata"]["uid"], installed);

    values["firstNodeId"] = json!(100);
    let (output, _) = server.helm("upgrade dr", &chart, &values, true);
    assert!(
        output.stderr.contains("firstNodeId cannot change"),
        "{output:?}"
    );
}
