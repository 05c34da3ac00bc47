//! Decides what a revert may do to an object under live controllers, for the CLI and the console.
//!
//! A controller derives some objects from the present: an old EndpointSlice names Pods that are
//! gone, and an old Lease a holder that has given it up. Controllers also take a lower generation
//! for a stale cache, and then wait for ever.

use std::collections::HashSet;

use serde_json::Value;

use crate::{Key, Object, Secrets, decode, generation};

/// Resources without a generation, of those that API servers commonly encrypt.
const WITHOUT_GENERATION: [&str; 10] = [
    "configmaps",
    "endpoints",
    "limitranges",
    "namespaces",
    "persistentvolumeclaims",
    "rolebindings",
    "roles",
    "secrets",
    "serviceaccounts",
    "services",
];
/// Resources whose loss or old state costs data or access.
const DANGEROUS: [&str; 12] = [
    "clusterrolebindings",
    "clusterroles",
    "customresourcedefinitions.apiextensions.k8s.io",
    "namespaces",
    "networkpolicies",
    "persistentvolumeclaims",
    "persistentvolumes",
    "rolebindings",
    "roles",
    "secrets",
    "serviceaccounts",
    "statefulsets",
];

/// What becomes of one key.
#[derive(Clone, PartialEq, Eq)]
#[expect(missing_debug_implementations, reason = "secrets reach no log")]
pub enum Verdict {
    /// It goes back exactly.
    Revert,
    /// It gets this value: the old object with a new generation.
    Rewrite(Vec<u8>),
    /// It stays as it is. The text heads a count of such keys.
    Leave(&'static str),
}

/// What the verdict on one key must know of the whole revert.
#[derive(Debug, Default)]
pub struct Scope {
    /// The revert is of this key alone, which then goes back even if a controller owns it.
    pub is_named: bool,
    /// The [`Difference::lost_uid`] of all keys.
    pub lost_uids: HashSet<String>,
}

/// One key that differs. A side is `None` where the key does not exist.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "secrets reach no log")]
pub struct Difference<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value that the revert would bring back.
    pub past: Option<&'a [u8]>,
    /// The value now.
    pub present: Option<&'a [u8]>,
}

