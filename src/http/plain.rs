//! The page for a browser without scripts: the answer and the text of `status`, made here,
//! with links in place of buttons. It has the style of [`page`].

use std::iter::once;

use super::page;
use super::request::encoded;
use crate::status::summary::{ClusterSummary, Summary};
use crate::status::words::seconds;
use crate::status::{FailoverAnswer, Overview, Scope, WhatIf, table};

/// The clusters, the worst first, each with a link to its details.
pub(super) fn list(summary: &Summary) -> impl Iterator<Item = String> {
    let answer = summary.worst().answer;
    let head = head(&summary.sentence(), answer, &summary.sentence(), &[]);
    let rows = summary.clusters.iter().map(row);
    once(head + "<ul id=\"list\">")
        .chain(rows)
        .chain(once(format!("</ul>{END}")))
}

fn row(line: &ClusterSummary) -> String {
    format!(
        "<li class=\"{}\"><a href=\"/status.html?cluster={}\"><b>{}</b> <span>{}</span> <span>{}</span></a></li>\n",
        if line.is_alarming() {
            "wary"
        } else {
            tone(line.failover.answer)
        },
        encoded(&line.cluster),
        escaped(&line.cluster),
        escaped(&line.sentence()),
        line.failover
            .since_ms
            .map(|since| format!("for {}", seconds(since)))
            .unwrap_or_default()
    )
}

/// One cluster: the answer, then the tables as text.
pub(super) fn details(overview: &Overview) -> impl Iterator<Item = String> {
    let worst = overview.worst();
    let remedy = worst.remedy.iter().map(ToString::to_string);
    let below: Vec<String> = remedy.chain([table::provisos(&worst)]).collect();
    let name = overview.clusters.first().map_or("", |c| &c.cluster);
    let head = head(
        &format!("{name}: {}", worst.sentence),
        worst.answer,
        &worst.sentence,
        &below,
    );
    let text = table::status(overview, table::Style::default());
    let scopes = overview
        .clusters
        .iter()
        .flat_map(|cluster| &cluster.postgresql);
    once(head)
        .chain(scopes.filter(|scope| !scope.machines.is_empty()).map(risks))
        .chain(once(
            "<pre tabindex=\"0\" role=\"region\" aria-label=\"Details\">".into(),
        ))
        .chain(text.map(|piece| escaped(&piece)))
        .chain(once(format!("</pre>{END}")))
}

/// Longest name in the drawing, in characters.
const DRAWN_NAME_MAX: usize = 16;

/// What follows from the next failure, as on the page.
fn risks(scope: &Scope) -> String {
    let item = |it: &WhatIf| {
        format!(
            "<li class=\"{}\">{}</li>\n",
            it.outcome,
            escaped(&it.sentence)
        )
    };
    let list: String = scope.what_ifs().map(item).collect();
    let mut drawing = String::from(if scope.lines.is_empty() {
        ""
    } else {
        page::drawing()
    });
    for (at, (machine, line)) in scope.machines.iter().zip(&scope.lines).enumerate() {
        let name = escaped(&table::cut(&machine.name, DRAWN_NAME_MAX)).replace('{', "&#123;");
        let blanks = [
            ("line", line.up.as_str()),
            ("up", machine.up.as_str()),
            ("role", machine.role),
            ("name", &name),
        ];
        for (blank, value) in blanks {
            drawing = drawing.replace(&format!("{{{blank}{at}}}"), value);
        }
    }
    let scope = escaped(&scope.scope);
    format!(
        "<h2>What if <small>{scope}</small></h2><div class=\"risks\"><ul>{list}</ul>{drawing}</div>\n"
    )
}

fn head(title: &str, answer: FailoverAnswer, sentence: &str, below: &[String]) -> String {
    let below: String = below
        .iter()
        .map(|text| format!("<p>{}</p>", escaped(text)))
        .collect();
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <meta name=\"color-scheme\" content=\"light dark\">\n<title>{}</title>\n\
         <style>{}</style>\n<body>\n<header><a href=\"/status.html\">pg-witness</a></header>\n\
         <main>\n<section id=\"verdict\" class=\"{}\"><div><h1>{}</h1>{below}</div></section>\n",
        escaped(title),
        page::style(),
        tone(answer),
        escaped(sentence)
    )
}

const END: &str = "</main>\n<footer><p>This page does not refresh itself: \
    your browser runs no scripts. Reload it to ask again.</p></footer>\n";

/// The class that colours an answer.
fn tone(answer: FailoverAnswer) -> &'static str {
    match answer {
        FailoverAnswer::Yes => "good",
        FailoverAnswer::Unknown => "none",
        FailoverAnswer::UnderWay => "wary",
        FailoverAnswer::No => "bad",
    }
}

/// Text as HTML: what is shown comes from a network.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{Verdict, Watcher};

    #[test]
    fn what_comes_from_a_network_is_never_markup() {
        let line = |name: &str, answer, sentence: &str| ClusterSummary {
            cluster: name.into(),
            failover: Verdict::new(answer, "x", sentence),
            primaries: Vec::new(),
            alarm: None,
        };
        let clusters = vec![
            line("a", FailoverAnswer::Yes, "Yes."),
            line("\"><script>", FailoverAnswer::No, "No. <img src=x>"),
        ];
        let summary = Summary::new(Watcher::default(), clusters);
        let html: String = list(&summary).collect();
        assert!(
            !html.contains("<script") && !html.contains("<img"),
            "{html}"
        );
        assert!(html.contains("A failover would work in 1 of 2 clusters."));
        assert!(html.find("No. &lt;img") < html.find("Yes."), "{html}");
        assert!(html.contains("?cluster=%22%3E%3Cscript%3E\""), "{html}");
    }
}
