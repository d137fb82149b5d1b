//! Tests the rendered Helm chart without Kubernetes. Pods run as local processes, and the test emulates the
//! kubelet, the Service and the StatefulSet controller according to the rendered objects.

use super::{artifact, read, source, write};
use crate::{
    compat::tools,
    support::{Server, Settings, line, programs, server::free_address, wait},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use parking_lot::RwLock;
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject};
use serde_json::Value;
use std::{
    net::SocketAddr,
    path::PathBuf,
    process::Command,
    sync::atomic::{AtomicBool, AtomicI64, Ordering},
    thread,
};

const PODS: usize = 3;

/// The Kubernetes objects and release notes produced by `helm install`.
struct Release {
    objects: Vec<Value>,
    notes: String,
}

/// Returns a Helm command that renders the packaged chart.
fn helm() -> Command {
    let is_helm_4 = |program: &PathBuf| {
        let version = Command::new(program).args(["version", "--short"]).output();
        version.is_ok_and(|version| version.stdout.starts_with(b"v4"))
    };
    let found =
        [tools::directory().join("helm/environment/bin/helm"), "helm".into()].into_iter().find(is_helm_4);
    let mut helm = Command::new(found.expect("Helm 4 is not installed; run `cargo xtask tools`"));

    helm.args(["install", "risk", "--namespace=bank", "--dry-run=client", "--output=json"])
        .arg(artifact(".tgz"));
    helm
}

impl Release {
    /// Renders the packaged chart with `values` and validates it against the Kubernetes schemas.
    fn render(values: &[&str]) -> Release {
        let mut helm = helm();
        let mut python = tools::python();
        let rendered = programs::run(helm.args(values.iter().map(|value| format!("--set={value}"))));
        let rendered: Value = serde_json::from_str(&rendered).unwrap();
        let manifest = tempfile::NamedTempFile::new().unwrap();

        write(&manifest, text(&rendered["manifest"]));
        python.arg(source("tests/compat/packages/decode.py")).arg(tools::directory().join("kubernetes"));
        let objects = serde_json::from_str(&programs::run(python.arg(manifest.path()))).unwrap();
        Release { objects, notes: text(&rendered["info"]["notes"]).to_string() }
    }

    fn object(&self, kind: &str, name: &str) -> &Value {
        let found = self.objects.iter().find(|item| item["kind"] == kind && item["metadata"]["name"] == name);
        found.unwrap_or_else(|| panic!("no {kind} {name}"))
    }

    fn pod(&self) -> &Value {
        &self.object("StatefulSet", "risk-tollgate")["spec"]["template"]
    }

    fn container(&self) -> &Value {
        &self.pod()["spec"]["containers"][0]
    }

    /// Returns the command from the release notes that initializes the cluster on the first pod.
    fn init_command(&self) -> impl Iterator<Item = &str> {
        self.notes.lines().find_map(|line| line.split_once("exec risk-tollgate-0 -- ")).unwrap().1.split(' ')
    }

    /// Returns a pod's DNS name in Kubernetes.
    fn host(&self, pod: usize) -> String {
        let service = text(&self.object("StatefulSet", "risk-tollgate")["spec"]["serviceName"]);
        assert_eq!(self.object("Service", service)["spec"]["publishNotReadyAddresses"], true);
        format!("risk-tollgate-{pod}.{service}.bank.svc.cluster.local")
    }

    /// Returns the path and contents of each file mounted into a pod.
    fn files(&self) -> Vec<(String, String)> {
        let mut files = Vec::new();
        for volume in list(&self.pod()["spec"]["volumes"]) {
            let mount = list(&self.container()["volumeMounts"]).find(|mount| mount["name"] == volume["name"]);
            let secret = volume["secret"]["secretName"].as_str();
            let object = match secret {
                Some(name) => self.object("Secret", name),
                None => self.object("ConfigMap", text(&volume["configMap"]["name"])),
            };

            for (key, content) in object["data"].as_object().unwrap() {
                let decoded = || String::from_utf8(BASE64_STANDARD.decode(text(content)).unwrap()).unwrap();
                let content = if secret.is_some() { decoded() } else { text(content).to_string() };
                files.push((format!("{}/{key}", text(&mount.unwrap()["mountPath"])), content));
            }
        }

        files
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("expected a string, found {value}"))
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().unwrap_or_else(|| panic!("expected an array, found {value}")).iter()
}

