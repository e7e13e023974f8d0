//! Reads and writes the files on the machine where the operator runs the command.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::{env, io};

use serde_json::{Value, json};

use super::args::Task;
use super::plan::{Files, Plan};
use super::plans::{Inputs, backups, notifications, replace};
use crate::config::read_file;
use crate::host::file::{self, Ownership};
use crate::host::{Document, task_file};

fn text(path: &Path) -> Result<String, String> {
    Ok(read_file(path)?.text.to_string())
}

/// Returns the files and variables that a task takes from this machine.
pub(super) fn inputs(task: &Task) -> Result<Inputs, String> {
    let mut inputs = Inputs::new();
    match task {
        Task::SetUpBackups(args) => {
            for variable in backups::KEY_VARIABLES
                .into_iter()
                .filter(|_| backups::is_s3(args))
            {
                inputs.extend(env::var(variable).ok().map(|it| (variable.into(), it)));
            }
            if let Some(path) = &args.ca_file {
                inputs.insert(backups::CA_FILE.into(), text(path)?);
            }
        }
        Task::Replace {
            ca_key: Some(path), ..
        } => drop(inputs.insert(replace::CA_KEY.into(), text(path)?)),
        Task::SetUpNotifications { file } => {
            let missing = || {
                format!(
                    "{} has no section notify; see pg-witness help notifications",
                    file.display()
                )
            };
            let mut section = Document::read(file)?
                .get("notify")
                .ok_or_else(missing)?
                .clone();
            attach_files(&mut section, file.parent().unwrap_or(file), &mut inputs)?;
            inputs.insert(
                notifications::SETTINGS.into(),
                json!({"notify": section}).to_string(),
            );
        }
        Task::Abandon(_) => return Err("no task is unfinished on this server".into()),
        _ => {}
    }
    Ok(inputs)
}

/// Reads each file that the section names, and replaces its path by the one on the witness.
fn attach_files(section: &mut Value, directory: &Path, inputs: &mut Inputs) -> Result<(), String> {
    match section {
        Value::Array(items) => items
            .iter_mut()
            .try_for_each(|it| attach_files(it, directory, inputs)),
        Value::Object(keys) => keys.iter_mut().try_for_each(|(key, value)| match value {
            Value::String(path) if key.ends_with("_file") => {
                let name = format!("{:08x}", crate::reactor::draw::<u32>());
                inputs.insert(name.clone(), text(&directory.join(&*path))?);
                *path = format!("{}/{name}", notifications::DIRECTORY);
                Ok(())
            }
            _ => attach_files(value, directory, inputs),
        }),
        _ => Ok(()),
    }
}

/// Returns the packages and container images in `directory`.
pub(super) fn packages(directory: &Path) -> Result<Files, String> {
    let mut files = Files::default();
    let mut read = || -> io::Result<()> {
        for entry in fs::read_dir(directory)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let is_own = name.contains(concat!(env!("CARGO_PKG_VERSION"), "-"))
                && name.starts_with("pg-witness");
            if is_own
                && [".deb", ".rpm", "-oci.tar"]
                    .iter()
                    .any(|it| name.ends_with(it))
            {
                files.add(&name, fs::read(directory.join(&name))?);
            }
        }
        Ok(())
    };
    read().map_err(|error| {
        format!(
            "cannot read the packages in {}: {error}",
            directory.display()
        )
    })?;
    Ok(files)
}

/// Returns the plan of this server's unfinished task.
pub(super) fn unfinished_plan() -> Result<Option<Plan>, String> {
    let json = task_file("plan.json");
    json.as_deref().map(Plan::parse).transpose()
}

pub(super) fn require_free_directory(plan: &Plan) -> Result<(), String> {
    let is_free = fs::symlink_metadata(&plan.directory).is_err();
    is_free.ok_or_else(|| {
        format!(
            "{} already exists and is never overwritten; run this command in another directory",
            plan.directory
        )
    })
}

/// Writes the operator's files and the directories of all hosts.
pub(super) fn write_all(plan: &Plan) -> Result<(), String> {
    require_free_directory(plan)?;
    let directory = Path::new(&plan.directory);
    write(directory, &plan.kept)?;
    plan.hosts
        .iter()
        .try_for_each(|it| write(&directory.join(plan.directory_of(it)), &plan.files_of(it)))
}

/// Creates private files. One that exists is kept, because the operator may have edited it during a stop.
pub(super) fn write(directory: &Path, files: &Files) -> Result<(), String> {
    for (path, content) in files.decoded()? {
        let path = directory.join(path);
        let created = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path.parent().unwrap_or(directory));
        created.map_err(|error| format!("cannot create {}: {error}", directory.display()))?;
        if fs::symlink_metadata(&path).is_err() {
            file::write(&path, &content, Ownership::own(0o600))?;
        }
    }
    Ok(())
}
