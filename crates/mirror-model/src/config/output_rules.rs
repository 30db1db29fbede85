//! `mirror.groups.outputs`: the topics that must be copied before a group's offsets are synced.

use super::patterns::Patterns;

/// Each rule has two expressions to compile.
const RULES_MAX: usize = 256;

/// A compiled list of `group;topic` rules.
#[derive(Debug, Default)]
pub struct OutputRules(Vec<(Patterns, Patterns)>);

impl OutputRules {
    /// Compiles the expressions, which may block.
    pub fn new(list: &[String]) -> Result<OutputRules, String> {
        if list.len() > RULES_MAX {
            return Err(format!("must have at most {RULES_MAX} rules"));
        }
        let rule = |text: &String| parse(text).map_err(|why| format!("rule '{text}': {why}"));
        let written = list.iter().filter(|text| !text.trim().is_empty());
        written.map(rule).collect::<Result<_, _>>().map(OutputRules)
    }

    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The topic patterns of all rules for a group; `None` if it has no rule.
    pub fn of(&self, group: &str) -> Option<Vec<&Patterns>> {
        let rules = self.0.iter().filter(|rule| rule.0.matches(group));
        Some(Vec::from_iter(rules.map(|rule| &rule.1))).filter(|topics| !topics.is_empty())
    }
}

fn parse(rule: &str) -> Result<(Patterns, Patterns), String> {
    // A group id can contain a semicolon, and a topic name cannot.
    let fields = rule.rsplit_once(';');
    let Some((group, topic)) = fields.filter(|it| !it.0.trim().is_empty()) else {
        return Err("expected group;topic, or group; for a group without output".into());
    };
    let groups = Patterns::new(&[group.trim()]).map_err(|e| e.reason)?;
    groups.check_for_any_name().map_err(|e| e.reason)?;
    let topics = Vec::from_iter(Some(topic.trim()).filter(|it| !it.is_empty()));
    Ok((groups, Patterns::new(&topics).map_err(|e| e.reason)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_waits_for_the_topics_of_all_its_rules() {
        let list = ["billing-.*;invoices", "billing-eu; vat-.*", "a;b;"].map(String::from);
        let rules = OutputRules::new(&list).unwrap();
        let writes = |group, topic| Some(rules.of(group)?.iter().any(|it| it.matches(topic)));
        assert_eq!(writes("billing-eu", "vat-de"), Some(true));
        assert_eq!(writes("billing-eu", "invoices"), Some(true));
        assert_eq!(writes("billing-us", "vat-de"), Some(false));
        assert_eq!(writes("a;b", "invoices"), Some(false));
        assert_eq!(writes("other", "invoices"), None);
    }

    #[test]
    fn malformed_rules_are_rejected() {
        for rule in ["billing", ";invoices", "a(;b", "a;b("] {
            assert!(OutputRules::new(&[rule.to_owned()]).is_err(), "{rule}");
        }
        assert!(OutputRules::new(&vec!["a;b".to_owned(); RULES_MAX + 1]).is_err());
    }
}
