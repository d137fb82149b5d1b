//! The Debian package, by Debian's own tools, of the files in `packaging/debian`.

use super::{Compression, Release, VERSION, copy, write};
use crate::steps::{printed, succeed};
use anyhow::{Context as _, Result};
use std::{fs, process::Command};

/// From `packaging/debian`, to where in the package's tree.
const FILES: [(&str, &str); 6] = [
    ("conffiles", "DEBIAN/conffiles"),
    ("postinst", "DEBIAN/postinst"),
    ("prerm", "DEBIAN/prerm"),
    ("postrm", "DEBIAN/postrm"),
    ("tollgate.toml", "etc/tollgate/tollgate.toml"),
    ("tollgate.service", "usr/lib/systemd/system/tollgate.service"),
];

/// The packages of the shared libraries that the server needs, as `Depends` lists them.
pub(super) fn libraries(release: &Release<'_>) -> Result<String> {
    // dpkg-shlibdeps works only where a source package seems to be, and wants a package's tree around the
    // server.
    fs::create_dir_all(release.staging.join("DEBIAN"))?;
    write(&release.staging.join("debian/control"), "")?;
    let mut shlibdeps = Command::new("dpkg-shlibdeps");
    shlibdeps.args(["-O", "--warnings=0"]).arg(release.server()).current_dir(&release.staging);
    let answer = printed(&mut shlibdeps)?;
    Ok(answer.strip_prefix("shlibs:Depends=").context("dpkg-shlibdeps names no library")?.to_string())
}

/// Answers the name of the file.
pub(super) fn build(release: &Release<'_>, libraries: &str) -> Result<String> {
    let tree = release.staging.join("deb");
    copy(&release.usr(), &tree.join("usr"))?;
    for (from, to) in FILES {
        copy(&release.sources.join("packaging/debian").join(from), &tree.join(to))?;
    }
    let listing = printed(Command::new("find").args(["usr", "-type", "f"]).current_dir(&tree))?;
    let mut files: Vec<&str> = listing.lines().collect();
    files.sort_unstable();
    let sizes = files.iter().map(|file| Ok(fs::metadata(tree.join(file))?.len().div_ceil(1024)));
    let kibibytes = sizes.sum::<Result<u64>>()?.to_string();
    let control =
        release.template("debian/control", &[("LIBRARIES", libraries), ("KIBIBYTES", &kibibytes)])?;
    write(&tree.join("DEBIAN/control"), &control)?;
    // `dpkg --verify` compares with these.
    let sums = printed(Command::new("md5sum").args(&files).current_dir(&tree))?;
    write(&tree.join("DEBIAN/md5sums"), &format!("{sums}\n"))?;
    succeed(Command::new("chmod").args(["--recursive", "u+rw,go=rX,a-s"]).arg(&tree))?;

    let name = format!("tollgate_{VERSION}_{}.deb", release.architecture);
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.env("SOURCE_DATE_EPOCH", &release.time).arg("--root-owner-group");
    // xz would be a little smaller, and take most of an installation's time.
    let best = release.compression == Compression::Best;
    dpkg.args(["-Zzstd", if best { "-z19" } else { "-z1" }]);
    printed(dpkg.arg("--build").arg(&tree).arg(release.output.join(&name)))?;
    Ok(name)
}
