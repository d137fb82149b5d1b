//! Installs each package on a clean system, and runs the demos and the tutorial there without privileges.
//!
//! The system is a new Debian root from `debootstrap`, or the unpacked container image. Only `tollgate` runs
//! inside it. The tutorial's shell and `curl` run outside, because the image has neither.

use super::{VERSION, artifact, can_chroot, image, write};
use crate::{
    compat::{documentation, tools},
    support::programs,
};
use parking_lot::Mutex;
use serde_json::Value as Json;
use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

/// Held while a cluster demo runs. It picks its ports by its process ID, which is 1 in every test system.
static CLUSTER_PORTS: Mutex<()> = Mutex::new(());

const USER: &str = "1000";
const HOME: &str = "/srv/ann";

/// An unprivileged user's view of a root file system.
struct System {
    directory: TempDir,
    /// The user and group ID.
    user: String,
    working_directory: String,
    /// Environment variables, as `NAME=VALUE`.
    environment: Vec<String>,
}

impl System {
    /// Creates a Debian system with a package in `/opt`.
    fn debian(package: &Path) -> System {
        let system = System {
            directory: tempfile::tempdir().unwrap(),
            user: USER.to_string(),
            working_directory: HOME.to_string(),
            environment: vec![format!("HOME={HOME}"), "PATH=/usr/bin".to_string()],
        };

        let debian = tools::installed("debian").join("root");
        programs::run(Command::new("cp").arg("--archive").arg(debian).arg(system.path("")));
        fs::copy(package, system.path("opt").join(package.file_name().unwrap())).unwrap();
        system.run_as_root(&format!("useradd -m -d {HOME} --uid {USER} ann; chmod -R a+rX /opt"));
        system
    }

    fn path(&self, path: &str) -> PathBuf {
        self.directory.path().join("root").join(path.trim_start_matches('/'))
    }

    fn run_as_root(&self, script: &str) {
        let mut chroot = Command::new("chroot");
        chroot.arg(self.path("")).args(["env", "-i", "PATH=/usr/sbin:/usr/bin"]);
        programs::run(chroot.args(["sh", "-ec", &format!("umask 022; {script}")]));
    }

    /// Writes a script that runs `program` inside the system as its user, and returns the script's path.
    fn launcher(&self, program: &str) -> PathBuf {
        let System { user, working_directory, .. } = self;
        let script = format!(
            "#!/bin/sh\nexec env -i {} \"$(command -v unshare)\" --pid --kill-child --mount-proc --root '{}' \
             --wd {working_directory} --setuid {user} --setgid {user} {program} \"$@\"\n",
            self.environment.join(" "),
            self.path("").display()
        );

        let path = self.directory.path().join("launcher");
        write(&path, script);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    /// Runs a shell script as the user and returns its output.
    fn run(&self, script: &str) -> String {
        programs::run(Command::new("sh").arg(self.launcher("sh")).args(["-ec", script]))
    }

    /// Runs the demos and the tutorial with the executable at `program`.
    fn check(&self, program: &str) {
        let launcher = self.launcher(program);
        let demo = |options: &str| -> Json {
            let arguments =
                format!("demo {options} --seconds 3 --json --volt-port 0 --http-port 0 --kafka-port 0");
            let summary = programs::run(Command::new("sh").arg(&launcher).args(arguments.split(' ')));
            serde_json::from_str(&summary).unwrap()
        };

        let metro = demo("--cards 5000 --rate 500");
        assert!(metro["errors"] == 0 && metro["decisions"].as_u64() > Some(0), "{metro}");

        let payments = demo("payments --history-days 1 --rate 50");
        assert!(payments["failed"] == 0 && payments["answered"].as_u64() > Some(0), "{payments}");

        let cluster = {
            let _ports = CLUSTER_PORTS.lock();
            demo("--nodes 3 --cards 100 --rate 300")
        };
        assert!(
            cluster["found"] == cluster["acknowledged"] && cluster["found"].as_u64() > Some(0),
            "{cluster}"
        );

        // The shell runs as root, and the user must be able to change the files that it creates.
        let setup = format!("umask 0; TOLLGATE='{}'\n", launcher.display());
        documentation::run_tutorial_as_root(&setup, &self.path(&self.working_directory));
    }
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn archive_runs_the_demos_and_the_tutorial() {
    if !can_chroot() {
        return;
    }

    let system = System::debian(&artifact(".tar.gz"));
    system.run("tar --extract --file /opt/*.tar.gz");
    system.check(&format!("{HOME}/tollgate-{VERSION}/bin/tollgate"));
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn debian_package_runs_the_demos_and_the_tutorial() {
    if !can_chroot() {
        return;
    }

    let system = System::debian(&artifact(".deb"));
    system.run_as_root("apt-get install --yes /opt/*.deb; test -d /var/lib/tollgate/data");
    system.check("tollgate");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn wheel_runs_the_demos_and_the_tutorial() {
    if !can_chroot() {
        return;
    }

    let platform = format!("-py3-none-linux_{}.whl", std::env::consts::ARCH);
    let system = System::debian(&artifact(&platform));
    let package = system.run(
        "/opt/python/bin/python3 -m venv venv
         venv/bin/pip install --quiet --no-index --find-links /opt/wheels /opt/*.whl
         venv/bin/python -c 'import tollgate; print(tollgate.__path__[0])'",
    );
    system.check(&format!("{}/bin/tollgate", package.trim_end()));
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn image_runs_the_demos_and_the_tutorial() {
    if !can_chroot() {
        return;
    }

    let directory = tempfile::tempdir().unwrap();
    let config = image::extract(directory.path());
    let text = |value: &Json| value.as_str().unwrap().to_string();
    let system = System {
        directory,
        user: text(&config["User"]).split(':').next().unwrap().to_string(),
        working_directory: text(&config["WorkingDir"]),
        environment: config["Env"].as_array().unwrap().iter().map(text).collect(),
    };

    // A container engine provides these.
    let devices = "mkdir -m 755 dev proc; cp --archive /dev/null /dev/urandom dev";
    programs::run(Command::new("sh").args(["-ec", devices]).current_dir(system.path("")));
    system.check(&text(&config["Entrypoint"][0]));
}
