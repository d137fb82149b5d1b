//! The Debian package through its life, by the real dpkg in a root that has only what it depends on; and its
//! unit, by systemd's own checks. No systemd runs there: a script notes what it would be asked.

use super::{enable_metro, load, may_change_root, read, released, server_in, source, tap, write};
use crate::support::{Server, programs};
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::PathBuf,
    process::Command,
};
use tempfile::TempDir;

const UNIT: &str = "usr/lib/systemd/system/tollgate.service";
const ENABLING_LINK: &str = "etc/systemd/system/multi-user.target.wants/tollgate.service";
const CONFIG: &str = "etc/tollgate/tollgate.toml";

struct System(TempDir);

impl System {
    fn new() -> System {
        let system = System(tempfile::tempdir().unwrap());
        let package = released(".deb");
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

    /// Runs dpkg, which has to ask systemd for this; what it printed.
    fn dpkg(&self, arguments: &str, action: &str) -> String {
        let printed = self.run(&format!(": > /systemctl.log; dpkg {arguments}"));
        let asked = read(self.path("systemctl.log"));
        let is_asked =
            |action| format!(" {}", asked.replace('\n', " ")).contains(&format!(" {action} tollgate"));
        assert_eq!(
            Vec::from_iter(["start", "restart", "stop"].into_iter().filter(|a| is_asked(*a))),
            [action]
        );
        printed
    }

    /// Runs the unit's command as the unit's user.
    fn start(&self) -> Server {
        let unit = read(self.path(UNIT));
        let value = |key: &str| unit.lines().find_map(|line| line.strip_prefix(key)).unwrap();
        let user = format!("{}:{}", value("User="), value("Group="));
        let mut server = server_in(&self.path(""), &user, &Vec::from_iter(value("ExecStart=").split(' ')));
        server.restart();
        server
    }
}

#[test]
fn it_is_installed_upgraded_and_purged_and_the_data_stays() {
    if !may_change_root() {
        return;
    }
    let system = System::new();
    assert!(system.dpkg("--install /tollgate.deb", "start").contains("http://127.0.0.1:8080/"));
    assert!(system.path(ENABLING_LINK).is_symlink());
    assert_eq!(system.run("dpkg --verify tollgate"), "");
    let owners = system.run("stat --format '%U:%G %a' /etc/tollgate /var/lib/tollgate /usr/bin/tollgate");
    assert_eq!(owners, "root:tollgate 750\ntollgate:tollgate 700\nroot:root 755\n");
    let config = tollgate_config::Config::read(&system.path(CONFIG)).unwrap();
    assert!(
        [config.listen.volt, config.listen.http, config.listen.kafka].iter().all(|a| a.ip().is_loopback())
    );
    let mut server = system.start();
    enable_metro(&mut server, &system.path(CONFIG));
    load(&server);
    assert!(tap(&server, 0).contains("Remaining Balance: 7.50"));

    // The next version brings another configuration; the administrator has changed theirs, and disabled the
    // unit.
    let own_config = format!("four_eyes = true\n{}", read(system.path(CONFIG)));
    write(system.path(CONFIG), &own_config);
    fs::remove_file(system.path(ENABLING_LINK)).unwrap();
    system.run(&format!(
        "dpkg-deb --raw-extract /tollgate.deb /next; sed -i 's/^Version: .*/&+1/' /next/DEBIAN/control
         echo '# new' >> /next/{CONFIG}; dpkg-deb -Znone --build /next /next.deb"
    ));
    system.dpkg("--force-confdef --install /next.deb", "restart");
    assert_eq!(read(system.path(CONFIG)), own_config);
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
}

#[test]
fn systemd_finds_the_unit_sound_and_confined() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("tollgate.service");
    let unit = read(source("packaging/debian/tollgate.service"));
    write(&path, unit.replace("/usr/bin/tollgate", env!("CARGO_BIN_EXE_tollgate")));
    // A key that systemd does not know is only a warning.
    let verdict = Command::new("systemd-analyze").arg("verify").arg(&path).output().unwrap();
    let warnings = String::from_utf8_lossy(&verdict.stderr);
    assert!(verdict.status.success() && !warnings.contains("tollgate.service"), "{warnings}");
    // The exposure is 1.5 of 10 at most; a unit that confines nothing has 9.6.
    programs::run(
        Command::new("systemd-analyze").args(["security", "--offline=true", "--threshold=15"]).arg(path),
    );
}
