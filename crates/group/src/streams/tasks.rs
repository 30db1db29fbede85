//! Tasks, and the lists in which messages and records carry them.

use std::collections::BTreeSet;

use tarn_wire::Str;

/// One partition of the input of one subtopology.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Task {
    pub(crate) subtopology: Str,
    pub(crate) partition: i32,
}

/// The tasks of one member. There are no warm-up tasks, because the assignor creates none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tasks {
    pub(crate) active: BTreeSet<Task>,
    pub(crate) standby: BTreeSet<Task>,
}

/// The tasks with the given partitions of a subtopology.
pub(crate) fn expand<'a>(
    subtopology: &Str,
    partitions: &'a [i32],
) -> impl Iterator<Item = Task> + use<'a> {
    let subtopology = subtopology.detach();
    partitions.iter().map(move |&partition| Task {
        subtopology: subtopology.clone(),
        partition,
    })
}

/// Groups sorted tasks by subtopology.
pub(crate) fn by_subtopology<'a>(
    tasks: impl IntoIterator<Item = &'a Task>,
) -> Vec<(Str, Vec<i32>)> {
    let mut lists: Vec<(Str, Vec<i32>)> = Vec::new();
    for task in tasks {
        match lists.last_mut() {
            Some((id, partitions)) if *id == task.subtopology => partitions.push(task.partition),
            _ => lists.push((task.subtopology.clone(), vec![task.partition])),
        }
    }
    lists
}

/// Sorted tasks as a list of `$list`, which is the `TaskIds` type of some message.
macro_rules! task_ids {
    ($list:ty, $tasks:expr) => {{
        type List = $list;
        let lists = $crate::streams::tasks::by_subtopology($tasks).into_iter();
        let lists = lists.map(|(subtopology_id, partitions)| List {
            subtopology_id,
            partitions,
            ..Default::default()
        });
        lists.collect::<Vec<List>>()
    }};
}

/// The tasks in a list of `TaskIds` of any message.
macro_rules! task_set {
    ($lists:expr) => {
        $lists
            .iter()
            .flat_map(|it| $crate::streams::tasks::expand(&it.subtopology_id, &it.partitions))
            .collect::<std::collections::BTreeSet<_>>()
    };
}

pub(crate) use {task_ids, task_set};
