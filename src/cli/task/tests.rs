//! Runs the driver on simulated hosts, and checks what each plan gives to whom.

use std::collections::{BTreeMap, BTreeSet};

use super::args::{BackupArgs, task_words};
use super::driver::{self, HostError, Outcome, Request, Site};
use super::members::{Member, Members};
use super::plan::{Files, Host, Kind, Plan, Role};
use super::plans::{Cluster, Inputs, backups, notifications, passwords, upgrade};
use super::{remote, text};
use crate::cli::new_cluster::host::NewHost;
use crate::config::PatroniAccess;
use crate::host::Document;
use crate::host::key_pair::KeyPair;

const PATRONI: &str = "restapi: {listen: 'a:8008'}\npostgresql: {data_dir: /d, bin_dir: /usr/lib/postgresql/17/bin, \
                       authentication: {replication: {username: r}, rewind: {username: w}}}\n";

fn members(running: &[(&str, &str)], admitted: &[&str]) -> Result<Members, String> {
    let voter = |address: &str| NewHost {
        name: String::new(),
        address: address.parse().unwrap(),
        raft_port: 2222,
    };
    let member = |(name, address): &(&str, &str)| Member {
        name: (*name).into(),
        address: address.parse().unwrap(),
    };
    let records = Vec::from_iter(
        admitted
            .iter()
            .map(|it| format!("hostssl replication r {it} scram-sha-256")),
    );
    let records = Vec::from_iter(records.iter().map(String::as_str));
    Members::new(
        ["10.0.1.1", "10.0.3.9", "10.0.2.1"].map(voter),
        running.iter().map(member).collect(),
        &records,
        "r",
    )
}

const SERVERS: [(&str, &str); 2] = [("pg1", "10.0.1.1"), ("pg2", "10.0.2.1")];

fn cluster() -> Cluster {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, PATRONI).unwrap();
    Cluster {
        scope: "orders".into(),
        members: members(&SERVERS, &[]).unwrap(),
        primary: Some("pg1".into()),
        version: Some(17),
        access: PatroniAccess::read(file.path()).unwrap(),
        patroni: Document::parse("", PATRONI).unwrap(),
        own_file: Document::parse(
            "",
            r#"{"probe": {"user": "c"}, "clusters": [{"password": "old"}]}"#,
        )
        .unwrap(),
        backup_files: Inputs::new(),
        notifications: Inputs::new(),
    }
}

fn empty() -> Plan {
    Plan {
        id: "0123456789".into(),
        ..Plan::default()
    }
}

/// The first password is `secret1`, which is the Raft password in a change of all.
fn counter() -> impl FnMut() -> String {
    let mut numbers = 1..;
    move || format!("secret{}", numbers.next().unwrap())
}

fn key_change() -> Plan {
    let pair = KeyPair {
        certificate: "public".into(),
        key: "secret0".to_owned().into(),
    };
    passwords::draft(empty(), &cluster(), Some(&pair), false, &mut counter())
        .unwrap()
        .finish()
}

fn backup_plan(cluster: &Cluster, args: &BackupArgs) -> Result<Plan, String> {
    let keys = Inputs::from_iter(backups::KEY_VARIABLES.map(|it| (it.into(), "secret".into())));
    Ok(backups::draft(empty(), cluster, args, &keys, &mut counter())?.finish())
}

fn repository(location: &str) -> BackupArgs {
    BackupArgs {
        repository: location.into(),
        encrypt: true,
        ..BackupArgs::default()
    }
}

fn plans() -> [Plan; 4] {
    let settings = Inputs::from([(notifications::SETTINGS.into(), "{}".into())]);
    [
        key_change(),
        backup_plan(&cluster(), &repository("/mnt/backup")).unwrap(),
        notifications::draft(empty(), &cluster(), &settings).finish(),
        upgrade::draft(empty(), &cluster(), 18, None)
            .unwrap()
            .finish(),
    ]
}

fn texts(files: &Files) -> BTreeMap<&str, String> {
    let files = files.decoded().unwrap().into_iter();
    BTreeMap::from_iter(files.map(|(path, content)| (path, String::from_utf8(content).unwrap())))
}