impl Difference<'_> {
    /// Whether the key, which has or had the live `lease`, is a claim to a lock or an election.
    ///
    /// A claim is named after its lease. Deleting it would admit a second holder. Restoring one
    /// would block the others, and two that are restored in one revision would both come first.
    pub fn is_claim(&self, lease: i64) -> bool {
        let sign = if lease < 0 { "-" } else { "" };
        let name = format!("/{sign}{:x}", lease.unsigned_abs());
        // A session of Quoin's client adds a number, and only to the keys of its locks.
        let digits = self.key.iter().rev().take_while(|it| it.is_ascii_digit());
        let stem = &self.key[..self.key.len() - digits.count()];
        let is_numbered = stem != self.key && stem.ends_with(format!("{name}-").as_bytes());
        // Node's `etcd3` writes the id in decimal, and `etcdctl` prints it with leading zeros.
        let names = [name, format!("/{lease}"), format!("/{lease:016x}")];
        let is_named = is_numbered || names.iter().any(|it| self.key.ends_with(it.as_bytes()));
        lease != 0 && is_named && self.past.is_some() != self.present.is_some()
    }

    /// The uid of an object that was deleted and made again, and that gets its old uid back. The
    /// garbage collector sees an update there, and never deletes that uid's dependents.
    pub fn lost_uid(self) -> Option<String> {
        let uid = |value| {
            let object = decode(value, Secrets::Show).ok()??;
            object.json()["metadata"]["uid"].as_str().map(str::to_owned)
        };
        let (past, present) = self.past.zip(self.present)?;
        uid(present).filter(|now| uid(past).as_ref() != Some(now))
    }

    /// What becomes of the key.
    pub fn verdict(self, scope: &Scope) -> Verdict {
        let Some(resource) = Key::parse(self.key).map(|key| key.resource()) else {
            return Verdict::Revert;
        };
        let sides = [self.past, self.present].map(|it| decode(it?, Secrets::Show).transpose());
        let is_derived = |side: &Result<Object, _>| {
            is_derived(
                &resource,
                side.as_ref().ok().map(Object::json),
                self.present.is_some(),
            )
        };
        let is_lost = |owner: &Value| {
            owner["uid"]
                .as_str()
                .is_some_and(|it| scope.lost_uids.contains(it))
        };
        let is_orphaned = matches!(&sides[1], Some(Ok(it)) if owners(it.json()).any(is_lost));
        if !scope.is_named && !is_orphaned && sides.iter().flatten().any(is_derived) {
            return Verdict::Leave("Left to Kubernetes' controllers");
        }
        let stuck =
            Verdict::Leave("Left because their generation cannot be raised, as under encryption");
        match (&sides, self.past) {
            ([Some(Ok(past)), Some(Ok(present))], Some(value)) => {
                let (with, now) = (
                    |it| generation::set(value, past, it),
                    generation::of(present),
                );
                if generation::of(past) >= now {
                    Verdict::Revert
                } else if with(now).as_deref() == self.present {
                    Verdict::Leave("Equal but for their generation")
                } else {
                    with(now.saturating_add(1)).map_or(stuck, Verdict::Rewrite)
                }
            }
            ([Some(_), Some(_)], _) if !WITHOUT_GENERATION.contains(&&*resource) => stuck,
            _ => Verdict::Revert,
        }
    }

    /// A preview shows the lowest first: dangerous kinds before others, and deletions within each.
    pub fn rank(self) -> u8 {
        let kind = match Key::parse(self.key).map(|key| key.resource()).as_deref() {
            Some(resource) if DANGEROUS.contains(&resource) => 0,
            Some("events") => 2,
            _ => 1,
        };
        2 * kind + u8::from(self.past.is_some())
    }

    /// A revert in parts makes the lowest first. The garbage collector would delete an object that
    /// returns before its owner, and a deletion is the hardest to undo.
    pub fn stage(self) -> u8 {
        let resource = Key::parse(self.key).map(|key| key.resource());
        let has_owner = |value| {
            let object = decode(value, Secrets::Show).ok().flatten();
            object.is_some_and(|it| owners(it.json()).next().is_some())
        };
        match (self.past, resource.as_deref()) {
            (None, _) => 4,
            (_, Some("namespaces" | "customresourcedefinitions.apiextensions.k8s.io")) => 0,
            (_, Some("pods")) => 3,
            (Some(value), Some(_)) if has_owner(value) => 2,
            _ => 1,
        }
    }

    /// Names a loss that a second revert cannot undo, or a step that is left to the user.
    pub fn warning(self) -> Option<String> {
        let key = self.present.map(|_| self.key.escape_ascii())?;
        match &*Key::parse(self.key)?.resource() {
            "persistentvolumeclaims" => Some(format!(
                "Warning: this deletes or replaces the claim {key}. Kubernetes may then erase its \
                 volume, unless the reclaim policy is Retain."
            )),
            "statefulsets" if self.past.is_some() => Some(format!(
                "Warning: if a Pod of {key} has never become ready, delete it afterwards. Its \
                 controller does not replace it."
            )),
            _ => None,
        }
    }
}

/// Whether a controller keeps the object current. It is `None` if it is encrypted.
fn is_derived(resource: &str, object: Option<&Value>, exists: bool) -> bool {
    // An operator cannot make an owned Secret or claim again, so ownership alone is no reason.
    let is_controlled =
        || object.map_or(exists, |it| owners(it).any(|it| it["controller"] == true));
    match resource {
        "events" | "leases" | "masterleases" | "ciliumendpoints.cilium.io" => true,
        "endpointslices" | "pods" => is_controlled(),
        // A deleted one returns, because it is the history of rollouts or of work.
        "controllerrevisions" | "jobs" | "replicasets" => exists && is_controlled(),
        // Those of a Service without a selector are the user's.
        "endpoints" => object.map_or(exists, |it| {
            let has_mark = |map: &str| {
                let mut names = it["metadata"][map].as_object().into_iter().flatten();
                names.any(|(name, _)| name.starts_with("endpoints.kubernetes.io/"))
            };
            let mut addresses = items(&it["subsets"]).flat_map(|it| items(&it["addresses"]));
            has_mark("labels")
                || has_mark("annotations")
                || addresses.any(|it| it["targetRef"]["kind"] == "Pod")
        }),
        _ => false,
    }
}

