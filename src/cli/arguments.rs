//! A command line taken apart by the table of commands: which command, which of its
//! options with their values, and the other words. What they mean together is decided
//! in `cli::meaning`.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use lexopt::{Arg, Parser};

use super::aliases;
use super::commands::{self, CliCommand};
use super::failure::UsageError;
use super::options::{self, CommandOption, HELP, VERSION};
use crate::config::{ConfigSource, is_configuration, nearest, shown};

/// The words of a command line behind its command.
#[derive(Debug)]
pub struct Arguments {
    /// The command; none if the command line names none.
    pub command: Option<&'static CliCommand>,
    options: Vec<(&'static str, OsString)>,
    words: std::vec::IntoIter<OsString>,
}

impl Arguments {
    /// Takes a command line apart; options and words may come in any order.
    ///
    /// # Errors
    /// An unknown command or option, an option of another command, or one whose value is
    /// missing or given twice.
    pub fn parse(args: Vec<OsString>) -> Result<Self, UsageError> {
        let mut parser = Parser::from_args(args);
        let mut options: Vec<(&'static str, OsString)> = Vec::new();
        let mut command = None;
        let mut words = Vec::new();
        while let Some(arg) = parser.next()? {
            let (option, written) = match arg {
                Arg::Value(word) if command.is_none() && word == "version" => {
                    (Some(VERSION), VERSION.name.into())
                }
                Arg::Value(word) => {
                    match command {
                        None => command = Some(find(&word.to_string_lossy())?),
                        Some(_) => words.push(word),
                    }
                    continue;
                }
                Arg::Long(name) => {
                    let name = format!("--{name}");
                    (all().find(|option| option.name == name), name)
                }
                Arg::Short(letter) => (
                    all().find(|option| option.letter == Some(letter)),
                    format!("-{letter}"),
                ),
            };
            let option = option.ok_or_else(|| unknown_option(&written, command))?;
            if option.value.is_some() && options.iter().any(|(name, _)| *name == option.name) {
                return Err(UsageError::new(format!("{written} is given twice")));
            }
            let value = match option.value {
                Some(_) => parser.value()?,
                None => OsString::new(),
            };
            options.push((option.name, value));
        }
        let arguments = Self {
            command,
            options,
            words: words.into_iter(),
        };
        arguments.check_options()?;
        Ok(arguments)
    }

    /// Whether an option is given.
    pub fn has(&self, option: CommandOption) -> bool {
        self.options.iter().any(|(name, _)| *name == option.name)
    }

    /// The value of an option, if it is given.
    pub fn value(&self, option: CommandOption) -> Option<OsString> {
        let mut options = self.options.iter();
        let found = options.find(|(name, _)| *name == option.name)?;
        Some(found.1.clone())
    }

    /// The value of an option as text, if it is given.
    ///
    /// # Errors
    /// It is not UTF-8, or none of the words that the option takes.
    pub fn text(&self, option: CommandOption) -> Result<Option<String>, UsageError> {
        let Some(value) = self.value(option) else {
            return Ok(None);
        };
        let text = utf8(value, option.name)?;
        match option.value {
            Some(options::OptionValue::OneOf(words)) if !words.contains(&text.as_str()) => {
                Err(UsageError::new(format!(
                    "{} {}: must be {}",
                    option.name,
                    shown(&text),
                    one_of(words)
                )))
            }
            _ => Ok(Some(text)),
        }
    }

    /// Returns the value of an option as a duration, if it is given.
    ///
    /// # Errors
    /// The value is not a whole number of seconds.
    pub fn seconds(&self, option: CommandOption) -> Result<Option<Duration>, UsageError> {
        let parse = |text: String| match text.parse::<u32>() {
            Ok(seconds) => Ok(Duration::from_secs(seconds.into())),
            Err(_) => Err(UsageError::new(format!(
                "{} {}: must be a number of seconds, such as 60",
                option.name,
                shown(&text)
            ))),
        };
        self.text(option)?.map(parse).transpose()
    }

    /// Whether JSON is asked for, by `--json` or `--output`.
    ///
    /// # Errors
    /// `--output` names an unknown format.
    pub fn wants_json(&self) -> Result<bool, UsageError> {
        let output = self.text(options::OUTPUT)?;
        Ok(self.has(options::JSON) || output.as_deref() == Some("json"))
    }

    /// The next word that is no option.
    pub fn word(&mut self) -> Option<OsString> {
        self.words.next()
    }

    /// Takes the next word as one of the command's subcommands.
    ///
    /// # Errors
    /// The word is missing or unknown.
    pub fn subcommand(&mut self) -> Result<&'static str, UsageError> {
        let known = self
            .command
            .map(CliCommand::subcommands)
            .unwrap_or_default();
        let Some(word) = self.word() else {
            let why = format!("missing subcommand: {}", known.join(", "));
            return Err(UsageError::new(why));
        };
        let word = word.to_string_lossy();
        known.iter().copied().find(|it| *it == word).ok_or_else(|| {
            let hint = match nearest(&word, &known) {
                Some(meant) => format!("did you mean {meant}?"),
                None => format!("use {}", one_of(&known)),
            };
            UsageError::new(format!("unknown subcommand \"{}\"; {hint}", shown(&word)))
        })
    }

