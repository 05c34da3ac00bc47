//! One immutable version of users and roles, and the permission checks against it.
//!
//! Every check succeeds while authentication is not enforced. The order of errors is etcd's.

use std::{collections::BTreeMap, fmt, sync::Arc};

use bytes::Bytes;
use prost::Message;
use quoin_base::key_range::{KeyRange, KeyRangeUnion, RangeEnd};
use quoin_proto::authpb::{Permission, Role, User, permission::Type};
use quoin_store::backend::{AUTH_ENFORCED_ROW, Table};

use super::{
    Error,
    access::{Access, Accesses, Mode, Need},
};

/// The name of the administrator, and of the role that allows everything.
pub(super) const ROOT: &str = "root";
/// Row of [`Table::Auth`] with etcd's switch: one byte, 0 or 1.
pub(super) const ENABLED_ROW: &[u8] = b"authEnabled";
/// Row of [`Table::Auth`] with the auth revision: 8 bytes, big-endian.
pub(super) const REVISION_ROW: &[u8] = b"authRevision";
/// Users, roles and permissions from which a state is large.
const LARGE_COUNT: usize = 256;

/// An authenticated user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The user's name.
    pub user: Arc<str>,
    /// The auth revision at which the user was identified.
    pub revision: u64,
}

/// A borrowed [`Identity`]. The default, with an empty name, is the anonymous caller.
#[derive(Debug, Clone, Copy, Default)]
pub struct Caller<'a> {
    pub(crate) user: &'a [u8],
    pub(crate) revision: u64,
}

impl<'a> From<Option<&'a Identity>> for Caller<'a> {
    fn from(identity: Option<&'a Identity>) -> Self {
        identity.map_or_else(Self::default, |identity| Self {
            user: identity.user.as_bytes(),
            revision: identity.revision,
        })
    }
}

/// Users, roles and switches as of one log position.
#[derive(Clone)]
pub struct State {
    /// etcd's switch, which is imported and exported.
    pub(super) is_enabled: bool,
    /// Calls are checked. `None` until the first change: until then the stored state is one
    /// that releases without authentication can read.
    pub(super) is_enforced: Option<bool>,
    pub(super) revision: u64,
    pub(super) users: BTreeMap<Bytes, Account>,
    pub(super) roles: BTreeMap<Bytes, Arc<Role>>,
}

/// A user, with the permissions of the user's roles.
#[derive(Clone)]
pub(super) struct Account {
    pub(super) user: Arc<User>,
    pub(super) grants: Arc<Grants>,
}

/// The merged permissions of a set of roles.
#[derive(Debug, Default)]
pub(super) struct Grants {
    pub(super) is_root: bool,
    read: KeyRangeUnion,
    write: KeyRangeUnion,
}

impl Default for State {
    fn default() -> Self {
        Self {
            is_enabled: false,
            is_enforced: None,
            revision: 1,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
        }
    }
}

/// Omits the users, whose records hold password hashes.
impl fmt::Debug for State {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("State")
            .field("is_enforced", &self.is_enforced)
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}

impl State {
    /// Reads the three auth tables.
    ///
    /// # Errors
    /// A row of the table returned does not decode.
    pub(super) fn load(
        rows: impl Fn(Table) -> Vec<(Bytes, Bytes)>,
    ) -> Result<Self, (Table, prost::DecodeError)> {
        let settings = BTreeMap::from_iter(rows(Table::Auth));
        let switch = |key: &[u8]| settings.get(key).map(|value| *value != [0][..]);
        let revision = settings.get(REVISION_ROW);
        let revision = revision.and_then(|value| value.first_chunk().copied());
        let mut state = Self {
            is_enabled: switch(ENABLED_ROW).unwrap_or(false),
            is_enforced: switch(AUTH_ENFORCED_ROW),
            revision: revision.map_or(1, u64::from_be_bytes).max(1),
            ..Self::default()
        };
        for (name, value) in rows(Table::AuthRoles) {
            let role = Role::decode(value).map_err(|error| (Table::AuthRoles, error))?;
            state.roles.insert(name, Arc::new(role));
        }
        let mut users = Vec::new();
        for (_name, value) in rows(Table::AuthUsers) {
            let user = User::decode(value).map_err(|error| (Table::AuthUsers, error))?;
            users.push(Arc::new(user));
        }
        state.insert_users(users);
        Ok(state)
    }

    /// Whether a row from another cluster is one that auth commands or an import could leave.
    pub(crate) fn accepts_row(table: Table, key: &[u8], value: Bytes) -> bool {
        match (table, key) {
            (Table::AuthUsers, _) => {
                User::decode(value).is_ok_and(|user| user.name == key && user.roles.is_sorted())
            }
            (Table::AuthRoles, _) => Role::decode(value).is_ok_and(|role| role.name == key),
            (_, ENABLED_ROW | AUTH_ENFORCED_ROW) => matches!(value[..], [0 | 1]),
            (_, REVISION_ROW) => value.len() == size_of::<u64>(),
            _ => true,
        }
    }

