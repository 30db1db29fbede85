//! The indexed authoriser against a naive one over a list, and the decisions that change ACLs.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::sample::select;
use tarn_metadata::acl::{ACL_TEXT_BYTES_MAX, InvalidAcl};
use tarn_metadata::{Image, Record};
use tarn_wire::Uuid;

use super::changes::{CHANGES_MAX, COMPARISONS_MAX};
use super::*;
use crate::Principal;
use AclResourceType::{ClusterMirror, Topic};
use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};

const OPERATIONS: &[Operation] = &[
    All,
    Read,
    Write,
    Delete,
    Alter,
    Describe,
    DescribeConfigs,
    AlterConfigs,
];
/// Prefixes of each other, neighbours in order, and letters that share their first byte.
const NAMES: &[&str] = &["*", "a", "aa", "aab", "ab", "aba", "b", "aä", "aö"];

const READS_T: AclFields<'static> = AclFields {
    resource_type: 2,
    resource_name: "t",
    pattern_type: 3,
    principal: "User:a",
    host: "*",
    operation: 3,
    permission: 3,
};
const EVERYTHING: FilterFields<'static> = FilterFields {
    resource_type: ANY,
    resource_name: None,
    pattern_type: ANY,
    principal: None,
    host: None,
    operation: ANY,
    permission: ANY,
};

/// Through the bytes of the records, as from a log or a snapshot.
fn replayed(image: &Image, records: &[Record]) -> Image {
    let read = |record: &Record| Record::decode(record.encode().unwrap()).unwrap();
    let records: Vec<Record> = records.iter().map(read).collect();
    image
        .apply(&records, image.offset() + records.len() as i64, 1)
        .unwrap()
        .0
}

fn with(acls: impl IntoIterator<Item = Acl>) -> Image {
    let records = acls.into_iter().map(|acl| acl.to_record(Uuid::random()));
    replayed(&Image::default(), &records.collect::<Vec<_>>())
}

fn rights(user: &str, host: &str, image: Option<&Image>, open: bool) -> Rights {
    let requester = Requester {
        principal: Principal::user(user),
        host: host.parse().unwrap(),
        api: "Test",
    };
    let authorizer = Authorizer::new("User:root; User:CN=x,O=y;", open).unwrap();
    authorizer.rights(requester, image.map(|image| image.acls().clone()), |_| ())
}

/// Kafka's documented rules for `User:a` at 10.0.0.1, sharing no code with the authoriser.
fn naive(list: &BTreeMap<u8, Acl>, open: bool, asked: Operation, topic: &str) -> bool {
    let covers = |acl: &&Acl| {
        let (name, prefixed) = (&*acl.resource_name, acl.pattern_type.code() == 4);
        let fits = if prefixed {
            topic.starts_with(name)
        } else {
            name == topic || name == "*"
        };
        acl.resource_type == Topic && fits
    };
    let says = |permission, operations: &[Operation]| {
        list.values().filter(covers).any(|acl| {
            ["User:a", "User:*"].contains(&&*acl.principal)
                && ["10.0.0.1", "*"].contains(&&*acl.host)
                && acl.permission == permission
                && operations.contains(&acl.operation)
        })
    };
    let enough = match asked {
        Describe => vec![All, Describe, Read, Write, Delete, Alter],
        DescribeConfigs => vec![All, DescribeConfigs, AlterConfigs],
        other => vec![All, other],
    };
    if list.values().filter(covers).count() == 0 {
        return open;
    }
    !says(Permission::Deny, &[All, asked]) && says(Permission::Allow, &enough)
}

#[derive(Clone, Debug)]
enum Step {
    Add(u8, Acl),
    /// The ACL of the first id under the second one too.
    Copy(u8, u8),
    Remove(u8),
    Snapshot,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let parts = (
        select(&[Topic, Topic, Topic, ClusterMirror][..]),
        select(NAMES),
        select(PatternType::VALUES),
        select(&["User:a", "User:a", "User:ab", "User:*", "Group:a"][..]),
        select(&["*", "*", "10.0.0.1", "10.0.0.2"][..]),
        select(OPERATIONS),
        select(Permission::VALUES),
    );
    let acl = parts.prop_map(|(kind, name, how, who, host, operation, permission)| Acl {
        resource_type: kind,
        resource_name: name.into(),
        pattern_type: how,
        principal: who.into(),
        host: host.into(),
        operation,
        permission,
    });
    let id = || 0..20_u8;
    prop_oneof![
        8 => (id(), acl).prop_map(|(id, acl)| Step::Add(id, acl)),
        2 => (id(), id()).prop_map(|(from, to)| Step::Copy(from, to)),
        4 => id().prop_map(Step::Remove),
        1 => Just(Step::Snapshot),
        1 => Just(Step::Restart),
    ]
}