/// Hosts that behave as `task.sh` does.
#[derive(Default)]
struct Model {
    /// The ID and the finished steps of each host's task.
    tasks: BTreeMap<String, (String, BTreeSet<String>)>,
    /// The steps that have had their effect, each with its place in the plan.
    effects: Vec<(String, String)>,
    /// The server that accepts a step for a role.
    chosen: &'static str,
    /// The number of the request at which the connection is lost, and whether its effect still occurs.
    cut: Option<(usize, bool)>,
    requests: usize,
    failing_step: &'static str,
    absent: &'static str,
    declines: bool,
    said: String,
}

impl Model {
    fn new() -> Self {
        Self {
            chosen: "pg1",
            ..Self::default()
        }
    }

    fn serve(
        &mut self,
        plan: &Plan,
        host: &Host,
        request: Request<'_>,
    ) -> Result<String, HostError> {
        match request {
            Request::Inspect => {
                let lines = |(id, done): &(String, BTreeSet<String>)| {
                    Vec::from_iter([id].into_iter().chain(done).cloned())
                };
                return Ok(self
                    .tasks
                    .get(&host.name)
                    .map(lines)
                    .unwrap_or_default()
                    .join("\n"));
            }
            Request::Begin => assert!(
                self.tasks
                    .insert(host.name.clone(), (plan.id.clone(), BTreeSet::new()))
                    .is_none()
            ),
            Request::Resume => assert!(self.tasks.contains_key(&host.name)),
            Request::End => drop(self.tasks.remove(&host.name).unwrap()),
            Request::Perform(name) => {
                let all = [&plan.steps, &plan.abandonment, &plan.reversal]
                    .into_iter()
                    .flatten();
                let step = all
                    .into_iter()
                    .find(|it| it.name == name && it.hosts.contains(&host.name))
                    .unwrap();
                if step.hosts.len() > 1 && host.name != self.chosen {
                    return Err(HostError::NotHere);
                } else if name == self.failing_step {
                    return Err(HostError::Failed("no space\u{1b}".into()));
                } else if self
                    .tasks
                    .get_mut(&host.name)
                    .unwrap()
                    .1
                    .insert(name.into())
                {
                    self.effects.push((name.into(), step.place.clone()));
                }
            }
        }
        Ok(String::new())
    }

    /// Repeats the command, each time after a failover, until the task has finished.
    fn finish(&mut self, plan: &Plan) {
        for _ in 0..4 {
            let result = driver::run(plan, self);
            if result == Ok(Outcome::Finished)
                || (self.tasks.is_empty() && !self.effects.is_empty())
            {
                return;
            }
            self.chosen = if self.chosen == "pg1" { "pg2" } else { "pg1" };
        }
        panic!("the task has not finished: {}", self.said);
    }
}

impl Site for Model {
    fn request(
        &mut self,
        plan: &Plan,
        host: &Host,
        request: Request<'_>,
    ) -> Result<String, HostError> {
        self.requests += 1;
        let cut = self.cut.filter(|it| it.0 == self.requests);
        if host.name == self.absent || cut.is_some_and(|it| !it.1) {
            return Err(HostError::Unreachable("timeout".into()));
        }
        let reply = self.serve(plan, host, request);
        cut.map_or(reply, |_| Err(HostError::Unreachable("timeout".into())))
    }

    fn say(&mut self, text: &str) {
        self.said += text;
    }

    fn confirm(&mut self) -> bool {
        !self.declines
    }

    fn keep(&mut self, _: &Plan) -> Result<(), String> {
        Ok(())
    }

    fn pause(&mut self) {}
}

#[test]
fn each_step_has_its_effect_once_and_in_order_wherever_the_connection_is_lost() {
    for plan in plans() {
        let expected = Vec::from_iter(
            plan.steps
                .iter()
                .map(|it| (it.name.clone(), it.place.clone())),
        );
        let mut undisturbed = Model::new();
        undisturbed.finish(&plan);
        for cut in (1..=undisturbed.requests).flat_map(|it| [(it, false), (it, true)]) {
            let mut model = Model {
                cut: Some(cut),
                ..Model::new()
            };
            model.finish(&plan);
            assert_eq!(model.effects, expected, "{cut:?}");
            assert!(model.tasks.is_empty(), "{cut:?}");
            let stops = plan
                .steps
                .iter()
                .filter(|it| matches!(it.kind, Kind::Stop(_)));
            assert!(model.said.matches("Then repeat this command").count() >= stops.count());
        }
    }
}

