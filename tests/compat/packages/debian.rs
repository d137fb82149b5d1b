//! Tests the Debian package lifecycle with dpkg in a minimal chroot, and checks the unit file with
//! `systemd-analyze`. The chroot has no systemd; a stub `systemctl` records its invocations.

use super::{artifact, can_chroot, enable_metro, load, read, server_in, source, tap, write};
use crate::support::{Server, programs};
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::PathBuf,
    process::Command,
};
use tempfile::TempDir;
use tollgate_client::Credentials;

const UNIT: &str = "usr/lib/systemd/system/tollgate.service";
const ENABLING_LINK: &str = "etc/systemd/system/multi-user.target.wants/tollgate.service";
const CONFIG: &str = "etc/tollgate/tollgate.toml";
const PASSWORD: &str = "etc/tollgate/admin-password";

struct System(TempDir);

impl System {
    fn new() -> System {
        let system = System(tempfile::tempdir().unwrap());
        let package = artifact(".deb");
        programs::run(
            Command::new(source("tests/compat/packages/clean-root.sh")).arg(system.path("")).arg(&package),
        );
        fs::copy(package, system.path("tollgate.deb")).unwrap();
        fs::create_dir_all(system.path("run/systemd/system")).unwrap();

        let systemctl = system.path("usr/local/bin/systemctl");
        write(&systemctl, "#!/bin/sh\necho \"$*\" >> /systemctl.log\necho enabled\n");
        fs::set_permissions(systemctl, fs::Permissions::from_mode(0o755)).unwrap();
        system
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join("root").join(path)
    }

    fn run(&self, command: &str) -> String {
        let mut chroot = Command::new("chroot");
        chroot.arg(self.path("")).args(["env", "-i", "PATH=/usr/local/bin:/usr/sbin:/usr/bin"]);
        programs::run(chroot.args(["sh", "-e", "-c", &format!("umask 022; {command}")]))
    }

    /// Runs dpkg and returns its output. Asserts that it requests `action` for the service, and no other
    /// start, restart or stop.
    fn dpkg(&self, arguments: &str, action: &str) -> String {
        let printed = self.run(&format!(": > /systemctl.log; dpkg {arguments}"));
        let invocations = read(self.path("systemctl.log"));
        let was_requested =
            |action| format!(" {}", invocations.replace('\n', " ")).contains(&format!(" {action} tollgate"));
        assert_eq!(
            Vec::from_iter(["start", "restart", "stop"].into_iter().filter(|verb| was_requested(*verb))),
            [action]
        );

        printed
    }

