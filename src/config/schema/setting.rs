//! A row of the table in `keys`: a key, the kind of its value, and where else it can be given.

/// One key of the configuration.
#[derive(Clone, Copy)]
pub struct Setting {
    /// The key.
    pub name: &'static str,
    /// The type of the value.
    pub kind: ValueKind,
    /// An example of the value in JSON, for the error about a wrong type.
    pub example: &'static str,
    /// The variable that overrides the file.
    pub variable: Option<&'static str>,
    /// Whether the variable applies to a single cluster, and is rejected if several are configured.
    pub is_of_one: bool,
    /// The type of the value in Patroni's `raft:`, if the key is allowed there.
    pub in_raft: Option<RaftKind>,
}

/// The type of a value in JSON and in an environment variable.
#[derive(Clone, Copy)]
pub enum ValueKind {
    /// A text.
    Text,
    /// True or false.
    Flag,
    /// A duration, with the error for an environment variable that is not a number.
    Seconds(&'static str),
    /// A whole number from 0 up to this one.
    Whole(u32),
    /// A list of texts; a variable has commas between them.
    Texts,
    /// A list of command lines. An environment variable contains one, and is not split at commas.
    CommandLines,
    /// Zones by the names of members; in a variable `name=zone,name=zone`.
    Zones,
    /// An object with these keys.
    Object(&'static [Setting]),
    /// A list of objects with these keys; with the example of one.
    Objects(&'static [Setting], &'static str),
}

/// The type of a value in Patroni's YAML, which has its own rules.
#[derive(Clone, Copy)]
pub enum RaftKind {
    /// `host:port`
    Address,
    /// A list of addresses. Its environment variable is parsed as YAML too.
    Addresses,
    /// A path, which may be empty but not null.
    Folder,
    /// A text that no message shows.
    Password,
    /// A number of seconds.
    Time,
    /// A number of seconds or a string of digits, which Patroni converts with `int()`.
    TimeOrDigits,
}

/// Returns a key with the given value type.
pub const fn key(name: &'static str, kind: ValueKind, example: &'static str) -> Setting {
    Setting {
        name,
        kind,
        example,
        variable: None,
        is_of_one: false,
        in_raft: None,
    }
}

/// The description of a string in the error about a wrong type.
pub const TEXT: &str = "a string in quotes";

/// A key with a text.
pub const fn text(name: &'static str) -> Setting {
    key(name, ValueKind::Text, TEXT)
}

/// A key that is true or false.
pub const fn flag(name: &'static str) -> Setting {
    key(name, ValueKind::Flag, "true or false")
}

impl Setting {
    /// Adds an environment variable that overrides the file.
    pub const fn or(mut self, variable: &'static str) -> Self {
        self.variable = Some(variable);
        self
    }

    /// Adds an environment variable that overrides the file, provided that it has only one cluster.
    pub const fn or_alone(mut self, variable: &'static str) -> Self {
        self.is_of_one = true;
        self.or(variable)
    }

    /// Allows the key in Patroni's `raft:` too.
    pub const fn raft(mut self, kind: RaftKind) -> Self {
        self.in_raft = Some(kind);
        self
    }

    /// The keys inside its value.
    pub fn keys(&self) -> &'static [Self] {
        match self.kind {
            ValueKind::Object(keys) | ValueKind::Objects(keys, _) => keys,
            _ => &[],
        }
    }
}

/// The names of these keys.
pub fn names(keys: &[Setting]) -> Vec<&'static str> {
    keys.iter().map(|setting| setting.name).collect()
}

/// The variables of these keys, and of all keys inside them.
pub fn variables(keys: &[Setting]) -> Vec<&'static str> {
    let mut found = Vec::new();
    for setting in keys {
        found.extend(setting.variable);
        found.extend(variables(setting.keys()));
    }
    found
}