#[test]
fn failed_check_ends_the_task_and_failed_change_names_the_way_on() {
    let plan = key_change();
    let mut model = Model {
        failing_step: "check-passwords",
        ..Model::new()
    };
    assert!(
        driver::run(&plan, &mut model)
            .unwrap_err()
            .contains("The cluster is unchanged")
    );
    assert!(model.tasks.is_empty());
    model.failing_step = "copy-key";
    let error = driver::run(&plan, &mut model).unwrap_err();
    assert!(
        error.contains("copy-key has failed on pg1 (10.0.1.1):\n    | no space"),
        "{error}"
    );
    assert!(error.ends_with("abandon --server 10.0.1.1") && model.tasks.len() == 3);
    assert!(!super::harmless(&error).contains('\u{1b}'));
}

#[test]
fn nothing_begins_without_consent_beside_another_task_or_with_an_absent_host() {
    let other = BTreeMap::from([("pg2".into(), ("other".into(), BTreeSet::new()))]);
    for mut model in [
        Model {
            declines: true,
            ..Model::new()
        },
        Model {
            tasks: other,
            ..Model::new()
        },
        Model {
            absent: "witness",
            ..Model::new()
        },
    ] {
        assert!(driver::run(&key_change(), &mut model).is_err());
        assert!(model.effects.is_empty() && !model.tasks.contains_key("pg1"));
    }
}

#[test]
fn record_of_the_witness_skips_no_step_of_a_server() {
    let plan = key_change();
    let all = BTreeSet::from_iter(plan.steps.iter().map(|it| it.name.clone()));
    let mut model = Model::new();
    model.tasks.insert("witness".into(), (plan.id.clone(), all));
    model.finish(&plan);
    assert_eq!(
        model.effects.len(),
        plan.steps.iter().filter(|it| it.place != "witness").count()
    );
}

#[test]
fn abandonment_omits_an_absent_host_but_no_step_for_a_role() {
    let [.., plan] = plans();
    let mut model = Model {
        failing_step: "upgrade",
        ..Model::new()
    };
    assert!(driver::run(&plan, &mut model).is_err());
    (model.absent, model.chosen) = ("pg2", "pg2");
    let error = driver::abandon(&plan, &plan.reversal, &mut model).unwrap_err();
    assert!(error.starts_with("no server is the old standby"), "{error}");
    assert!(model.effects.iter().all(|it| it.0 != "stop-new"));
    driver::abandon(&plan, &plan.abandonment, &mut model).unwrap();
    assert_eq!(Vec::from_iter(model.tasks.keys()), ["pg2"]);
    assert!(
        model
            .said
            .ends_with("sh /var/lib/pg-witness-task/orders/task.sh end\n")
    );
}

#[test]
fn upgrade_cannot_continue_once_its_reversal_has_begun() {
    let [.., plan] = plans();
    let mut model = Model {
        failing_step: "copy-database",
        ..Model::new()
    };
    assert!(driver::run(&plan, &mut model).is_err());
    model.failing_step = "return";
    assert!(driver::abandon(&plan, &plan.reversal, &mut model).is_err());
    assert!(
        driver::run(&plan, &mut model)
            .unwrap_err()
            .contains("--accept-loss")
    );
}

#[test]
fn every_step_has_a_function_and_occurs_once_on_its_host() {
    for plan in plans() {
        for host in &plan.hosts {
            let code = String::from_iter(texts(&host.files).into_values());
            for steps in [&plan.steps, &plan.abandonment, &plan.reversal] {
                let own = Vec::from_iter(steps.iter().filter(|it| it.hosts.contains(&host.name)));
                assert_eq!(
                    BTreeSet::from_iter(own.iter().map(|it| &it.name)).len(),
                    own.len()
                );
                for step in own.iter().filter(|it| !it.name.starts_with("stop-for-")) {
                    let function = format!("\nstep_{}() ", step.name.replace('-', "_"));
                    assert!(code.contains(&function), "{function}");
                }
            }
        }
    }
}