    /// Runs the unit's command as the unit's user.
    fn start(&self) -> Server {
        let unit = read(self.path(UNIT));
        let value = |key: &str| unit.lines().find_map(|line| line.strip_prefix(key)).unwrap();
        let user = format!("{}:{}", value("User="), value("Group="));
        let mut server =
            server_in(&self.path(""), &user, &value("ExecStart=").split(' ').collect::<Vec<_>>());

        if let Ok(password) = fs::read_to_string(self.path(PASSWORD)) {
            server.credentials = Credentials { user: "admin".into(), password, ..Credentials::default() };
        }

        server.restart();
        server
    }
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn data_survives_upgrade_and_purge() {
    if !can_chroot() {
        return;
    }

    let system = System::new();
    assert!(system.dpkg("--install /tollgate.deb", "start").contains("http://127.0.0.1:8080/"));
    assert!(system.path(ENABLING_LINK).is_symlink());
    assert_eq!(system.run("dpkg --verify tollgate"), "");

    let owners = system.run("stat --format '%U:%G %a' /etc/tollgate /var/lib/tollgate /usr/bin/tollgate");
    assert_eq!(owners, "root:tollgate 750\ntollgate:tollgate 700\nroot:root 755\n");

    assert_eq!(system.run(&format!("stat --format '%U:%G %a' /{PASSWORD}")), "root:tollgate 640\n");
    let password = read(system.path(PASSWORD));
    assert_eq!(password.len(), 48);

    let config = tollgate_config::Config::load(Some(&system.path(CONFIG))).unwrap();
    assert!(
        [config.listen.volt, config.listen.http, config.listen.kafka]
            .iter()
            .all(|address| address.ip().is_loopback())
    );

    let mut server = system.start();
    assert_eq!(server.post("/api/v1/sql", r#"{"sql": "SELECT 1"}"#).status, 401);
    enable_metro(&mut server, &system.path(CONFIG));
    load(&server);
    assert!(tap(&server, 0).contains("Remaining Balance: 7.50"));

    // Upgrade to a version with a new default configuration, after the administrator has edited the
    // configuration and disabled the unit.
    let edited_config = format!("four_eyes = true\n{}", read(system.path(CONFIG)));
    write(system.path(CONFIG), &edited_config);
    fs::remove_file(system.path(ENABLING_LINK)).unwrap();
    system.run(
        "dpkg-deb --raw-extract /tollgate.deb /next; sed -i 's/^Version: .*/&+1/' /next/DEBIAN/control
         echo '# new' >> /next/usr/share/tollgate/initial.toml
         dpkg-deb -Znone --build /next /next.deb",
    );
    system.dpkg("--force-confdef --install /next.deb", "restart");
    assert_eq!(read(system.path(CONFIG)), edited_config);
    assert_eq!(read(system.path(PASSWORD)), password);
    assert!(!system.path(ENABLING_LINK).is_symlink());
    assert!(server.stop().success());

    server.restart();
    assert!(tap(&server, 1).contains("Remaining Balance: 5.00"));

    assert!(server.stop().success());
    system.dpkg("--remove tollgate", "stop");
    assert!(!system.path("usr/bin/tollgate").exists() && system.path(CONFIG).exists());
    assert!(system.run("dpkg --purge tollgate").contains("data stays in /var/lib/tollgate"));
    assert!(!system.path("etc/tollgate").exists());
    assert_eq!(fs::metadata(system.path("var/lib/tollgate")).unwrap().mode() & 0o777, 0o700);

    system.dpkg("--install /tollgate.deb", "start");
    assert!(system.path(ENABLING_LINK).is_symlink());
    assert!(tap(&system.start(), 2).contains("Remaining Balance: 2.50"));
    assert_ne!(read(system.path(PASSWORD)), password);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn upgrade_keeps_a_server_without_users_open() {
    if !can_chroot() {
        return;
    }

    // Release 0.1.0 had a conffile without users.
    let system = System::new();
    system.run(&format!(
        "dpkg-deb --raw-extract /tollgate.deb /old; sed -i 's/^Version: .*/&~1/' /old/DEBIAN/control
         sed '/^# Every port/,$d' /old/usr/share/tollgate/initial.toml > /old/{CONFIG}
         echo /{CONFIG} > /old/DEBIAN/conffiles; dpkg-deb -Znone --build /old /old.deb"
    ));
    system.dpkg("--install /old.deb", "start");
    let config = read(system.path(CONFIG));

    system.dpkg("--install /tollgate.deb", "restart");
    assert_eq!(read(system.path(CONFIG)), config);
    assert_eq!(system.start().post("/api/v1/sql", r#"{"sql": "SELECT 1"}"#).status, 200);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn systemd_unit_is_valid_and_hardened() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("tollgate.service");
    let unit = read(source("packaging/debian/tollgate.service"));
    write(&path, unit.replace("/usr/bin/tollgate", env!("CARGO_BIN_EXE_tollgate")));

    // An unknown key only causes a warning, so check the output as well as the exit status.
    let output = Command::new("systemd-analyze").arg("verify").arg(&path).output().unwrap();
    let warnings = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !warnings.contains("tollgate.service"), "{warnings}");

    // Require an exposure score of at most 1.5 out of 10. A unit without hardening scores 9.6.
    programs::run(
        Command::new("systemd-analyze").args(["security", "--offline=true", "--threshold=15"]).arg(path),
    );
}
