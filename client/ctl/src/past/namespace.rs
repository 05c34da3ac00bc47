//! `--namespace` of diff and revert: one Kubernetes namespace, whose objects lie below a prefix for
//! each resource.

use quoin_client::proto::quoinapipb::{Change, Version};
use quoin_client::{Client, KeyValue};
use quoin_kubernetes::{Key, Secrets};
use quoin_offline::archive::Target;

use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;
use crate::output::plain;
use crate::past::history::History;
use crate::past::moment::{Moment, time_text};

/// Changes of a Namespace that are searched. A deletion makes one for each step of its progress.
const CHANGES_MAX: i64 = 1000;

#[derive(Debug)]
pub(crate) struct Namespace<'a> {
    /// The API server's `--etcd-prefix`, between slashes. Other clusters may share the store.
    root: Vec<u8>,
    name: &'a str,
}

impl<'a> Namespace<'a> {
    /// `None` without the flag. The root is the first segment of the verb's argument.
    pub(crate) fn of(flags: Flags<'a>) -> Result<Option<Self>, Failure> {
        if !flags.is_given("namespace") {
            return Ok(None);
        }
        let (name, prefix) = (flags.text("namespace"), flags.arguments().concat());
        match Vec::from_iter(prefix.split(|byte| *byte == b'/'))[..] {
            [[], root @ [_, ..], ..] if !name.is_empty() && !name.contains('/') => {
                let root = [b"/", root, b"/"].concat();
                Ok(Some(Self { root, name }))
            }
            _ => Err(Failure::arguments(
                "--namespace takes one name, and needs a prefix such as /registry/",
            )),
        }
    }

    /// Whether `key` is of an object in the namespace, or of the Namespace itself.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        key.starts_with(&self.root)
            && Key::parse(key).and_then(|key| key.namespace()) == Some(self.name)
    }

    /// The revision before the deletion was requested. By the time that the Namespace's own key
    /// is deleted, the controller has removed everything in it.
    pub(crate) async fn before_deletion(
        &self,
        flags: Flags<'_>,
        client: &Client,
    ) -> Result<Moment, Failure> {
        let key = self.key();
        let name = plain(&key);
        let history = History::read(flags, client, key.into(), CHANGES_MAX).await?;
        let (revision, time) = deletion_request(&history.versions).map_err(|reason| Failure {
            diagnosis: "Next: give --to=<revision, time or backup file>; --archive=URL \
                reaches past a compaction"
                .to_owned(),
            ..Failure::new(STATUS_ERROR, format!("{name} {reason}"))
        })?;
        let (revision, time) = (revision - 1, time_text(time));
        crate::complain(&format!(
            "Going back to revision {revision}, before the deletion that began by {time}."
        ));
        if history.versions.first().is_some_and(|it| !it.deleted) {
            crate::complain(
                "Warning: it is still terminating; Kubernetes may delete objects again.",
            );
        }
        Ok(match flags.is_given("archive") {
            true => Moment::Archived(Target::Revision(revision)),
            false => Moment::Revision(revision),
        })
    }

    /// Refuses a revert that would put objects into an absent or terminating Namespace.
    pub(crate) async fn check(&self, client: &Client, changes: &[Change]) -> Result<(), Failure> {
        let key = self.key();
        let is_own = |pair: &KeyValue| pair.key == key;
        let own = changes
            .iter()
            .find(|it| it.before.iter().chain(&it.after).any(is_own));
        let outcome = match own {
            // The revert removes the whole namespace.
            Some(Change { before: None, .. }) => return Ok(()),
            Some(change) => change.before.clone(),
            None => client.get(key.clone()).await?.kvs.pop(),
        };
        let reason = match outcome.as_ref().map(is_terminating) {
            None => "would not exist after this revert",
            Some(Some(true)) => "would be terminating, so Kubernetes would empty it again",
            Some(_) => return Ok(()),
        };
        let root = plain(&self.root);
        Err(Failure {
            diagnosis: format!("Next: to undo a deletion, give the prefix {root} and no --to"),
            ..Failure::new(STATUS_ERROR, format!("{} {reason}", plain(&key)))
        })
    }

    /// Explains an empty diff if the cluster has no such Namespace. A refused read tells nothing.
    pub(crate) async fn warn_if_absent(&self, client: &Client) {
        if client
            .get(self.key())
            .await
            .is_ok_and(|reply| reply.kvs.is_empty())
        {
            crate::complain(&format!(
                "Warning: {} does not exist. `quoinctl get {}namespaces/ --prefix --keys-only` \
                 lists the namespaces.",
                plain(&self.key()),
                plain(&self.root)
            ));
        }
    }

    fn key(&self) -> Vec<u8> {
        [&self.root[..], b"namespaces/", self.name.as_bytes()].concat()
    }
}

/// The revision and time at which the current deletion began. `versions` has the newest first.
fn deletion_request(versions: &[Version]) -> Result<(i64, i64), String> {
    let (mut oldest, mut exists) = (None, false);
    for (version, pair) in versions.iter().filter_map(|it| Some((it, it.kv.as_ref()?))) {
        if version.deleted || is_terminating(pair).ok_or("is encrypted, or no Namespace")? {
            oldest = Some((pair.mod_revision, version.time));
            continue;
        }
        match oldest {
            None => exists = true,
            Some(request) if !exists => return Ok(request),
            Some((revision, _)) => {
                let to = revision - 1;
                return Err(format!(
                    "was deleted and created again; --to={to} replaces its objects"
                ));
            }
        }
    }
    Err(match exists {
        true => "exists and is not being deleted".into(),
        false => "has no history from before a deletion".into(),
    })
}

/// `None` if the value cannot be decoded.
fn is_terminating(pair: &KeyValue) -> Option<bool> {
    Some(
        quoin_kubernetes::decode(&pair.value, Secrets::Hide)
            .ok()??
            .is_terminating(),
    )
}
