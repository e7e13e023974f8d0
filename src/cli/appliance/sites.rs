//! `pg-witness appliance add-site` and `remove-site`. Each sends the operator's directory with one element of `clusters`
//! more or less, and changes the directory once the appliance has accepted that. Each can be repeated.

use std::path::Path;
use std::time::Duration;

use pysyncobj::utility::UtilityRequest;
use serde_json::Value;

use super::ApplianceArgs;
use super::directory::{Directory, keys_of};
use super::exchange::{Exchange, POLL_INTERVAL, POLL_TIME_MAX};
use super::quorum;
use crate::appliance::remote::CONFIGURATION;
use crate::appliance::remote::request::Operation;
use crate::cli::upload::Port;
use crate::config::{ClusterConfig, shown};
use crate::host::{Document, file};
use crate::reactor::{Timer, within};
use crate::transport::utility_client::ask;

/// How long the appliance may take to serve a new site.
const START_TIME_MAX: Duration = Duration::from_secs(60);

fn name_of(cluster: &Value) -> Option<&str> {
    cluster.get("name")?.as_str()
}

pub(super) async fn add(
    args: &ApplianceArgs,
    directory: &Directory,
    site: &Path,
) -> Result<String, String> {
    let file = site.join(CONFIGURATION);
    let document = Document::read(&file)?;
    let clusters = document.values("clusters.*");
    let Some((cluster, name)) = (match clusters.as_slice() {
        [one] if one.get("etcd3").is_none() => name_of(one).map(|name| (*one, name)),
        _ => None,
    }) else {
        return Err(format!(
            "{}: this is not the file of a witness with one named cluster; name the witness's directory that new-cluster has created",
            file.display()
        ));
    };
    let add = |all: &mut Vec<Value>| {
        if !all.contains(cluster) {
            all.push(cluster.clone());
        }
    };
    let (sentence, added) = change(args, directory, name, add).await?;
    let added = added.ok_or(sentence.clone())?;
    let (address, keys) = (&added.self_addr, keys_of(added.password.as_ref()));
    let answers = async {
        while ask(address, &keys, UtilityRequest::Status, POLL_TIME_MAX)
            .await
            .is_none()
        {
            Timer::after(POLL_INTERVAL).await;
        }
    };
    let name = shown(name);
    match within(START_TIME_MAX, answers).await {
        Some(()) => Ok(format!(
            "{sentence} The appliance serves {name} at {address}."
        )),
        None => Err(format!(
            "the appliance has added {name}, but {address} does not answer; check the firewall, and see the appliance's status page"
        )),
    }
}

pub(super) async fn remove(
    args: &ApplianceArgs,
    directory: &Directory,
    name: &str,
    is_forced: bool,
) -> Result<String, String> {
    let (clusters, shown_name) = (&directory.config.clusters, shown(name));
    let Some(cluster) = clusters.iter().find(|it| it.name == name) else {
        let file = directory.file();
        return Err(format!("{} has no cluster {shown_name}", file.display()));
    };
    let port = Port {
        address: cluster.self_addr.clone(),
        keys: keys_of(cluster.password.as_ref()),
    };
    if !is_forced
        && quorum::witness_status(&port)
            .await
            .is_some_and(|it| quorum::is_needed(&it))
    {
        return Err(format!(
            "another member of {shown_name} is down, so that cluster would lose its quorum; start that member, or add --force"
        ));
    }
    let remove = |all: &mut Vec<Value>| all.retain(|it| name_of(it) != Some(name));
    let (sentence, _) = change(args, directory, name, remove).await?;
    Ok(format!(
        "{sentence} The appliance has removed {shown_name}."
    ))
}

/// Sends the edited list through the port of another site. Returns the appliance's answer, and the site if the list
/// has it.
async fn change(
    args: &ApplianceArgs,
    directory: &Directory,
    name: &str,
    edit: impl FnOnce(&mut Vec<Value>),
) -> Result<(String, Option<ClusterConfig>), String> {
    let path = directory.file();
    let _lock = file::lock(&path)?;
    let mut others = directory
        .config
        .clusters
        .iter()
        .filter(|it| it.name != name);
    let other = others.find(|it| {
        args.cluster
            .as_ref()
            .is_none_or(|wanted| it.name == *wanted)
    });
    let other = other.ok_or_else(|| {
        format!(
            "the appliance needs a cluster other than {}, through whose port the request is sent",
            shown(name)
        )
    })?;
    let mut document = Document::read(&path)?;
    document.change_list("clusters", "change clusters", edit)?;
    let text = document.as_str();
    let site = directory
        .config_with(text)?
        .clusters
        .into_iter()
        .find(|it| it.name == name);
    let mut files = directory.files()?;
    files.retain(|(file, _)| file != CONFIGURATION);
    files.push((CONFIGURATION.into(), text.as_bytes().to_vec().into()));

    let port = directory.port(args, other);
    let operation = Operation::ChangeSite(name.into(), files);
    let sentence = Exchange::new(directory, &port)
        .send(&port, operation)
        .await?;
    file::rewrite(&path, text.as_bytes(), None)?;
    Ok((sentence, site))
}
