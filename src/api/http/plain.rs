//! The status page for a browser without scripts. The server renders the verdict and the text of
//! `status`, with links instead of buttons, in the style of [`page`].

use std::iter::once;

use super::page;
use super::request::encoded;
use crate::failover::{Assessment, FailoverAnswer, Note, Risks, Scope, Verdict, WhatIf, what_if};
use crate::status::summary::{ClusterSummary, Summary};
use crate::status::{Overview, table};
use crate::util::format::seconds;

/// The clusters, the worst first, each with a link to its details.
pub(super) fn list(summary: &Summary) -> impl Iterator<Item = String> {
    let sentence = summary.sentence();
    let head = head(&sentence, tone(summary.severity()), &sentence, &[]);
    let rows = summary.clusters.iter().map(row);
    let alarm = |it: &Note| format!("<p>Alarm: {}</p>\n", escaped(&it.with_next_step()));
    let alarms: String = summary.watcher.listed_alarms().map(alarm).collect();
    once(head + &alarms + "<ul id=\"list\">")
        .chain(rows)
        .chain(once(format!("</ul>{END}")))
}

fn row(line: &ClusterSummary) -> String {
    format!(
        "<li class=\"{}\"><a href=\"/status.html?cluster={}\"><b>{}</b> <span>{}</span> <span>{}</span></a></li>\n",
        tone(line.severity()),
        encoded(&line.cluster),
        escaped(&line.cluster),
        escaped(&table::listed(line)),
        line.failover
            .since_ms
            .map(|since| format!("for {}", seconds(since)))
            .unwrap_or_default()
    )
}

/// Returns the page of one cluster: the headline, the text of `status --verbose`, and the drawing.
pub(super) fn details(overview: &Overview) -> impl Iterator<Item = String> {
    let worst = overview.worst();
    let cluster = overview.clusters.first();
    let writes = cluster.map(|cluster| &cluster.writes);
    let (tone, headline) = (tone(overview.severity()), headline(&worst, cluster));
    let below: Vec<String> = once(format!("Failover: {}", worst.sentence))
        .chain(writes.map(|writes| format!("Writes: {}", writes.sentence)))
        .collect();
    let title = format!("{}: {headline}", cluster.map_or("", |it| &it.cluster));
    let text = table::status(overview, table::Detail::Verbose, table::Style::default());
    let scopes = overview.clusters.iter().flat_map(|cluster| {
        let scopes = cluster.postgresql.iter();
        scopes.map(|it| (&it.scope, what_if::foresee(&cluster.raft, it)))
    });
    let foreseen = scopes.filter(|(_, risks)| !risks.machines.is_empty());
    once(head(&title, tone, &headline, &below))
        .chain(once(
            "<pre tabindex=\"0\" role=\"region\" aria-label=\"Details\">".into(),
        ))
        .chain(text.map(|piece| escaped(&piece)))
        .chain(once("</pre>".into()))
        .chain(foreseen.map(|(scope, it)| risks(scope, &it)))
        .chain(once(END.into()))
}

/// Returns the headline, as the script of `page.html` chooses it.
fn headline(verdict: &Verdict, cluster: Option<&Assessment>) -> String {
    let condition = cluster.map(|it| it.condition.sentence.as_str());
    let text = condition
        .filter(|it| !it.is_empty())
        .unwrap_or(match verdict.answer {
            FailoverAnswer::Yes => "A failover would work.",
            FailoverAnswer::Unknown => "The failover status is unknown.",
            FailoverAnswer::UnderWay => "A failover would not work yet.",
            FailoverAnswer::No => "A failover would not work.",
        });
    if table::marked(verdict) {
        format!("{text} ({})", table::MARK)
    } else {
        text.into()
    }
}

/// Longest name in the drawing, in characters.
const DRAWN_NAME_MAX: usize = 16;

/// Renders the predicted effect of each further failure, as the page with scripts does.
fn risks(scope: &Scope, risks: &Risks) -> String {
    let item = |it: &WhatIf| {
        format!(
            "<li class=\"{}\">{}</li>\n",
            it.outcome,
            escaped(&it.sentence)
        )
    };
    let list: String = risks.what_ifs().map(item).collect();
    let mut drawing = String::from(if risks.lines.is_empty() {
        ""
    } else {
        page::drawing()
    });
    for (at, (machine, line)) in risks.machines.iter().zip(&risks.lines).enumerate() {
        let name = escaped(&table::cut(&machine.name, DRAWN_NAME_MAX)).replace('{', "&#123;");
        let blanks = [
            ("line", line.up.as_str()),
            ("up", machine.up.as_str()),
            ("role", machine.role.as_str()),
            ("name", &name),
        ];
        for (blank, value) in blanks {
            drawing = drawing.replace(&format!("{{{blank}{at}}}"), value);
        }
    }
    let scope = escaped(&scope.name().to_string());
    format!(
        "<h2>What if <small>{scope}</small></h2><div class=\"risks\"><ul>{list}</ul>{drawing}</div>\n"
    )
}

fn head(title: &str, tone: &str, sentence: &str, below: &[String]) -> String {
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
        tone,
        escaped(sentence)
    )
}

const END: &str = "</main>\n<footer><p>This page does not refresh itself: \
    your browser runs no scripts. Reload it to ask again.</p></footer>\n";

/// Returns the CSS class that colours a verdict.
fn tone(answer: FailoverAnswer) -> &'static str {
    match answer {
        FailoverAnswer::Yes => "good",
        FailoverAnswer::Unknown => "none",
        FailoverAnswer::UnderWay => "wary",
        FailoverAnswer::No => "bad",
    }
}

/// Escapes text for HTML, because the displayed values come from the network.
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
    use crate::failover::VerdictReason;
    use crate::failover::tests::{Case, Change, power_cut};
    use crate::status::Watcher;

    #[test]
    fn the_headline_is_that_of_the_page_with_scripts() {
        let rows: [(Change, &str, &str); 4] = [
            (|_| (), "good", "Healthy. (partly checked)"),
            (
                |c| c.remove("members/b"),
                "bad",
                "Running without redundancy.",
            ),
            (
                |c| power_cut(c, 20),
                "wary",
                "Down: writes are not accepted.",
            ),
            (|c| c.keys.clear(), "bad", "A failover would not work."),
        ];
        for (change, tone, text) in rows {
            let mut case = Case::healthy();
            change(&mut case);
            let cluster = case.judged();
            assert_eq!(headline(&cluster.failover, Some(&cluster)), text);
            let overview = Overview {
                watcher: Watcher::default(),
                clusters: vec![cluster],
            };
            assert_eq!(super::tone(overview.severity()), tone);
        }
    }

    #[test]
    fn untrusted_text_is_escaped() {
        let line = |name: &str, answer, sentence: &str| ClusterSummary {
            condition: Default::default(),
            writes: Default::default(),
            cluster: name.into(),
            failover: Verdict::new(answer, VerdictReason::Ready, sentence),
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