/// A local process that emulates a pod. All pods share one IP address, so they use different ports.
struct Pod {
    server: Server,
    /// Substitutions from the chart's host names, ports and paths to their local equivalents.
    translations: Vec<(String, String)>,
    environment: Vec<(String, String)>,
}

impl Pod {
    fn new(release: &Release, number: usize, peers: &[SocketAddr]) -> Pod {
        let server = Server::prepare(&Settings::default());
        let directory = server.data_directory().with_file_name("").display().to_string();
        let mut translations = vec![("$(POD_NAME)".to_string(), format!("risk-tollgate-{number}"))];
        for (pod, address) in peers.iter().enumerate() {
            translations.push((format!("{}:3021", release.host(pod)), address.to_string()));
            translations.push((release.host(pod), address.ip().to_string()));
        }

        for (default_port, local_address) in [
            (21212, server.volt),
            (8080, server.http),
            (9092, server.kafka),
            (5432, server.postgres),
            (3021, peers[number]),
        ] {
            translations.push((format!(":{default_port}\""), format!(":{}\"", local_address.port())));
        }

        translations.push(("=127.0.0.1:8080".to_string(), format!("={}", server.http)));
        translations
            .extend(["/etc/tollgate/", "/var/lib/tollgate/"].map(|path| (path.into(), directory.clone())));

        let mut pod = Pod { server, translations, environment: Vec::new() };
        for variable in list(&release.container()["env"]).filter(|variable| variable["value"].is_string()) {
            pod.environment.push((text(&variable["name"]).into(), pod.localize(text(&variable["value"]))));
        }

        for (path, content) in release.files().iter() {
            pod.mount(path, content);
        }

        pod
    }

    fn localize(&self, text: &str) -> String {
        self.translations.iter().fold(text.to_string(), |text, (from, to)| text.replace(from, to))
    }

    fn mount(&self, path: &str, content: &str) {
        write(self.localize(path), self.localize(content));
    }

    fn start(&mut self, release: &Release) {
        self.server.arguments =
            list(&release.container()["args"]).map(|word| self.localize(text(word))).collect();
        self.server.spawn();
    }

    /// Runs a command like `kubectl exec` or a lifecycle hook, with no shell and no `$(VAR)` expansion.
    fn exec<'a>(&self, command: impl IntoIterator<Item = &'a str>) -> String {
        let arguments: Vec<&str> = command.into_iter().collect();
        assert!(arguments[0] == "tollgate" && !arguments.concat().contains('$'), "{arguments:?}");

        let mut command = self.server.command(&[]);
        programs::run(
            command
                .args(arguments[1..].iter().map(|word| self.localize(word)))
                .envs(self.environment.clone()),
        )
    }

    fn sql(&self, statement: &str) -> String {
        self.exec(["tollgate", "sql", statement, "--volt-address", &self.server.volt.to_string()])
    }

    /// Runs the readiness probe. Like the kubelet, it sends no credentials and skips certificate checks.
    fn is_ready(&self, release: &Release) -> bool {
        let probe = &release.container()["readinessProbe"]["httpGet"];
        let url = format!("{}://{}{}", text(&probe["scheme"]), self.server.http, text(&probe["path"]));
        Command::new("curl").args(["--insecure", "--fail", &url]).output().unwrap().status.success()
    }

    fn wait_until_ready(&self, release: &Release) {
        wait::until_true(|| self.is_ready(release)).expect("the pod did not become ready");
    }

    /// Returns the curl arguments that authenticate as one of the chart's users.
    fn login(&self, user: &str) -> Vec<String> {
        let password = read(self.localize(&format!("/etc/tollgate/users/{user}-password")));
        let authority = self.localize("/etc/tollgate/tls/ca.crt");
        ["--silent", "--cacert", &authority, "--user", &format!("{user}:{password}")].map(String::from).into()
    }
}