    /// Adds or replaces users and merges their permissions, once per distinct set of roles.
    pub(super) fn insert_users(&mut self, users: Vec<Arc<User>>) {
        let mut merged = BTreeMap::new();
        for user in &users {
            let grants = merged.entry(&user.roles);
            let grants = grants.or_insert_with(|| Arc::new(self.merge(&user.roles)));
            let account = Account {
                user: Arc::clone(user),
                grants: Arc::clone(grants),
            };
            self.users.insert(user.name.clone(), account);
        }
    }

    fn merge(&self, roles: &[String]) -> Grants {
        let mut grants = Grants {
            is_root: roles.iter().any(|role| role == ROOT),
            ..Grants::default()
        };
        let roles = roles
            .iter()
            .filter_map(|name| self.roles.get(name.as_bytes()));
        for permission in roles.flat_map(|role| &role.key_permission) {
            let range = KeyRange::new(permission.key.clone(), permission.range_end.clone());
            let kind = Type::try_from(permission.perm_type);
            if matches!(kind, Ok(Type::Read | Type::Readwrite)) {
                grants.read.insert(&range);
            }
            if matches!(kind, Ok(Type::Write | Type::Readwrite)) {
                grants.write.insert(&range);
            }
        }
        grants
    }

    /// Whether calls are checked.
    pub fn is_enforced(&self) -> bool {
        self.is_enforced == Some(true)
    }

    /// Whether the data came from an etcd with authentication on, and is served without.
    pub fn is_suspended(&self) -> bool {
        self.is_enabled && !self.is_enforced()
    }

    /// Whether the stored state already excludes releases without authentication.
    pub fn is_in_use(&self) -> bool {
        self.is_enforced.is_some()
    }

    /// Whether an entry full of changes could take long enough to delay heartbeats: each change
    /// copies the maps, and merges the permissions of the users that it concerns.
    pub(crate) fn is_large(&self) -> bool {
        let permissions = self.roles.values().map(|role| role.key_permission.len());
        let count = self.users.len() + self.roles.len();
        count >= LARGE_COUNT || count + permissions.sum::<usize>() >= LARGE_COUNT
    }

    /// The auth revision, which changes of users and roles increase.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Refuses the anonymous caller.
    pub(crate) fn check_authenticated(&self, caller: Caller<'_>) -> Result<(), Error> {
        if self.is_enforced() && caller.user.is_empty() {
            return Err(Error::UserEmpty);
        }
        Ok(())
    }

    /// Requires the root role. As in etcd, the caller's auth revision is not compared.
    pub(crate) fn check_root(&self, caller: Caller<'_>) -> Result<(), Error> {
        if !self.is_enforced() {
            return Ok(());
        }
        self.check_authenticated(caller)?;
        match self.users.get(caller.user) {
            None => Err(Error::UserNotFound),
            Some(account) if account.grants.is_root => Ok(()),
            Some(_) => Err(Error::PermissionDenied),
        }
    }

    /// Requires one access.
    pub(crate) fn check(&self, caller: Caller<'_>, access: Access<'_>) -> Result<(), Error> {
        if self.is_enforced() && !self.grants(caller)?.allow(access) {
            return Err(Error::PermissionDenied);
        }
        Ok(())
    }

    /// Requires everything that `request` needs; `next_key` is as in [`Self::check_lease`].
    pub(crate) fn check_request(
        &self,
        caller: Caller<'_>,
        request: &impl Accesses,
        next_key: impl Fn(i64, &[u8]) -> Option<Bytes>,
    ) -> Result<(), Error> {
        request.try_for_each(&mut |need| match need {
            Need::Keys(access) => self.check(caller, access),
            Need::Lease(lease) => self.check_lease(caller, lease, Mode::Write, &next_key),
        })
    }

    /// Requires an authenticated caller with access to every key attached to `lease`.
    ///
    /// `next_key(lease, from)` returns the lease's first key at or after `from`. The check skips
    /// over each permitted interval, so its cost does not grow with the number of keys.
    pub(crate) fn check_lease(
        &self,
        caller: Caller<'_>,
        lease: i64,
        mode: Mode,
        next_key: impl Fn(i64, &[u8]) -> Option<Bytes>,
    ) -> Result<(), Error> {
        self.check_authenticated(caller)?;
        if self.check_root(caller).is_ok() {
            return Ok(());
        }
        let mut from: &[u8] = &[];
        while let Some(key) = next_key(lease, from) {
            match self.grants(caller)?.keys(mode).span_of(&key) {
                None => return Err(Error::PermissionDenied),
                Some((_, RangeEnd::Unbounded)) => break,
                Some((_, RangeEnd::Before(end))) => from = end,
            }
        }
        Ok(())
    }

