//! The functions of `privileges.sql`, which run as the superuser and take no argument from the probe's role. Pure.

/// Returns the statements that create the functions for `role`. A superuser runs them in one transaction,
/// in the probe's database, and can repeat them.
pub fn privileges_sql(role: &str) -> String {
    format!(include_str!("privileges.sql"), role = role)
}

/// Returns a query that has a row if the session may call `function`, so that the server logs no error
/// otherwise. The owners must be as privileged as a superuser, who alone may read `pg_hba.conf`: any other
/// role could have created a function of that name to run its code.
pub(super) fn is_permitted(function: &str) -> String {
    format!(
        "SELECT 1 FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace \
         WHERE nspname = 'pgwitness' AND proname = '{function}' AND pronargs = 0 AND prosecdef \
         AND has_schema_privilege(n.oid, 'USAGE') AND has_function_privilege(p.oid, 'EXECUTE') \
         AND has_function_privilege(nspowner, 'pg_hba_file_rules()', 'EXECUTE') \
         AND has_function_privilege(proowner, 'pg_hba_file_rules()', 'EXECUTE')"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise a reader could count as harmless although the hook would not end it.
    #[test]
    fn reader_is_recognized_by_the_condition_of_the_hook() {
        let condition = |sql: &str| {
            let (_, rest) = sql.split_once("(wait_event_type").unwrap();
            let (condition, _) = rest.split_once("))").unwrap();
            String::from_iter(condition.split_whitespace())
        };
        let hook = include_str!("../cli/end_readers/check.sql");
        assert_eq!(condition(&privileges_sql("")), condition(hook));
    }
}
