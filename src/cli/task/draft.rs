//! Builds a [`Plan`] from the steps and files that `plans` adds. Pure.

use std::collections::BTreeMap;

use super::plan::{Host, Kind, Plan, Role, Step};
use crate::cli::new_cluster::script::FUNCTIONS;
use crate::util::text::shell_word;

/// Where a step runs.
#[derive(Debug, Clone, Copy)]
pub(super) enum On<'a> {
    Host(&'a str),
    /// On each host with one of these roles, in turn.
    Each(&'a [Role]),
    /// On the server that has this role when the step is due.
    Either(&'a str),
}

pub(super) const SERVERS: On<'static> = On::Each(&[Role::Server]);
pub(super) const PRIMARY: On<'static> = On::Either("the primary");
pub(super) const STANDBY: On<'static> = On::Either("the standby");

pub(super) struct Draft {
    pub plan: Plan,
    /// The variables of `settings.sh`. Every host gets them, so none is a secret.
    variables: BTreeMap<&'static str, String>,
}

impl Draft {
    pub(super) fn new(plan: Plan, scope: &str, hosts: Vec<Host>) -> Self {
        let directory = format!("{scope}-{}", plan.id.get(..6).unwrap_or_default());
        Self {
            plan: Plan {
                scope: scope.into(),
                directory,
                hosts,
                ..plan
            },
            variables: BTreeMap::new(),
        }
    }

    pub(super) fn set(&mut self, variable: &'static str, value: &str) {
        self.variables.insert(variable, value.into());
    }

    /// Gives every host the shell functions of some steps.
    pub(super) fn define(&mut self, name: &str, functions: &str) {
        self.give(
            On::Each(&[Role::Server, Role::Replica, Role::Witness]),
            &format!("steps-{name}.sh"),
            functions.as_bytes(),
        );
    }

    pub(super) fn give(&mut self, on: On<'_>, path: &str, content: &[u8]) {
        let names = self.names(on);
        let hosts = self.plan.hosts.iter_mut();
        hosts
            .filter(|it| names.contains(&it.name))
            .for_each(|it| it.files.add(path, content));
    }

    pub(super) fn check(&mut self, on: On<'_>, name: &str, title: &str) {
        let steps = self.steps(on, name, title, &Kind::Check);
        let index = self.plan.steps.partition_point(|it| it.kind == Kind::Check);
        self.plan.steps.splice(index..index, steps);
    }

    pub(super) fn change(&mut self, on: On<'_>, name: &str, title: &str) {
        let steps = self.steps(on, name, title, &Kind::Change);
        self.plan.steps.extend(steps);
    }

    /// Adds a stop, which the first host records.
    pub(super) fn stop(&mut self, name: &str, title: &str, text: String) {
        let first = self
            .plan
            .hosts
            .first()
            .map(|it| it.name.clone())
            .unwrap_or_default();
        let steps = self.steps(On::Host(&first), name, title, &Kind::Stop(text));
        self.plan.steps.extend(steps);
    }

    pub(super) fn when_abandoned(&mut self, on: On<'_>, name: &str, title: &str) {
        let steps = self.steps(on, name, title, &Kind::Change);
        self.plan.abandonment.extend(steps);
    }

    pub(super) fn when_reversed(&mut self, on: On<'_>, name: &str, title: &str) {
        let steps = self.steps(on, name, title, &Kind::Change);
        self.plan.reversal.extend(steps);
    }

    /// Adds the last step. The first host ends the task last, so its own record must show that nothing remains.
    pub(super) fn conclude(&mut self, name: &str) {
        let steps = self.steps(SERVERS, name, "Wait for a Yes", &Kind::Change);
        self.plan.steps.extend(steps.into_iter().rev());
    }

    /// Concludes a task in a running cluster.
    pub(super) fn end_with_yes(&mut self) {
        self.conclude("await-yes");
        self.when_abandoned(SERVERS, "report", "Report the status");
    }

    pub(super) fn finish(mut self) -> Plan {
        let servers = || self.plan.hosts.iter().filter(|it| it.role == Role::Server);
        let names = Vec::from_iter(servers().map(|it| &*it.name)).join(" ");
        let addresses = Vec::from_iter(servers().map(|it| &*it.address)).join(" ");
        let (scope, id) = (self.plan.scope.clone(), self.plan.id.clone());
        self.variables.extend([
            ("scope", scope),
            ("task_id", id),
            ("server_names", names),
            ("server_addresses", addresses),
        ]);
        for host in self.plan.hosts.clone() {
            let (on, settings) = (On::Host(&host.name), self.settings(&host));
            self.give(on, "settings.sh", settings.as_bytes());
            self.give(on, "functions.sh", FUNCTIONS.as_bytes());
            self.give(on, "task.sh", include_bytes!("task.sh"));
        }
        self.plan
    }

    fn settings(&self, host: &Host) -> String {
        let names = |steps: &[Step], is_listed: fn(&Step) -> bool| {
            let own = steps
                .iter()
                .filter(|it| it.hosts.contains(&host.name) && is_listed(it));
            String::from_iter(own.map(|it| format!("{} ", it.name)))
        };
        let Plan {
            steps,
            abandonment,
            reversal,
            ..
        } = &self.plan;
        let role = match host.role {
            Role::Server => "server",
            Role::Replica => "replica",
            Role::Witness => "witness",
        };
        let mut variables = self.variables.clone();
        variables.extend([
            ("host_name", host.name.clone()),
            ("host_address", host.address.clone()),
            ("host_role", role.into()),
            ("ordered_steps", names(steps, |it| it.hosts.len() == 1)),
            (
                "other_steps",
                names(steps, |it| it.hosts.len() > 1) + &names(reversal, |_| true),
            ),
            ("repeated_steps", names(abandonment, |_| true)),
        ]);
        String::from_iter(
            variables
                .iter()
                .map(|(name, value)| format!("{name}={}\n", shell_word(value))),
        )
    }

    fn names(&self, on: On<'_>) -> Vec<String> {
        let hosts = self.plan.hosts.iter().filter(|host| match on {
            On::Host(name) => host.name == name,
            On::Each(roles) => roles.contains(&host.role),
            On::Either(_) => host.role == Role::Server,
        });
        Vec::from_iter(hosts.map(|it| it.name.clone()))
    }

    fn steps(&self, on: On<'_>, name: &str, title: &str, kind: &Kind) -> Vec<Step> {
        let step = |place: &str, hosts| Step {
            name: name.into(),
            title: title.into(),
            kind: kind.clone(),
            place: place.into(),
            hosts,
        };
        match on {
            On::Either(role) => vec![step(role, self.names(on))],
            _ => Vec::from_iter(self.names(on).iter().map(|it| step(it, vec![it.clone()]))),
        }
    }
}