/// An emulated Kubernetes Service, with clients that send taps through it and never retry.
#[derive(Default)]
struct Service {
    endpoints: RwLock<Vec<SocketAddr>>,
    taps: AtomicI64,
    is_closed: AtomicBool,
}

impl Service {
    const TAPS_PER_CONNECTION: i64 = 20;

    /// Sends taps until the service is closed, and returns the failed responses.
    fn tap(&self, login: &[String]) -> Vec<String> {
        let mut failures = Vec::new();
        while !self.is_closed.load(Ordering::Relaxed) {
            let endpoints = self.endpoints.read();
            let first = self.taps.fetch_add(Self::TAPS_PER_CONNECTION, Ordering::Relaxed);
            let endpoint = endpoints[(first / Self::TAPS_PER_CONNECTION) as usize % endpoints.len()];
            let mut curl = Command::new("curl");

            for tap in first..first + Self::TAPS_PER_CONNECTION {
                if tap > first {
                    curl.arg("--next");
                }
                curl.args(login).args(["--write-out", " %{http_code}\n"]);
                let body = format!(r#"{{"parameters": [1, {}, 4, 1, 0]}}"#, line::MORNING_MS + tap * 60_000);
                curl.args(["--json", &body, &format!("https://{endpoint}/api/v1/procedures/ValidateEntry")]);
            }

            let responses = String::from_utf8(curl.output().unwrap().stdout).unwrap();
            failures
                .extend(responses.lines().filter(|response| !response.ends_with(" 200")).map(String::from));
        }

        failures
    }

    fn wait_for_taps(&self) {
        let target = self.taps.load(Ordering::Relaxed) + Self::TAPS_PER_CONNECTION * PODS as i64;
        wait::until_true(|| self.taps.load(Ordering::Relaxed) >= target).expect("the load has stalled");
    }
}

/// A guard that stops the client threads on drop, so that a failing test does not hang.
struct CloseGuard<'a>(&'a Service);

impl Drop for CloseGuard<'_> {
    fn drop(&mut self) {
        self.0.is_closed.store(true, Ordering::Relaxed);
    }
}

