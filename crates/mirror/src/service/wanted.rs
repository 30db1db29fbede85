//! What mirrors want by pattern, compiled once per change of their lists: every unknown name that a
//! client asks for is held against it.

use std::sync::{Arc, OnceLock};

use tarn_metadata::Image;
use tarn_mirror_control::commands::omissions::moved_topics;
use tarn_mirror_control::commands::standby::{has_taken_over, mirrored_topics};
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::config::{BrokerSettings, MirrorConfig};
use tarn_wire::Str;

/// Include and exclude patterns of one mirror.
#[derive(Debug)]
pub(super) struct Lists {
    written: (Vec<String>, Vec<String>),
    include: Arc<Patterns>,
    exclude: Arc<Patterns>,
    /// Each entry of `include` by itself, which only a partial failover needs.
    entries: OnceLock<Vec<Patterns>>,
}

impl Lists {
    /// Whether the lists reserve this name. An entry whose topics have all failed over reserves
    /// nothing, because their applications create their topics on this cluster.
    pub(super) fn reserves(&self, image: &Image, mirror: &str, topic: &str) -> bool {
        if !self.include.matches(topic) || self.exclude.matches(topic) {
            return false;
        }
        let moved = moved_topics(image, mirror);
        if moved.is_empty() {
            return true;
        }
        let entries = self.entries.get_or_init(|| {
            let compile = |entry: &String| Patterns::new(&[entry]).ok();
            self.written.0.iter().filter_map(compile).collect()
        });
        entries.iter().filter(|it| it.matches(topic)).any(|entry| {
            mirrored_topics(image, mirror).any(|member| entry.matches(member))
                || !moved.iter().any(|member| entry.matches(member))
        })
    }
}

/// The lists of all mirrors as of one image.
#[derive(Debug, Default)]
pub(super) struct WantedTopics {
    /// Offset of the image.
    offset: Option<i64>,
    /// Those that do not compile are left out.
    mirrors: Vec<Arc<Lists>>,
    /// The lists of the mirrors that have not taken over, with their names.
    compiled: Arc<Vec<(Str, Arc<Lists>)>>,
    /// What was compiled ahead, for this and for the refreshes.
    held: Vec<Arc<Patterns>>,
    /// Automatic creations that were withheld, because a mirror reserves the name.
    pub(super) withheld_creations: u64,
}

impl WantedTopics {
    /// Keeps what was compiled ahead for the newest image.
    pub(super) fn keep(&mut self, held: Vec<Arc<Patterns>>) {
        self.held = held;
    }

    /// The compiled lists of an image; cheap unless it is a new one, and then only what changed is
    /// compiled.
    pub(super) fn of(
        &mut self,
        image: &Image,
        settings: &BrokerSettings,
    ) -> Arc<Vec<(Str, Arc<Lists>)>> {
        if self.offset == Some(image.offset()) {
            return self.compiled.clone();
        }
        let before = std::mem::take(&mut self.mirrors);
        let mut reserving = Vec::new();
        for (name, _) in image.mirrors() {
            let config = MirrorConfig::of(image, name, settings);
            let written = config.topic_lists();
            let known = before.iter().find(|lists| lists.written == written);
            let compiled = match known {
                Some(compiled) => compiled.clone(),
                None => match config.topic_patterns() {
                    Ok((include, exclude)) => Arc::new(Lists {
                        written,
                        include,
                        exclude,
                        entries: OnceLock::new(),
                    }),
                    Err(_) => continue,
                },
            };
            if !has_taken_over(image, name) {
                reserving.push((name.clone(), compiled.clone()));
            }
            self.mirrors.push(compiled);
        }
        self.compiled = Arc::new(reserving);
        self.offset = Some(image.offset());
        self.compiled.clone()
    }
}
