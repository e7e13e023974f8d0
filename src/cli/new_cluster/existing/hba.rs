//! Keeps the secrets of `pg_hba.conf` out of the dynamic configuration, which the witness stores and Patroni's
//! REST API shows to anybody. PostgreSQL replaces `@FILE` by that file's tokens in any field. Pure.

use std::ops::Range;

use zeroize::Zeroizing;

use crate::host::paths::PATRONI_DIRECTORY;

/// Parts of the names of the options that are secret, such as `ldapbindpasswd` and `radiussecrets`.
const SECRET_NAMES: [&str; 2] = ["passw", "secret"];

/// One option of a record, which each server keeps in a file of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cli::new_cluster) struct SecretFile {
    pub(in crate::cli::new_cluster) name: String,
    pub(in crate::cli::new_cluster) text: Zeroizing<String>,
}

/// Replaces each secret in `records` by a reference to one of the returned files.
pub(super) fn extract_secrets(records: &mut [String]) -> Vec<SecretFile> {
    let mut files: Vec<SecretFile> = Vec::new();
    for record in records.iter_mut().filter(|it| mentions_secret(it)) {
        // The rest of the line is dropped, because a comment can contain a former secret.
        let (mut public, mut end) = (String::new(), 0);
        for span in tokens(record) {
            public += record.get(end..span.start).unwrap_or_default();
            end = span.end;
            let token = record.get(span).unwrap_or_default();
            if !token
                .split_once('=')
                .is_some_and(|(name, _)| mentions_secret(name))
            {
                public += token;
                continue;
            }
            // A backslash at the end would continue the line.
            let space = if token.ends_with('\\') { " " } else { "" };
            let text = Zeroizing::new(format!("{token}{space}\n"));
            let known = files.iter().position(|it| it.text == text);
            let name = format!("hba-{}.secret", known.unwrap_or(files.len()) + 1);
            public += &format!("@{PATRONI_DIRECTORY}/{name}");
            files.extend(known.is_none().then_some(SecretFile { name, text }));
        }
        *record = public;
    }
    files
}

fn mentions_secret(text: &str) -> bool {
    let text = text.replace('"', "").to_ascii_lowercase();
    SECRET_NAMES.iter().any(|it| text.contains(it))
}

/// Splits a record as PostgreSQL does, up to its comment. A token includes its quotes.
fn tokens(record: &str) -> Vec<Range<usize>> {
    let (mut spans, mut start, mut is_quoted) = (Vec::new(), None, false);
    for (index, c) in record.char_indices() {
        is_quoted ^= c == '"';
        if is_quoted || !" \t\r,#".contains(c) {
            start.get_or_insert(index);
            continue;
        }
        spans.extend(start.take().map(|it| it..index));
        if c == '#' {
            break;
        }
    }
    spans.extend(start.map(|it| it..record.len()));
    spans
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_secret_options_leave_the_records() {
        const FIRST: &str = "@/etc/patroni/hba-1.secret";
        for (options, public, secret) in [
            ("ldapbindpasswd=é= x=y", "@ x=y", "ldapbindpasswd=é=\n"),
            (
                r#"x=y,ldapbindpasswd="a #,""b" # was c"#,
                "x=y,@",
                "ldapbindpasswd=\"a #,\"\"b\"\n",
            ),
            (r#""ldapbind"passwd=a#b"#, "@", "\"ldapbind\"passwd=a\n"),
            (r"ldapbindpasswd=a\ x=y", "@ x=y", "ldapbindpasswd=a\\ \n"),
            (
                r#"radiussecrets="""a b"",c""#,
                "@",
                "radiussecrets=\"\"\"a b\"\",c\"\n",
            ),
        ] {
            let record = |options| format!("host secrets all all ldap {options}");
            let mut records = [record(options), record(options)];
            let files = extract_secrets(&mut records);
            let expected = record(&public.replace('@', FIRST));
            assert_eq!(records, [expected.clone(), expected]);
            assert_eq!(
                Vec::from_iter(files.iter().map(|it| it.text.as_str())),
                [secret]
            );
        }
    }

    #[test]
    fn comment_is_dropped_only_if_the_line_mentions_a_secret() {
        let mut records = [
            "host all all all md5 # ours",
            "host all all all password # x",
            "local all all peer # radiussecrets=a",
        ]
        .map(String::from);
        assert!(extract_secrets(&mut records).is_empty());
        assert_eq!(
            records,
            [
                "host all all all md5 # ours",
                "host all all all password",
                "local all all peer"
            ]
        );
    }
}