/// Replaces a pod. As a worst case, the Service keeps routing to it until the `preStop` hook ends.
fn replace(pod: &mut Pod, service: &Service, old: &Release, new: &Release) {
    pod.exec(list(&old.container()["lifecycle"]["preStop"]["exec"]["command"]).map(text));
    assert!(!pod.is_ready(old), "a drained pod must not be ready");

    service.endpoints.write().retain(|endpoint| *endpoint != pod.server.http);
    assert!(pod.server.stop().success());

    // Keep the old Secrets. Helm preserves them on upgrade, but a dry run cannot look them up.
    for (path, text) in new.files() {
        if path.ends_with(".toml") {
            pod.mount(&path, &text);
        }
    }

    pod.start(new);
    pod.wait_until_ready(new);
    service.endpoints.write().push(pod.server.http);
    service.wait_for_taps();
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn rolling_upgrade_under_load_loses_no_calls() {
    let old = Release::render(&["drainSeconds=1", "extraConfig=compiled_schemas = true"]);
    let new = Release::render(&["extraConfig=limits.connections = 77"]);
    assert_ne!(old.pod()["metadata"], new.pod()["metadata"], "a new configuration replaces the pods");

    let peers = [(); PODS].map(|()| free_address());
    let mut pods: Vec<Pod> = (0..PODS).map(|number| Pod::new(&old, number, &peers)).collect();
    for pod in pods.iter_mut() {
        pod.start(&old);
    }
    assert!(!pods[0].is_ready(&old));

    pods[0].exec(old.init_command());
    for pod in pods.iter() {
        pod.wait_until_ready(&old);
    }

    pods[1].sql("INSERT INTO stations VALUES (4, 'Harvard', 250, 1)");
    pods[2].sql("INSERT INTO cards VALUES (1, 1, 0, 100000000, NULL, NULL, NULL, NULL, 0)");

    let service = Service::default();
    let login = pods[0].login("admin");
    service.endpoints.write().extend(pods.iter().map(|pod| pod.server.http));
    let failures = thread::scope(|scope| {
        let closer = CloseGuard(&service);
        let clients = [(); 2].map(|()| scope.spawn(|| service.tap(&login)));
        service.wait_for_taps();
        for pod in pods.iter_mut().rev() {
            replace(pod, &service, &old, &new);
        }

        drop(closer);
        clients.map(|client| client.join().unwrap()).concat()
    });
    assert_eq!(failures, [""; 0]);

    let rows = pods[0].sql("SELECT COUNT(*) FROM card_events").replace(',', "");
    assert!(
        rows.split_whitespace().any(|word| word.parse() == Ok(service.taps.load(Ordering::Relaxed))),
        "{rows}"
    );

    let url = format!("https://{}/metrics", pods[0].server.http);
    let metrics = programs::run(Command::new("curl").args(pods[0].login("monitor")).arg(&url));
    assert!(metrics.contains("\ntollgate_connections_max 77\n"), "{metrics}");
    let anonymous = programs::run(Command::new("curl").args(["--insecure", &url]));
    assert!(anonymous.contains("login_required"), "{anonymous}");

    // This test connects by IP address, so check separately that the certificates cover the DNS names.
    for (path, pem) in old.files().iter().filter(|(path, _)| path.ends_with("tls.crt")) {
        let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        for name in [old.host(2), "risk-tollgate.bank.svc".to_string()] {
            let name = ServerName::try_from(name).unwrap();
            rustls::client::verify_server_name(&(&certificate).try_into().unwrap(), &name).expect(path);
        }
    }
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn options_render_and_unknown_option_is_rejected() {
    let values = [
        "replicas=5,users.secretName=own-users,tls.secretName=own-tls,tls.peersSecretName=own-peers",
        "monitoring.serviceMonitor=true,monitoring.prometheusRule=true,monitoring.grafanaBoard=true",
        "monitoring.labels.release=p,nodeSelector.disk=ssd,tolerations[0].key=risk,storage.className=fast",
        "extraEnv[0].name=RUST_LOG,extraEnv[0].value=debug,image.pullSecrets[0].name=pull,podAnnotations.a=b",
        "extraVolumes[0].name=x,extraVolumes[0].configMap.name=x,extraVolumeMounts[0].name=x",
        "extraVolumeMounts[0].mountPath=/x,service.names[0]=risk.example,priorityClassName=high",
        "serviceAccount.name=backups,serviceAccount.annotations.role=r,podLabels.identity=true",
    ];

    let release = Release::render(&values);
    assert!(release.objects.iter().all(|item| item["kind"] != "Secret"));
    assert_eq!(release.object("PodDisruptionBudget", "risk-tollgate")["spec"]["maxUnavailable"], 1);
    assert_eq!(release.object("ServiceAccount", "backups")["metadata"]["annotations"]["role"], "r");
    assert_eq!(release.pod()["spec"]["serviceAccountName"], "backups");
    assert_eq!(release.pod()["metadata"]["labels"]["identity"], "true");

    let endpoint = &release.object("ServiceMonitor", "risk-tollgate")["spec"]["endpoints"][0];
    assert_eq!(endpoint["basicAuth"]["password"]["name"], "own-users");

    let alerts = list(&release.object("PrometheusRule", "risk-tollgate")["spec"]["groups"][0]["rules"]);
    assert_eq!(alerts.count(), read(source("packaging/monitoring/rules.yaml")).matches("- alert:").count());

    let dashboard = &release.object("ConfigMap", "risk-tollgate-board")["data"]["tollgate.json"];
    assert_eq!(text(dashboard), read(source("packaging/monitoring/board.json")));

    let single_node = Release::render(&["replicas=1,insecure=true"]);
    let mut pod = Pod::new(&single_node, 0, &[free_address()]);
    pod.exec(single_node.init_command());
    pod.start(&single_node);
    pod.wait_until_ready(&single_node);

    let output = helm().arg("--set=replica=5").output().unwrap();
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("'replica'"));
}
