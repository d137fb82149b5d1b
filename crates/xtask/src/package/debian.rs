//! Builds the Debian package from `packaging/debian` with `dpkg-deb`.

use super::{Compression, Release, VERSION, copy, write};
use crate::steps::{capture_stdout, run_checked};
use anyhow::{Context as _, Result};
use std::{fs, process::Command};

/// The files in `packaging/debian` and their destinations in the package.
const FILES: [(&str, &str); 5] = [
    ("postinst", "DEBIAN/postinst"),
    ("prerm", "DEBIAN/prerm"),
    ("postrm", "DEBIAN/postrm"),
    ("tollgate.toml", "usr/share/tollgate/initial.toml"),
    ("tollgate.service", "usr/lib/systemd/system/tollgate.service"),
];

/// Returns the directory of Debian's shared libraries. It must be searched first, because a separately
/// installed compiler may have registered its own `libgcc_s`, which the target systems do not have.
pub(super) fn library_directory() -> String {
    format!("/lib/{}-linux-gnu", std::env::consts::ARCH)
}

/// Returns the packages that provide the server's shared libraries, in `Depends` format.
pub(super) fn libraries(release: &Release<'_>) -> Result<String> {
    // dpkg-shlibdeps requires a `debian/control` file and expects the binary to be inside a package tree.
    fs::create_dir_all(release.staging.join("DEBIAN"))?;
    write(&release.staging.join("debian/control"), "")?;

    let mut shlibdeps = Command::new("dpkg-shlibdeps");
    shlibdeps.args(["-O", "--warnings=0", &format!("-l{}", library_directory())]);
    shlibdeps.arg(release.server()).current_dir(&release.staging);

    let output = capture_stdout(&mut shlibdeps)?;
    Ok(output.strip_prefix("shlibs:Depends=").context("dpkg-shlibdeps reported no dependencies")?.to_string())
}

/// Builds the package and returns its file name.
pub(super) fn build(release: &Release<'_>, libraries: &str) -> Result<String> {
    let tree = release.staging.join("deb");
    copy(&release.usr(), &tree.join("usr"))?;
    for (from, to) in FILES {
        copy(&release.sources.join("packaging/debian").join(from), &tree.join(to))?;
    }

    // The configuration is not a conffile, because an upgrade must not give an existing server a password.
    fs::create_dir_all(tree.join("etc/tollgate"))?;

    let listing = capture_stdout(Command::new("find").args(["usr", "-type", "f"]).current_dir(&tree))?;
    let mut files: Vec<&str> = listing.lines().collect();
    files.sort_unstable();

    let sizes = files.iter().map(|file| Ok(fs::metadata(tree.join(file))?.len().div_ceil(1024)));
    let kibibytes = sizes.sum::<Result<u64>>()?.to_string();
    let control =
        release.template("debian/control", &[("LIBRARIES", libraries), ("KIBIBYTES", &kibibytes)])?;
    write(&tree.join("DEBIAN/control"), &control)?;

    // `dpkg --verify` uses these checksums.
    let sums = capture_stdout(Command::new("md5sum").args(&files).current_dir(&tree))?;
    write(&tree.join("DEBIAN/md5sums"), &format!("{sums}\n"))?;
    run_checked(Command::new("chmod").args(["--recursive", "u+rw,go=rX,a-s"]).arg(&tree))?;

    let name = format!("tollgate_{VERSION}_{}.deb", release.architecture);
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.env("SOURCE_DATE_EPOCH", &release.time).arg("--root-owner-group");
    // xz would be slightly smaller, but decompressing it would dominate the installation time.
    let best = release.compression == Compression::Best;
    dpkg.args(["-Zzstd", if best { "-z19" } else { "-z1" }]);
    capture_stdout(dpkg.arg("--build").arg(&tree).arg(release.output.join(&name)))?;
    Ok(name)
}