fn compare(image: &Image, list: &BTreeMap<u8, Acl>, open: bool) {
    let rights = rights("a", "10.0.0.1", Some(image), open);
    let both = |name: &&str| [name.to_string(), format!("{name}z")];
    let topics: Vec<String> = NAMES.iter().chain(&[""]).flat_map(both).collect();
    for &asked in &OPERATIONS[1..] {
        let (allowed, denied): (Vec<_>, Vec<_>) = topics
            .iter()
            .partition(|topic| naive(list, open, asked, topic));
        for topic in &topics {
            let may = rights.may(asked, Resource::topic(topic));
            assert_eq!(may, allowed.contains(&topic), "{asked} {topic}");
        }
        assert_eq!(rights.may_some(asked, Topic), !allowed.is_empty());
        for prefix in ["", "a", "ab"] {
            let all = !denied.iter().any(|topic| topic.starts_with(prefix));
            assert_eq!(rights.check_prefix(asked, Resource::topic(prefix)), all);
        }
    }
}

proptest! {
    /// CVE-2024-27309: removing one ACL took the effect of others away.
    #[test]
    fn the_index_decides_as_the_list_after_adds_removes_snapshots_and_restarts(
        steps in prop::collection::vec(step(), 1..50),
        open: bool,
    ) {
        let (mut image, mut list) = (Image::default(), BTreeMap::new());
        // The last snapshot and the log behind it.
        let mut stored: Vec<Record> = Vec::new();
        for step in steps {
            let (id, acl) = match step {
                Step::Add(id, acl) => (id, Some(acl)),
                Step::Copy(from, to) => (to, list.get(&from).cloned()),
                Step::Remove(id) => (id, None),
                Step::Snapshot => {
                    stored = image.to_records();
                    continue;
                }
                Step::Restart => {
                    let again = replayed(&Image::default(), &stored);
                    prop_assert_eq!(again.acls(), image.acls());
                    image = again;
                    continue;
                }
            };
            let uuid = Uuid([id; 16]);
            let record = [acl.as_ref().map_or(Acl::removal(uuid), |acl| acl.to_record(uuid))];
            image = replayed(&image, &record);
            stored.extend(record);
            list.remove(&id);
            list.extend(acl.map(|acl| (id, acl)));
            compare(&image, &list, open);
        }
    }
}

#[test]
fn only_super_users_pass_before_the_metadata_is_there() {
    let may = |user| rights(user, "::1", None, true).may(Read, Resource::topic("t"));
    assert!(may("root") && may("CN=x,O=y") && !may("a"));
    assert!(!rights("a", "::1", None, true).may_some(Write, Topic));
    assert!(Authorizer::new("User:a;b", false).is_err());
}

#[test]
fn hosts_are_compared_as_addresses() {
    for (host, from, allowed) in [
        ("0:0:0:0:0:0:0:1", "::1", true),
        ("10.0.0.1", "::ffff:10.0.0.1", true),
        ("10.0.0.1", "10.0.0.10", false),
        ("localhost", "127.0.0.1", false),
    ] {
        let image = with(Acl::new(AclFields { host, ..READS_T }));
        let rights = rights("a", from, Some(&image), false);
        assert_eq!(rights.may(Read, Resource::topic("t")), allowed, "{host}");
    }
}

#[test]
fn a_synced_copy_does_not_stand_for_an_operators_acl_and_is_deleted_with_it() {
    let acl = Acl::new(READS_T).unwrap();
    let wanted = BTreeSet::from([acl.clone()]);
    let image = replayed(&Image::default(), &[acl.to_record(Uuid([0x88; 16]))]);
    let create = |image: &Image| plan_creation(image.acls(), &wanted, Uuid::random).unwrap();
    let image = replayed(&image, &create(&image));
    assert_eq!(image.acls().len(), 2);
    assert!(create(&image).is_empty());
    let filters = vec![AclFilter::new(EVERYTHING).unwrap(); 2];
    let (records, selected) = plan_deletion(image.acls(), &filters).unwrap();
    assert_eq!((records.len(), selected), (2, vec![wanted; 2]));
    assert!(replayed(&image, &records).acls().is_empty());
}

#[test]
fn requests_and_texts_are_bounded() {
    let named = |name: String| {
        Acl::new(AclFields {
            resource_name: &name,
            ..READS_T
        })
    };
    assert!(named("t".repeat(ACL_TEXT_BYTES_MAX)).is_ok());
    assert_eq!(
        named("t".repeat(ACL_TEXT_BYTES_MAX + 1)),
        Err(InvalidAcl::TooLong)
    );
    let many: BTreeSet<Acl> = (0..=CHANGES_MAX)
        .flat_map(|n| named(n.to_string()))
        .collect();
    let created = plan_creation(Image::default().acls(), &many, Uuid::random);
    assert_eq!(created, Err(TooMany::Acls));
    let image = with(many);
    let delete = |count| {
        plan_deletion(
            image.acls(),
            &vec![AclFilter::new(EVERYTHING).unwrap(); count],
        )
    };
    assert_eq!(delete(1), Err(TooMany::Acls));
    assert_eq!(delete(COMPARISONS_MAX / CHANGES_MAX), Err(TooMany::Filters));
    let shown = Resource::topic(&"ä\n".repeat(10_000)).to_string();
    assert!(shown.len() < 1_000 && !shown.contains('\n'));
}