fn owners(object: &Value) -> impl Iterator<Item = &Value> {
    items(&object["metadata"]["ownerReferences"])
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(resource: &str, past: Option<&[u8]>, present: Option<&[u8]>) -> Verdict {
        let key = format!("/registry/{resource}/shop/web");
        Difference {
            key: key.as_bytes(),
            past,
            present,
        }
        .verdict(&Scope::default())
    }

    #[test]
    fn a_claim_is_named_after_its_lease_with_or_without_the_number_of_a_session() {
        let (empty, value) = (Some(&b""[..]), Some(&b"host"[..]));
        for (key, past, present, expected) in [
            ("job/a1", None, empty, true),
            ("job/a1", empty, None, true),
            ("job/a1", value, None, true),
            ("job/161", value, None, true),
            ("job/00000000000000a1", None, value, true),
            ("job/a1-0", None, empty, true),
            ("job/a1-17", empty, None, true),
            ("job/a1-17", value, None, true),
            ("job/a1-17", value, empty, false),
            ("job/a1-", None, empty, false),
            ("job/a17", None, empty, false),
            ("job/ba1-17", None, empty, false),
        ] {
            let key = key.as_bytes();
            let found = Difference { key, past, present }.is_claim(0xa1);
            assert_eq!(found, expected, "{}", key.escape_ascii());
        }
    }

    #[test]
    fn a_generation_only_rises_in_every_encoding() {
        let json = br#"{"apiVersion":"a/v1","data":{"generation":3},
            "kind":"A","metadata":{"generation":3}}"#;
        let later = br#"{"apiVersion":"a/v1","kind":"A","metadata":{"generation":299}}"#;
        let stored: [&[u8]; 3] = [
            include_bytes!("../testdata/deployment-1.bin"),
            include_bytes!("../testdata/widget.bin"),
            json,
        ];
        for past in stored {
            let Verdict::Rewrite(value) = verdict("deployments", Some(past), Some(later)) else {
                panic!("{}", past.escape_ascii());
            };
            let object = decode(&value, Secrets::Show).unwrap().unwrap();
            assert_eq!(generation::of(&object), 300);
            let original = generation::of(&decode(past, Secrets::Show).unwrap().unwrap());
            assert_eq!(generation::set(&value, &object, original).unwrap(), past);
            assert!(matches!(
                verdict("deployments", Some(past), Some(&value)),
                Verdict::Leave(_)
            ));
        }
    }

    #[test]
    fn the_dependents_of_an_object_that_was_made_again_go_with_its_uid() {
        let owner = Difference {
            key: b"/registry/statefulsets/shop/db",
            past: Some(br#"{"apiVersion":"v1","kind":"A","metadata":{"uid":"old"}}"#),
            present: Some(br#"{"apiVersion":"v1","kind":"A","metadata":{"uid":"new"}}"#),
        };
        let pod = Difference {
            key: b"/registry/pods/shop/db-0",
            past: None,
            present: Some(
                br#"{"apiVersion":"v1","kind":"A",
                "metadata":{"ownerReferences":[{"controller":true,"uid":"new"}]}}"#,
            ),
        };
        let mut scope = Scope::default();
        assert!(pod.verdict(&scope) != Verdict::Revert);
        scope.lost_uids.extend(owner.lost_uid());
        assert!(pod.verdict(&scope) == Verdict::Revert);
    }

    #[test]
    fn only_what_a_controller_makes_again_is_left() {
        let plain: &[u8] = br#"{"apiVersion":"v1","kind":"A","metadata":{}}"#;
        let owned = br#"{"apiVersion":"v1","kind":"A",
            "metadata":{"ownerReferences":[{"controller":true}]}}"#;
        let sealed = include_bytes!("../testdata/encrypted.bin");
        // Whether it is left if it was deleted, and if it was changed.
        for (resource, value, expected) in [
            ("events", plain, [true, true]),
            ("leases", plain, [true, true]),
            ("leases", b"another program's", [false, false]),
            ("endpointslices", owned, [true, true]),
            ("endpointslices", plain, [false, false]),
            ("services/endpoints", plain, [false, false]),
            ("pods", owned, [true, true]),
            ("pods", plain, [false, false]),
            ("replicasets", owned, [false, true]),
            ("secrets", owned, [false, false]),
            ("secrets", sealed, [false, false]),
            ("deployments", sealed, [false, true]),
        ] {
            let is_left = |present| verdict(resource, Some(value), present) != Verdict::Revert;
            assert_eq!([None, Some(value)].map(is_left), expected, "{resource}");
        }
    }
}
