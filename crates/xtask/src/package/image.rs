//! Builds the container image as an OCI archive, without a container engine.
//!
//! The image has a single layer with the server and its shared libraries. It contains no other programs.

use super::{Release, VERSION, copy, write};
use crate::steps::{capture_stdout, run_checked};
use anyhow::{Context as _, Result, ensure};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// The server's user ID. It must match `packaging/image` and the Helm chart.
const USER: u32 = 65532;

/// The directories that the server's user owns: the data volume, and the scratch space of offline backtests.
const WRITABLE: [&str; 2] = ["var/lib/tollgate", "tmp"];

/// The files in `packaging/image` and their destinations in the image.
const FILES: [(&str, &str); 5] = [
    ("passwd", "etc/passwd"),
    ("group", "etc/group"),
    ("nsswitch.conf", "etc/nsswitch.conf"),
    ("tollgate.toml", "etc/tollgate/tollgate.toml"),
    ("trial.toml", "etc/tollgate/trial.toml"),
];

/// Builds the image and returns its file name. `libraries` lists Debian packages in `Depends` format.
pub(super) fn build(release: &Release<'_>, libraries: &str) -> Result<String> {
    let tree = release.staging.join("image");
    let layout = release.staging.join("layout");
    fill(release, libraries, &tree)?;

    let layer = release.staging.join("layer.tar");
    let mut tar = release.tar(0);
    run_checked(tar.arg("--create").arg("--file").arg(&layer).args(top_entries(&tree)?).current_dir(&tree))?;

    // Container engines copy a directory's owner to a new volume.
    for directory in WRITABLE {
        fs::create_dir_all(tree.join(directory))?;
    }
    let mut tar = release.tar(USER);
    run_checked(tar.arg("--append").arg("--file").arg(&layer).args(WRITABLE).current_dir(&tree))?;

    let config = release.template("image/config.json", &[("LAYER", &sha256(&layer)?)])?;
    let config = Blob::from_text(&layout, "config.v1+json", &config)?;
    run_checked(Command::new("gzip").args(["--no-name", release.gzip_level()]).arg(&layer))?;
    let layer = Blob::from_file(&layout, "layer.v1.tar+gzip", &layer.with_extension("tar.gz"))?;
    write_index(&layout, &config, &layer)?;

    let name = format!("tollgate-{VERSION}-image-{}.tar", release.architecture);
    let mut tar = release.tar(0);
    tar.arg("--create").arg("--file").arg(release.output.join(&name));
    run_checked(tar.args(top_entries(&layout)?).current_dir(&layout))?;
    Ok(name)
}

fn fill(release: &Release<'_>, libraries: &str, tree: &Path) -> Result<()> {
    copy(&release.usr(), &tree.join("usr"))?;
    for (from, to) in FILES {
        copy(&release.sources.join("packaging/image").join(from), &tree.join(to))?;
    }

    let copy_from_host = |path: &str| copy(Path::new(path), &tree.join(path.trim_start_matches('/')));
    let mut ldd = Command::new("ldd");
    ldd.env("LD_LIBRARY_PATH", super::debian::library_directory()).arg(release.server());
    let loaded = capture_stdout(&mut ldd)?;
    ensure!(!loaded.contains("not found"), "a shared library is missing:\n{loaded}");

    for library in loaded.split_whitespace().filter(|word| word.starts_with('/')) {
        copy_from_host(library)?;
    }

    // Use only Mozilla's certificates, because the host's bundle may include private CAs.
    let public = Path::new("/usr/share/ca-certificates/mozilla");
    let authorities = capture_stdout(Command::new("cat").args(top_entries(public)?).current_dir(public))?;
    write(&tree.join("etc/ssl/certs/ca-certificates.crt"), &format!("{authorities}\n"))?;
    copy_from_host("/usr/share/doc/ca-certificates/copyright")?;

    // Vulnerability scanners use these files to identify the distribution and package versions.
    copy_from_host("/etc/os-release")?;
    for package in libraries.split(", ").filter_map(|dependency| dependency.split(' ').next()) {
        let mut query = Command::new("dpkg-query");
        let status =
            capture_stdout(query.arg("--status").arg(format!("{package}:{}", release.architecture)))?;
        write(&tree.join("var/lib/dpkg/status.d").join(package), &format!("{status}\n"))?;
        copy_from_host(&format!("/usr/share/doc/{package}/copyright"))?;
    }

    Ok(())
}

fn write_index(layout: &Path, config: &Blob, layer: &Blob) -> Result<()> {
    let manifest = format!(
        r#"{{"schemaVersion":2,"mediaType":"{MEDIA_TYPE}.manifest.v1+json","config":{{{}}},"layers":[{{{}}}]}}"#,
        config.descriptor, layer.descriptor
    );
    let manifest = Blob::from_text(layout, "manifest.v1+json", &manifest)?.descriptor;

    // containerd requires a fully qualified name, including the default registry.
    let names = format!(
        r#""org.opencontainers.image.ref.name":"{VERSION}","io.containerd.image.name":"docker.io/library/tollgate:{VERSION}""#
    );
    let index = format!(r#"{{"schemaVersion":2,"manifests":[{{{manifest},"annotations":{{{names}}}}}]}}"#);
    write(&layout.join("index.json"), &index)?;
    write(&layout.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;

    // `docker load` reads `manifest.json`.
    let config = &config.path;
    let layer = &layer.path;
    let docker =
        format!(r#"[{{"Config":"{config}","RepoTags":["tollgate:{VERSION}"],"Layers":["{layer}"]}}]"#);
    write(&layout.join("manifest.json"), &docker)
}

const MEDIA_TYPE: &str = "application/vnd.oci.image";

/// A content-addressed file in the OCI layout.
struct Blob {
    path: String,
    /// The JSON fields of the blob's OCI descriptor, without braces.
    descriptor: String,
}

impl Blob {
    fn from_text(layout: &Path, kind: &str, text: &str) -> Result<Blob> {
        let file = layout.join("blob");
        write(&file, text)?;
        Blob::from_file(layout, kind, &file)
    }

    /// Moves the file into the layout.
    fn from_file(layout: &Path, kind: &str, file: &Path) -> Result<Blob> {
        let sum = sha256(file)?;
        let size = fs::metadata(file)?.len();
        let path = format!("blobs/sha256/{sum}");
        fs::create_dir_all(layout.join("blobs/sha256"))?;
        fs::rename(file, layout.join(&path))?;

        let descriptor =
            format!(r#""mediaType":"{MEDIA_TYPE}.{kind}","digest":"sha256:{sum}","size":{size}"#);
        Ok(Blob { path, descriptor })
    }
}

fn sha256(file: &Path) -> Result<String> {
    let line = capture_stdout(Command::new("sha256sum").stdin(fs::File::open(file)?))?;
    Ok(line.split(' ').next().context("sha256sum printed nothing")?.to_string())
}

/// Returns the sorted entry names of a directory.
fn top_entries(directory: &Path) -> Result<Vec<PathBuf>> {
    let names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().into()));
    let mut names = names.collect::<Result<Vec<PathBuf>>>()?;
    names.sort();
    Ok(names)
}
