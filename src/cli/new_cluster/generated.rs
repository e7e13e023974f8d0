//! Gives `pg-witness cluster` the files that `new-cluster` and `replace-host` write. It creates them below the
//! current directory, signs any certificates, and reads them back.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::process::Command;

use super::args::NewCluster;
use super::host::NewHost;
use super::platform::Platform;
use super::replacement::args::ReplaceArgs;
use super::{appliance_steps, create, instructions, replacement, this_host, write, write_files};
use crate::cli::failure::Failure;
use crate::cli::password;
use crate::config::Env;
use crate::host::patronictl::output;

/// The installation of a cluster, or of one of its hosts.
pub(in crate::cli) struct Generated {
    pub scope: String,
    /// The two servers and the witness.
    pub hosts: [NewHost; 3],
    /// The name that the appliance's steps give the directory of `files`.
    pub directory: String,
    /// The content of each file, by its path in that directory.
    pub files: BTreeMap<String, Vec<u8>>,
    /// The roles, the changes to a database, and the prices of the options.
    pub summary: String,
    /// The steps for the card, if the new witness is an appliance.
    pub appliance_steps: Option<String>,
}

/// The facts of a replacement, besides its installation.
pub(in crate::cli) struct Succession {
    pub old: NewHost,
    pub new: NewHost,
    pub synchronized_slot: Option<String>,
}

pub(in crate::cli) fn cluster(
    mut cluster: NewCluster,
    is_conversion: bool,
) -> Result<Generated, Failure> {
    if is_conversion {
        cluster = this_host::with_own_database(cluster).map_err(Failure::Failed)?;
    } else {
        this_host::use_own_system(&mut cluster).map_err(Failure::Failed)?;
    }
    let summary = format!(
        "{}The servers have PostgreSQL {} on {}.\n{}{}",
        instructions::roles(&cluster),
        cluster.postgresql,
        cluster.os,
        instructions::effects(&cluster),
        instructions::caveats(&cluster)
    );
    collect(&cluster, summary, |scratch| {
        write(&cluster, &scratch.join(cluster.directory()))?;
        sign(
            &cluster,
            scratch,
            &instructions::create_certificates(&cluster),
        )
    })
}

/// `ca_key` is the key of the first installation, which a cluster with `--tls` needs.
pub(in crate::cli) fn successor(
    args: &ReplaceArgs,
    ca_key: Option<&str>,
    env: &Env,
) -> Result<(Generated, Succession), Failure> {
    let plan = replacement::survey::plan(args, env).map_err(Failure::Failed)?;
    let (cluster, [old, new]) = (&plan.cluster, plan.hosts());
    if cluster.tls && ca_key.is_none() {
        return Err(Failure::Failed(
            "this cluster has --tls; name the key of its CA with --ca-key".into(),
        ));
    }
    let files = plan.files(&password::generate()).map_err(Failure::Failed)?;
    let summary = if cluster.is_server(new) {
        instructions::untested(cluster)
    } else {
        String::new()
    };
    let generated = collect(cluster, summary, |scratch| {
        let directory = cluster.directory();
        write_files(cluster, &scratch.join(&directory), files)?;
        let key_file = scratch.join(&cluster.name).join("ca.key");
        create(&key_file, ca_key.unwrap_or_default()).map_err(unwritable)?;
        let ca_file = format!("{directory}/{}/ca.crt", new.name);
        sign(
            cluster,
            scratch,
            &[instructions::create_certificate(cluster, new, &ca_file)],
        )
    })?;
    let succession = Succession {
        old: old.clone(),
        new: new.clone(),
        synchronized_slot: plan.synchronized_slot(),
    };
    Ok((generated, succession))
}

fn collect(
    cluster: &NewCluster,
    summary: String,
    generate: impl FnOnce(&Path) -> Result<(), Failure>,
) -> Result<Generated, Failure> {
    let scratch = format!(".pg-witness-{}", std::process::id());
    let (scratch, directory) = (Path::new(&scratch), cluster.directory());
    DirBuilder::new()
        .mode(0o700)
        .create(scratch)
        .map_err(unwritable)?;
    let mut files = BTreeMap::new();
    let result = generate(scratch)
        .and_then(|()| read_all(&scratch.join(&directory), "", &mut files).map_err(unwritable));
    result.and(fs::remove_dir_all(scratch).map_err(unwritable))?;
    Ok(Generated {
        scope: cluster.name.clone(),
        hosts: cluster.hosts().map(Clone::clone),
        directory,
        files,
        summary,
        appliance_steps: match &cluster.platform {
            Platform::Appliance(network) => Some(appliance_steps::text(cluster, network.as_ref())),
            _ => None,
        },
    })
}

fn sign(cluster: &NewCluster, scratch: &Path, commands: &[String]) -> Result<(), Failure> {
    if cluster.tls {
        output(
            Command::new("sh").arg("-e").current_dir(scratch),
            &commands.join("\n"),
        )
        .map_err(|why| {
            Failure::Failed(format!(
                "cannot create the certificates with openssl: {why}"
            ))
        })?;
    }
    Ok(())
}

fn read_all(
    directory: &Path,
    prefix: &str,
    files: &mut BTreeMap<String, Vec<u8>>,
) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = format!("{prefix}{}", entry.file_name().display());
        if entry.file_type()?.is_dir() {
            read_all(&entry.path(), &format!("{name}/"), files)?;
        } else {
            files.insert(name, fs::read(entry.path())?);
        }
    }
    Ok(())
}

fn unwritable(error: io::Error) -> Failure {
    Failure::Failed(format!("cannot write to the current directory: {error}"))
}
