//! `pg-witness completions SHELL`: a script that completes commands, subcommands,
//! options and their words, made from the table of commands.

use super::commands::{self, CliCommand};
use super::options::{CommandOption, HELP, OptionValue, VERSION};

/// A shell that has completions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shell {
    /// bash
    Bash,
    /// zsh
    Zsh,
    /// fish
    Fish,
}

impl Shell {
    /// The shell of that name.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "bash" => Some(Self::Bash),
            "zsh" => Some(Self::Zsh),
            "fish" => Some(Self::Fish),
            _ => None,
        }
    }
}

/// The script for a shell.
pub fn script(shell: Shell) -> String {
    match shell {
        Shell::Bash => bash(),
        Shell::Zsh => zsh(),
        Shell::Fish => fish(),
    }
}

fn options_of(command: &CliCommand) -> impl Iterator<Item = &CommandOption> {
    command.options.iter().chain([&HELP])
}

/// Every option that takes a value, once.
fn with_values() -> Vec<&'static CommandOption> {
    let mut found: Vec<&'static CommandOption> = Vec::new();
    for option in commands::all().flat_map(|command| command.options) {
        if option.value.is_some() && !found.iter().any(|other| other.name == option.name) {
            found.push(option);
        }
    }
    found
}

/// What may follow a command: subcommands, or the commands themselves for `help`.
fn words(command: &CliCommand) -> Vec<&'static str> {
    match command.name {
        "help" => [super::commands::names(), super::manual::names()].concat(),
        _ => command.subcommands(),
    }
}

fn bash() -> String {
    let mut cases = String::new();
    for command in commands::all() {
        let options: Vec<&str> = options_of(command).map(|option| option.name).collect();
        cases += &format!(
            "        {}) options='{}' words='{}' ;;\n",
            command.name,
            options.join(" "),
            words(command).join(" ")
        );
    }
    let mut values = String::new();
    for option in with_values() {
        let names = match option.letter {
            Some(letter) => format!("{}|-{letter}", option.name),
            None => option.name.to_owned(),
        };
        let reply = match option.value {
            Some(OptionValue::File) => "compgen -f -- \"$current\"".to_owned(),
            Some(OptionValue::OneOf(words) | OptionValue::SuchAs(_, words)) => {
                format!("compgen -W '{}' -- \"$current\"", words.join(" "))
            }
            _ => "true".into(),
        };
        values += &format!("        {names}) mapfile -t COMPREPLY < <({reply}); return ;;\n");
    }
    let names = super::commands::names().join(" ");
    format!(
        "# bash completions of pg-witness
_pg_witness() {{
    local current=${{COMP_WORDS[COMP_CWORD]}} command= word options= words=
    COMPREPLY=()
    case ${{COMP_WORDS[COMP_CWORD-1]}} in
{values}    esac
    for word in \"${{COMP_WORDS[@]:1:COMP_CWORD-1}}\"; do
        case \" {names} \" in *\" $word \"*) command=$word; break ;; esac
    done
    case $command in
        '') options='{} {}' words='{names}' ;;
{cases}    esac
    if [[ $current == -* ]]; then
        mapfile -t COMPREPLY < <(compgen -W \"$options\" -- \"$current\")
    elif [[ $words ]]; then
        mapfile -t COMPREPLY < <(compgen -W \"$words\" -- \"$current\")
    else
        mapfile -t COMPREPLY < <(compgen -f -- \"$current\")
    fi
}}
complete -o filenames -F _pg_witness pg-witness
",
        HELP.name, VERSION.name
    )
}

/// A text within single quotes, for zsh's `_arguments` and `_describe`, where a colon
/// and brackets mean something.
fn zsh_text(text: &str) -> String {
    let mut quoted = String::new();
    for c in text.chars() {
        match c {
            '\'' => quoted += "'\\''",
            ':' | '[' | ']' | '\\' => quoted.extend(['\\', c]),
            c => quoted.push(c),
        }
    }
    quoted
}

fn zsh_option(option: &CommandOption) -> String {
    let about = zsh_text(option.summary);
    let value = match option.value {
        None => String::new(),
        Some(OptionValue::File) => ":file:_files".into(),
        Some(OptionValue::Text(name)) => format!(":{name}: "),
        Some(OptionValue::OneOf(words) | OptionValue::SuchAs(_, words)) => {
            format!(":word:({})", words.join(" "))
        }
    };
    format!("'{}[{about}]{value}'", option.name)
}

fn zsh() -> String {
    let mut names = String::new();
    let mut cases = String::new();
    for command in commands::all() {
        let about = zsh_text(command.summary);
        names += &format!("        '{}:{about}'\n", command.name);
        let options: Vec<String> = options_of(command).map(zsh_option).collect();
        let words = match words(command) {
            words if words.is_empty() => "'*:file:_files'".into(),
            words => format!("'1:word:({})' '*: : '", words.join(" ")),
        };
        cases += &format!(
            "        {}) _arguments {} {words} ;;\n",
            command.name,
            options.join(" ")
        );
    }
    format!(
        "#compdef pg-witness
_pg_witness() {{
    local -a commands
    commands=(
{names}    )
    if (( CURRENT == 2 )); then
        _describe command commands
        return
    fi
    local command=$words[2]
    shift words
    (( CURRENT-- ))
    case $command in
{cases}    esac
}}
compdef _pg_witness pg-witness
"
    )
}

fn fish() -> String {
    let quoted = |text: &str| text.replace('\\', "\\\\").replace('\'', "\\'");
    let mut text = String::from("# fish completions of pg-witness\n");
    for command in commands::all() {
        let name = command.name;
        text += &format!(
            "complete -c pg-witness -n __fish_use_subcommand -f -a {name} -d '{}'\n",
            quoted(command.summary)
        );
        let seen = format!("complete -c pg-witness -n '__fish_seen_subcommand_from {name}'");
        let words = words(command);
        if !words.is_empty() {
            text += &format!("{seen} -f -a '{}'\n", words.join(" "));
        }
        for option in options_of(command) {
            let letter = option.letter.map(|letter| format!(" -s {letter}"));
            let value = match option.value {
                None => String::new(),
                Some(OptionValue::File) => " -r -F".into(),
                Some(OptionValue::Text(_)) => " -x".into(),
                Some(OptionValue::OneOf(words) | OptionValue::SuchAs(_, words)) => {
                    format!(" -x -a '{}'", words.join(" "))
                }
            };
            text += &format!(
                "{seen} -l {}{}{value} -d '{}'\n",
                option.name.trim_start_matches('-'),
                letter.unwrap_or_default(),
                quoted(option.summary)
            );
        }
    }
    text
}
