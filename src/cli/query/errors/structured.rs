//! Rewrites the records of `csvlog` and `jsonlog` as the lines of the plain log. Pure.

use serde::Deserialize;

/// The fields of a record that the selection needs.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Record {
    timestamp: String,
    user: String,
    error_severity: String,
    message: String,
    context: String,
    statement: String,
}

/// Returns the plain form of the end of a log. `destination` is the format's name in `log_destination`.
pub(super) fn plain(destination: &str, log: String) -> String {
    match destination {
        "csvlog" => csv_records(&log).map(Record::lines).collect(),
        "jsonlog" => {
            let records = log.lines().filter_map(|it| serde_json::from_str(it).ok());
            records.map(Record::lines).collect()
        }
        _ => log,
    }
}

/// The text can begin within a field that has several lines.
fn csv_records(log: &str) -> impl Iterator<Item = Record> {
    let has_time = |it: &str| it.starts_with("20") && it.get(13..14) == Some(":");
    let partial = log.split_inclusive('\n').take_while(|it| !has_time(it));
    let whole = log.get(partial.map(str::len).sum()..).unwrap_or_default();
    let mut builder = csv::ReaderBuilder::new();
    let reader = builder.has_headers(false).flexible(true);
    let records = reader.from_reader(whole.as_bytes()).into_records();
    records.flatten().filter_map(move |it| {
        let field = |column| it.get(column).map(String::from);
        Some(Record {
            timestamp: field(0).filter(|it| has_time(it))?,
            user: field(1)?,
            error_severity: field(11)?,
            message: field(13)?,
            context: field(18)?,
            statement: field(19)?,
        })
    })
}

impl Record {
    fn lines(self) -> String {
        let line = |label: &str, text: &str| match text.lines().next() {
            Some(text) => format!("{} {label}:  {text}\n", self.timestamp),
            None => String::new(),
        };
        let is_of_session = !self.user.is_empty() || !self.statement.is_empty();
        line(&self.error_severity, &self.message)
            + &line("CONTEXT", &self.context)
            + &line("STATEMENT", if is_of_session { "omitted" } else { "" })
    }
}
