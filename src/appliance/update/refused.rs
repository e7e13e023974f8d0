//! The builds that an appliance never tries again.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;

use super::Version;
use super::build::Build;

/// The maximum number of builds in the list.
const REFUSED_MAX: usize = 16;

/// The reason recorded for an OS image that did not fail, but was replaced by another build of the
/// same version.
pub const REPLACED: &str = "has run here before, and was replaced";

/// The highest builds that have failed on an appliance, each with its reason. Once the list has
/// `REFUSED_MAX` entries, every version up to the lowest one is refused too, because it may have
/// been evicted. The list is therefore bounded, and no build is ever retried.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct RefusedVersions(BTreeMap<Build, String>);

impl RefusedVersions {
    /// Parses the file `refused`, whose lines are `BUILD REASON`.
    pub fn parse(text: &str) -> Self {
        let lines = text.lines().filter_map(Build::split);
        Self(lines.map(|(build, why)| (build, why.into())).collect())
    }

    /// Adds a build. `why` must be a single line.
    pub fn add(&mut self, build: Build, why: &str) {
        self.0.insert(build, why.into());
        while self.0.len() > REFUSED_MAX {
            self.0.pop_first();
        }
    }

    /// Returns `true` if any build of this version is listed.
    pub fn names(&self, version: Version) -> bool {
        self.0.keys().any(|build| build.version == version)
    }

    /// Returns why this build is refused, as a phrase that follows its version, or `None` if it may
    /// be tried. An OS image is also refused if its binary has failed.
    pub fn why(&self, Build { version, content }: Build) -> Option<String> {
        let covers = |refused: &Build| match refused.content {
            Some(_) => refused.content == content,
            None => [version, version.of_program()].contains(&refused.version),
        };
        match self.0.iter().rfind(|(refused, _)| covers(refused)) {
            Some((_, why)) if why == REPLACED => return Some(why.clone()),
            Some((_, why)) => return Some(format!("has failed here: {why}")),
            None if self.0.len() < REFUSED_MAX => return None,
            None => {}
        }
        match version.cmp(&self.0.keys().next()?.version) {
            Ordering::Less => Some(format!(
                "is older than the {REFUSED_MAX} versions that have failed on this appliance"
            )),
            Ordering::Equal => {
                Some("has had too many builds tried on this appliance; send a later version".into())
            }
            Ordering::Greater => None,
        }
    }
}

/// Formats the list as the file `refused`.
impl fmt::Display for RefusedVersions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (build, why) in &self.0 {
            writeln!(f, "{build} {why}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::appliance::update::build::Fingerprint;

    fn build(text: &str) -> Build {
        Build::split(text).unwrap().0
    }

    fn version(minor: usize) -> Build {
        build(&format!("1.{minor}.0"))
    }

    fn system(version: &str, content: u8) -> Build {
        build(&format!("{version} {}", Fingerprint::of(&[content])))
    }

    #[test]
    fn a_system_fails_by_its_content_if_that_is_known() {
        let mut refused = RefusedVersions::parse("3.0.0+6.1.2 it hung\n4.0.0 it ended\n");
        refused.add(system("2.0.0+6.1.2", 1), "it ended");
        refused.add(system("2.0.0+6.1.2", 2), REPLACED);
        let file = refused.to_string();
        let refused = RefusedVersions::parse(&file);
        for (version, content, why) in [
            ("2.0.0+6.1.2", 1, Some("has failed here: it ended")),
            ("2.0.0+6.1.3", 1, Some("has failed here: it ended")),
            ("2.0.0+6.1.2", 2, Some(REPLACED)),
            ("2.0.0+6.1.2", 3, None),
            ("3.0.0+6.1.2", 3, Some("has failed here: it hung")),
            ("4.0.0+6.1.2", 3, Some("has failed here: it ended")),
        ] {
            let found = refused.why(system(version, content));
            assert_eq!(found.as_deref(), why, "{version} {content}");
        }
        // Each line begins with a version.
        for line in file.lines() {
            assert!(line.split_once(' ').unwrap().0.parse::<Version>().is_ok());
        }
    }

    #[test]
    fn no_namesake_returns_however_many_fail() {
        let mut refused = RefusedVersions::default();
        for content in 0..40 {
            refused.add(system("2.0.0+6.1.2", content), "it ended");
            for earlier in 0..=content {
                assert!(refused.why(system("2.0.0+6.1.2", earlier)).is_some());
            }
            assert!(refused.0.len() <= REFUSED_MAX);
            assert_eq!(refused.why(system("2.0.0+6.1.3", 99)), None);
        }
    }

    #[test]
    fn none_returns_however_many_fail() {
        let ascending: Vec<usize> = (10..50).collect();
        let descending: Vec<usize> = ascending.iter().rev().copied().collect();
        let mixed: Vec<usize> = (0..40).map(|number| 10 + number * 7 % 40).collect();
        for order in [ascending, descending, mixed] {
            let mut refused = RefusedVersions::default();
            for (count, minor) in order.iter().enumerate() {
                refused.add(version(*minor), "it ended");
                // Reload the list, as after a reboot.
                refused = RefusedVersions::parse(&refused.to_string());
                for earlier in &order[..=count] {
                    assert!(refused.why(version(*earlier)).is_some(), "{earlier}");
                }
                assert!(refused.0.len() <= REFUSED_MAX);
                // A version later than all of them may always be tried.
                assert_eq!(refused.why(version(50)), None);
            }
        }
    }

    #[test]
    fn what_has_not_failed_is_tried_while_few_have() {
        let mut refused = RefusedVersions::default();
        for minor in 0..REFUSED_MAX {
            assert_eq!(refused.why(build("0.9.0")), None);
            refused.add(version(minor), "it ended: signal 6");
            refused.add(version(minor), "it ended");
        }
        let why = |text: &str| refused.why(build(text));
        assert_eq!(why("1.3.0").unwrap(), "has failed here: it ended");
        assert_eq!(why("1.3.1"), None);
        let older = "is older than the 16 versions that have failed on this appliance";
        assert_eq!(why("0.9.0").unwrap(), older);
    }

    #[test]
    fn a_system_fails_with_its_program_and_a_program_not_with_a_kernel() {
        let mut refused = RefusedVersions::default();
        refused.add(build("1.0.0"), "it ended");
        refused.add(build("2.0.0+6.12.1"), "it ended");
        let refused = RefusedVersions::parse(&refused.to_string());
        for (version, is_refused) in [
            ("1.0.0", true),
            ("1.0.0+6.12.1", true),
            ("2.0.0+6.12.1", true),
            ("2.0.0+6.12.2", false),
            ("2.0.0", false),
        ] {
            let why = refused.why(build(version));
            assert_eq!(why.is_some(), is_refused, "{version}: {why:?}");
        }
    }
}
