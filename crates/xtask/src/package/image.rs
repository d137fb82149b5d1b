//! The container's image, as an archive in the OCI's layout, made without a container engine. Its one layer
//! has the server, the shared libraries that it loads, and no other program.

use super::{Release, VERSION, copy, write};
use crate::steps::{printed, succeed};
use anyhow::{Context as _, Result, ensure};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Who runs the server; `packaging/image` and the chart say the same.
const USER: u32 = 65532;
const VOLUME: &str = "var/lib/tollgate";

/// From `packaging/image`, to where in the image.
const FILES: [(&str, &str); 5] = [
    ("passwd", "etc/passwd"),
    ("group", "etc/group"),
    ("nsswitch.conf", "etc/nsswitch.conf"),
    ("tollgate.toml", "etc/tollgate/tollgate.toml"),
    ("trial.toml", "etc/tollgate/trial.toml"),
];

/// Answers the name of the file. `libraries`: their packages, as `Depends` lists them.
pub(super) fn build(release: &Release<'_>, libraries: &str) -> Result<String> {
    let (tree, layout) = (release.staging.join("image"), release.staging.join("layout"));
    fill(release, libraries, &tree)?;
    let layer = release.staging.join("layer.tar");
    let mut tar = release.tar(0);
    succeed(tar.arg("--create").arg("--file").arg(&layer).args(top_entries(&tree)?).current_dir(&tree))?;
    // An engine gives a new volume the owner of this directory.
    fs::create_dir_all(tree.join(VOLUME))?;
    succeed(release.tar(USER).arg("--append").arg("--file").arg(&layer).arg(VOLUME).current_dir(&tree))?;

    let config = release.template("image/config.json", &[("LAYER", &sha256(&layer)?)])?;
    let config = Blob::of_text(&layout, "config.v1+json", &config)?;
    succeed(Command::new("gzip").args(["--no-name", release.gzip_level()]).arg(&layer))?;
    let layer = Blob::of_file(&layout, "layer.v1.tar+gzip", &layer.with_extension("tar.gz"))?;
    write_index(&layout, &config, &layer)?;

    let name = format!("tollgate-{VERSION}-image-{}.tar", release.architecture);
    let mut tar = release.tar(0);
    tar.arg("--create").arg("--file").arg(release.output.join(&name));
    succeed(tar.args(top_entries(&layout)?).current_dir(&layout))?;
    Ok(name)
}

fn fill(release: &Release<'_>, libraries: &str, tree: &Path) -> Result<()> {
    copy(&release.usr(), &tree.join("usr"))?;
    for (from, to) in FILES {
        copy(&release.sources.join("packaging/image").join(from), &tree.join(to))?;
    }
    let from_machine = |path: &str| copy(Path::new(path), &tree.join(path.trim_start_matches('/')));
    let loaded = printed(Command::new("ldd").arg(release.server()))?;
    ensure!(!loaded.contains("not found"), "the server lacks a library:\n{loaded}");
    loaded.split_whitespace().filter(|word| word.starts_with('/')).try_for_each(from_machine)?;
    // The machine's own bundle may have authorities that its administrator has added.
    let public = Path::new("/usr/share/ca-certificates/mozilla");
    let authorities = printed(Command::new("cat").args(top_entries(public)?).current_dir(public))?;
    write(&tree.join("etc/ssl/certs/ca-certificates.crt"), &format!("{authorities}\n"))?;
    from_machine("/usr/share/doc/ca-certificates/copyright")?;
    // Scanners for vulnerabilities learn from these which libraries of which system an image has.
    from_machine("/etc/os-release")?;
    for package in libraries.split(", ").filter_map(|dependency| dependency.split(' ').next()) {
        let mut query = Command::new("dpkg-query");
        let status = printed(query.arg("--status").arg(format!("{package}:{}", release.architecture)))?;
        write(&tree.join("var/lib/dpkg/status.d").join(package), &format!("{status}\n"))?;
        from_machine(&format!("/usr/share/doc/{package}/copyright"))?;
    }
    Ok(())
}

fn write_index(layout: &Path, config: &Blob, layer: &Blob) -> Result<()> {
    let manifest = format!(
        r#"{{"schemaVersion":2,"mediaType":"{MEDIA_TYPE}.manifest.v1+json","config":{{{}}},"layers":[{{{}}}]}}"#,
        config.descriptor, layer.descriptor
    );
    let manifest = Blob::of_text(layout, "manifest.v1+json", &manifest)?.descriptor;
    // containerd wants the name in full, with the registry that a name without one stands for.
    let names = format!(
        r#""org.opencontainers.image.ref.name":"{VERSION}","io.containerd.image.name":"docker.io/library/tollgate:{VERSION}""#
    );
    let index = format!(r#"{{"schemaVersion":2,"manifests":[{{{manifest},"annotations":{{{names}}}}}]}}"#);
    write(&layout.join("index.json"), &index)?;
    write(&layout.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;
    // `docker load` reads this one.
    let (config, layer) = (&config.path, &layer.path);
    let docker =
        format!(r#"[{{"Config":"{config}","RepoTags":["tollgate:{VERSION}"],"Layers":["{layer}"]}}]"#);
    write(&layout.join("manifest.json"), &docker)
}

const MEDIA_TYPE: &str = "application/vnd.oci.image";

/// A file of the layout, which is called after its checksum.
struct Blob {
    path: String,
    /// The members of the JSON object by which other files refer to it.
    descriptor: String,
}

impl Blob {
    fn of_text(layout: &Path, kind: &str, text: &str) -> Result<Blob> {
        let file = layout.join("blob");
        write(&file, text)?;
        Blob::of_file(layout, kind, &file)
    }

    /// Moves the file into the layout.
    fn of_file(layout: &Path, kind: &str, file: &Path) -> Result<Blob> {
        let (sum, size) = (sha256(file)?, fs::metadata(file)?.len());
        let path = format!("blobs/sha256/{sum}");
        fs::create_dir_all(layout.join("blobs/sha256"))?;
        fs::rename(file, layout.join(&path))?;
        let descriptor =
            format!(r#""mediaType":"{MEDIA_TYPE}.{kind}","digest":"sha256:{sum}","size":{size}"#);
        Ok(Blob { path, descriptor })
    }
}

fn sha256(file: &Path) -> Result<String> {
    let line = printed(Command::new("sha256sum").stdin(fs::File::open(file)?))?;
    Ok(line.split(' ').next().context("sha256sum printed nothing")?.to_string())
}

/// The names in a directory, in order.
fn top_entries(directory: &Path) -> Result<Vec<PathBuf>> {
    let names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().into()));
    let mut names = names.collect::<Result<Vec<PathBuf>>>()?;
    names.sort();
    Ok(names)
}