    /// The next word, the name of a cluster.
    ///
    /// # Errors
    /// There is none, or it is not UTF-8.
    pub fn cluster(&mut self) -> Result<String, UsageError> {
        let word = self.word();
        let word = word.ok_or_else(|| UsageError::new("specify the name of the cluster"))?;
        utf8(word, "the cluster's name")
    }

    /// The configuration, named by `--config`.
    pub fn config(&self) -> ConfigSource {
        ConfigSource::named(self.value(options::CONFIG).map(Into::into))
    }

    /// The configuration, named by the next word or by `--config`.
    ///
    /// # Errors
    /// It is named by both.
    pub fn config_or_word(&mut self) -> Result<ConfigSource, UsageError> {
        match (self.word(), self.has(options::CONFIG)) {
            (Some(word), true) => Err(UsageError::new(format!(
                "--config already names the configuration; remove \"{}\"",
                shown(&word.to_string_lossy())
            ))),
            (Some(word), false) => Ok(ConfigSource::named(Some(word.into()))),
            (None, _) => Ok(self.config()),
        }
    }

    /// Takes the next word as the value of `--config` if it means a configuration, else as
    /// that of `--cluster`.
    ///
    /// # Errors
    /// That option is given too.
    pub fn take_config_or_cluster(&mut self) -> Result<(), UsageError> {
        let Some(word) = self.word() else {
            return Ok(());
        };
        let option = match is_configuration(Path::new(&word)) {
            true => options::CONFIG,
            false => options::CLUSTER,
        };
        if self.has(option) {
            let word = shown(&word.to_string_lossy());
            let why = format!("{} is given already; remove \"{word}\"", option.name);
            return Err(UsageError::new(why));
        }
        self.options.push((option.name, word));
        Ok(())
    }

    /// Refuses words that nobody has taken.
    ///
    /// # Errors
    /// There is one.
    pub fn end(mut self) -> Result<(), UsageError> {
        match self.word() {
            Some(word) => Err(UsageError::new(format!(
                "unexpected argument \"{}\"",
                shown(&word.to_string_lossy())
            ))),
            None => Ok(()),
        }
    }

    /// Refuses options of other commands.
    fn check_options(&self) -> Result<(), UsageError> {
        let Some(command) = self.command.or_else(|| commands::find(commands::DEFAULT)) else {
            return Ok(());
        };
        for (name, _) in &self.options {
            let has = |command: &CliCommand| command.options.iter().any(|o| o.name == *name);
            if has(command) || *name == HELP.name || *name == VERSION.name {
                continue;
            }
            let others = commands::all().filter(|other| has(other));
            let others: Vec<&str> = others.map(|other| other.name).collect();
            let why = format!(
                "{} has no option {name}; it belongs to {}",
                command.name,
                others.join(", ")
            );
            return Err(UsageError::new(why).of(command));
        }
        Ok(())
    }
}

/// Whether a command line, right or wrong, asks for the line of a Nagios plugin.
pub fn is_for_nagios(args: &[OsString]) -> bool {
    let is_one = |arg: &OsString| arg == "--nagios" || arg == "--format=nagios";
    args.iter().any(is_one) || args.windows(2).any(|two| two == ["--format", "nagios"])
}

/// Every option of every command. One that several commands have takes a value in all
/// of them or in none.
fn all() -> impl Iterator<Item = CommandOption> {
    let options = commands::all().flat_map(|command| command.options);
    options.copied().chain([HELP, VERSION])
}

/// Suggests an option that `written` misspells or abbreviates, and that `command` accepts.
fn unknown_option(written: &str, command: Option<&CliCommand>) -> UsageError {
    let is_accepted = |option: &CommandOption| {
        [HELP, VERSION].contains(option) || command.is_none_or(|it| it.options.contains(option))
    };
    let names = Vec::from_iter(all().filter(is_accepted).map(|option| option.name));
    let completed = names.iter().copied().find(|it| it.starts_with(written));
    UsageError::new(match completed.or_else(|| nearest(written, &names)) {
        Some(meant) => format!("unknown option {}; did you mean {meant}?", shown(written)),
        None => format!("unknown option {}", shown(written)),
    })
}

/// The command of that name.
///
/// # Errors
/// There is none; the error names those that it abbreviates or misspells.
fn find(name: &str) -> Result<&'static CliCommand, UsageError> {
    commands::find(aliases::meant(name)?).ok_or_else(|| {
        let word = shown(name);
        let names = commands::names();
        let mut meant = names.clone();
        meant.retain(|it| {
            it.split('-')
                .any(|part| name.len() > 2 && part.starts_with(name))
        });
        meant.extend(nearest(name, &names).filter(|_| meant.is_empty()));
        UsageError::new(if !meant.is_empty() {
            format!(
                "unknown command \"{word}\"; did you mean {}?",
                one_of(&meant)
            )
        } else if Path::new(name).extension().is_some() || name.contains('/') {
            format!("unknown command \"{word}\"; to run that configuration: pg-witness run {word}")
        } else {
            format!(
                "unknown command \"{word}\"; the commands are {}",
                names.join(", ")
            )
        })
    })
}

fn utf8(value: OsString, what: &str) -> Result<String, UsageError> {
    value
        .into_string()
        .map_err(|_| UsageError::new(format!("{what}: not UTF-8")))
}

/// `text, json or charm`
fn one_of(words: &[&str]) -> String {
    match words {
        [first @ .., last] if !first.is_empty() => format!("{} or {last}", first.join(", ")),
        _ => words.concat(),
    }
}