    fn grants(&self, caller: Caller<'_>) -> Result<&Grants, Error> {
        if caller.revision == 0 {
            return Err(Error::UserEmpty);
        }
        if caller.revision < self.revision {
            return Err(Error::OldRevision);
        }
        let account = self.users.get(caller.user);
        Ok(&account.ok_or(Error::PermissionDenied)?.grants)
    }

    /// The password hash of a user who may log in; `None` for an unknown user.
    pub fn password_hash(&self, name: &str) -> Result<Option<Bytes>, Error> {
        if !self.is_enforced() {
            return Err(Error::NotEnabled);
        }
        match self.users.get(name.as_bytes()) {
            Some(account) if !has_password(&account.user) => Err(Error::NoPasswordUser),
            account => Ok(account.map(|account| account.user.password.clone())),
        }
    }

    /// Whether the user exists, and was made so that it can have no password.
    #[doc(hidden)]
    pub fn is_passwordless(&self, name: &str) -> bool {
        let account = self.users.get(name.as_bytes());
        account.is_some_and(|account| !has_password(&account.user))
    }

    /// The roles of a user, for root and for that user.
    pub fn roles_of(&self, caller: Caller<'_>, name: &str) -> Result<Vec<String>, Error> {
        if caller.user != name.as_bytes() {
            self.check_root(caller)?;
        }
        Ok(self.user(name.as_bytes())?.roles.clone())
    }

    /// The permissions of a role, for root and for its holders.
    pub fn permissions_of(&self, caller: Caller<'_>, name: &str) -> Result<Vec<Permission>, Error> {
        if !self.user(caller.user).is_ok_and(|user| holds(user, name)) {
            self.check_root(caller)?;
        }
        let role = self.role(name)?;
        if name != ROOT {
            return Ok(role.key_permission.clone());
        }
        Ok(vec![Permission {
            perm_type: Type::Readwrite as i32,
            key: Bytes::new(),
            range_end: Bytes::from_static(&[0]),
        }])
    }

    /// Whether the role has the range of `new` beside another with the same start. etcd looks only
    /// at the first of those, so its grant may add a permission where Quoin's replaces one.
    #[doc(hidden)]
    pub fn is_regrant_in_doubt(&self, role: &str, new: &Permission) -> bool {
        let held = self
            .role(role)
            .into_iter()
            .flat_map(|it| &it.key_permission);
        let alike = Vec::from_iter(held.filter(|it| it.key == new.key));
        alike.len() > 1 && alike.iter().any(|it| it.range_end == new.range_end)
    }

    /// All user names in byte order, for root.
    pub fn user_names(&self, caller: Caller<'_>) -> Result<Vec<String>, Error> {
        self.check_root(caller)?;
        Ok(self.users.keys().map(text).collect())
    }

    /// All role names in byte order, for root.
    pub fn role_names(&self, caller: Caller<'_>) -> Result<Vec<String>, Error> {
        self.check_root(caller)?;
        Ok(self.roles.keys().map(text).collect())
    }

    pub(super) fn user(&self, name: &[u8]) -> Result<&User, Error> {
        Ok(&self.users.get(name).ok_or(Error::UserNotFound)?.user)
    }

    pub(super) fn role(&self, name: &str) -> Result<&Role, Error> {
        Ok(self.roles.get(name.as_bytes()).ok_or(Error::RoleNotFound)?)
    }
}

impl Grants {
    fn keys(&self, mode: Mode) -> &KeyRangeUnion {
        match mode {
            Mode::Read => &self.read,
            Mode::Write => &self.write,
        }
    }

    fn allow(&self, access: Access<'_>) -> bool {
        if self.is_root {
            return true;
        }
        let Some((start, end)) = self.keys(access.mode).span_of(access.key) else {
            return false;
        };
        match (access.range_end, end) {
            ([], _) => true,
            ([0], end) => *end == RangeEnd::Unbounded,
            // etcd refuses an inverted range unless both bounds lie inside a permission.
            (range_end, _) if range_end <= start => false,
            (range_end, RangeEnd::Before(end)) => range_end <= end,
            (_, RangeEnd::Unbounded) => true,
        }
    }
}

/// Whether the user may have a password.
pub(super) fn has_password(user: &User) -> bool {
    !user.options.is_some_and(|options| options.no_password)
}

/// Whether the user holds the role.
pub(super) fn holds(user: &User, role: &str) -> bool {
    user.roles.iter().any(|held| held == role)
}

fn text(name: &Bytes) -> String {
    String::from_utf8_lossy(name).into_owned()
}
