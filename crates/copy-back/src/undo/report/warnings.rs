//! The warnings of an undo. Pure.

use serde::{Serialize, Serializer};
use tarn_admin::cluster_plan::grouped;
use tarn_admin::layout::Layout;

/// In JSON, the warnings are a list of sentences.
#[derive(Clone, Debug, Default)]
pub struct Warnings {
    pub(crate) single: Vec<String>,
    /// The words of a warning, and a topic or a group that it applies to.
    listed: Vec<(&'static str, String)>,
}

impl Warnings {
    pub(crate) fn push(&mut self, warning: String) {
        self.single.push(warning);
    }

    /// The warnings with the same `lead` share a line, which ends with their names.
    pub(crate) fn push_about(&mut self, lead: &'static str, name: &str) {
        self.listed.push((lead, name.to_owned()));
    }

    /// One line for each warning.
    pub fn lines(&self, layout: Layout) -> Vec<String> {
        let mut lines = self.single.clone();
        let listed = self
            .listed
            .iter()
            .map(|(lead, name)| (*lead, name.as_str()));
        for (lead, names) in grouped(listed) {
            lines.push(format!("{lead}: {}", layout.names(names)));
        }
        lines
    }
}

impl Serialize for Warnings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.lines(Layout::Full).serialize(serializer)
    }
}
