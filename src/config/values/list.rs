//! Lists of texts.

use crate::config::error::{ConfigError, Located};

/// Parses each element of an optional list of at most `count_max` elements. An error names the
/// invalid element.
pub(in crate::config) fn each<T, E: Into<String>>(
    said: Option<&Located<Vec<String>>>,
    count_max: usize,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<Vec<T>, ConfigError> {
    let Some(said) = said else {
        return Ok(Vec::new());
    };
    if said.value.len() > count_max {
        let why = format!("the list exceeds the limit of {count_max} entries");
        return Err(said.place.refuse(why));
    }
    let one = |(index, text): (usize, &String)| {
        parse(text).map_err(|why| said.place.element(index).refuse_value(text, why))
    };
    said.value.iter().enumerate().map(one).collect()
}