#[test]
fn witness_gets_no_secret_but_the_raft_password() {
    let plan = key_change();
    let secrets = |role| {
        let host = plan.hosts.iter().find(|it| it.role == role).unwrap();
        let all = String::from_iter(texts(&plan.files_of(host)).into_values());
        (
            Vec::from_iter((0..9).filter(|it| all.contains(&format!("secret{it}")))),
            all.contains(r#""hosts""#),
        )
    };
    assert_eq!(secrets(Role::Witness), (vec![1], false));
    assert_eq!(secrets(Role::Server), (Vec::from_iter(0..8), true));
    assert!(!text::instructions(&plan).contains("secret"));
}

#[test]
fn passwords_change_only_if_every_admitted_host_is_a_member_and_the_reverse() {
    let with_replica = [SERVERS[0], SERVERS[1], ("pg3", "10.0.4.1")];
    let check = |running: &[_], admitted: &[_]| members(running, admitted)?.require_all_present();
    assert_eq!(
        check(&SERVERS, &["10.0.1.1/32", "10.0.0.0/16", "samehost"]),
        Ok(())
    );
    assert_eq!(check(&with_replica, &["10.0.4.1/32"]), Ok(()));
    assert!(
        check(&SERVERS, &["10.0.4.1/32"])
            .unwrap_err()
            .contains("lock that host out")
    );
    assert!(
        check(&with_replica, &["10.0.0.0/16"])
            .unwrap_err()
            .contains("pg3 is a member")
    );
    assert!(
        check(&SERVERS[..1], &[])
            .unwrap_err()
            .contains("both servers")
    );
    assert!(
        check(&[SERVERS[0], SERVERS[1], ("x", "10.0.3.9")], &[])
            .unwrap_err()
            .contains("three servers")
    );
}

#[test]
fn takeover_of_backups_keeps_the_retention_and_the_passphrase() {
    let mut cluster = cluster();
    let own = "[global]\nrepo1-path=/mnt/backup/pgbackrest\nrepo1-retention-full=30\nrepo1-cipher-pass=mine\n[orders]\n";
    cluster
        .backup_files
        .insert("pgbackrest.conf".into(), own.into());
    let plan = backup_plan(&cluster, &repository("s3://bucket/a/")).unwrap();
    let settings = &texts(&plan.kept)["pgbackrest.conf"];
    for line in [
        "repo1-path=/a",
        "repo1-retention-full=30",
        "repo1-cipher-pass=mine",
        "repo1-s3-bucket=bucket",
    ] {
        assert!(settings.lines().any(|it| it == line), "{line}: {settings}");
    }
    assert!(
        plan.steps
            .iter()
            .all(|it| !matches!(it.kind, Kind::Stop(_)))
    );
    for location in ["backup", "/a b", "/a%p", "/a;b", "s3://", "s3://b/x\ny"] {
        assert!(
            backup_plan(&cluster, &repository(location)).is_err(),
            "{location}"
        );
    }
}

#[test]
fn options_of_one_run_do_not_identify_the_task() {
    let words = |line: &str| task_words(line.split(' ').map(String::from)).join(" ");
    assert_eq!(
        words("cluster --server a upgrade --yes 18 --ssh-user=b --bin-dir /c"),
        "cluster upgrade 18 --bin-dir /c"
    );
}

#[test]
fn file_of_a_plan_cannot_leave_its_directory() {
    for path in ["/etc/passwd", "../x", "a/../../x", ".ssh/config", ""] {
        let mut files = Files::default();
        files.add(path, "");
        assert!(files.decoded().is_err(), "{path}");
    }
    assert!(
        Plan::parse(
            &Plan {
                directory: "..".into(),
                ..key_change()
            }
            .json()
        )
        .is_err()
    );
    assert!(Plan::parse(&key_change().json()).is_ok());
}

#[test]
fn operators_text_stays_one_word_in_a_remote_script() {
    let script = remote::compose(&["a b; $(reboot) '".into()], "{}", &Files::default(), None);
    assert!(
        script.contains(r"pg-witness 'a b; $(reboot) '\''' --compose"),
        "{script}"
    );
}
