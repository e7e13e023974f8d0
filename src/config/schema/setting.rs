//! A row of the table in `keys`: a key, the kind of its value, and where else it can be given.

/// One key of the configuration.
#[derive(Clone, Copy)]
pub struct Setting {
    /// The key.
    pub name: &'static str,
    /// What its value is.
    pub kind: ValueKind,
    /// How that is written in JSON, for whoever wrote something else.
    pub example: &'static str,
    /// The variable that overrides the file.
    pub variable: Option<&'static str>,
    /// Whether that variable is refused beside several clusters, because it cannot mean all.
    pub is_of_one: bool,
    /// What the value is in Patroni's `raft:`, if the key may stand there.
    pub in_raft: Option<RaftKind>,
}

/// What a value is, in JSON and in a variable.
#[derive(Clone, Copy)]
pub enum ValueKind {
    /// A text.
    Text,
    /// True or false.
    Flag,
    /// A time; with what is said of a variable that is no number.
    Seconds(&'static str),
    /// A whole number from 0 up to this one.
    Whole(u32),
    /// A list of texts; a variable has commas between them.
    Texts,
    /// A list of command lines; a variable is one, whatever commas it has.
    CommandLines,
    /// Zones by the names of members; in a variable `name=zone,name=zone`.
    Zones,
    /// An object with these keys.
    Object(&'static [Setting]),
    /// A list of objects with these keys; with the example of one.
    Objects(&'static [Setting], &'static str),
}

/// What a value is to Patroni, whose YAML has rules of its own.
#[derive(Clone, Copy)]
pub enum RaftKind {
    /// `host:port`
    Address,
    /// A list of them; in a variable, too, that is YAML.
    Addresses,
    /// A path, which may be empty but not null.
    Folder,
    /// A text that no message shows.
    Password,
    /// A number of seconds.
    Time,
    /// The same, or a text of digits: Patroni converts it with `int()`.
    TimeOrDigits,
}

/// A key with a value of this kind.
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

/// How a text is written.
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
    /// With a variable that overrides the file.
    pub const fn or(mut self, variable: &'static str) -> Self {
        self.variable = Some(variable);
        self
    }

    /// With a variable that overrides the file if that has only one cluster.
    pub const fn or_alone(mut self, variable: &'static str) -> Self {
        self.is_of_one = true;
        self.or(variable)
    }

    /// As a key of Patroni's `raft:` too.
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
