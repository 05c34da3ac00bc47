//! Applies an auth command to a copy of the state, and collects the rows to store.
//!
//! The rules and their order are etcd 3.7's; the limits are Quoin's. Every member must compute
//! the same result, so a limit here is a part of the replicated format.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quoin_base::key_range::KeyRange;
use quoin_proto::{
    authpb::{Permission, Role, User},
    etcdserverpb::AuthRoleRevokePermissionRequest,
};
use quoin_store::backend::{AUTH_ENFORCED_ROW, Table};

use super::{
    Action, Error, State,
    state::{ENABLED_ROW, REVISION_ROW, ROOT, has_password, holds},
};

/// Bytes of a new user's or role's name.
const NAME_BYTES_MAX: usize = 1024;
/// Users, and likewise roles.
const NAMES_COUNT_MAX: usize = 50_000;
/// Bytes of one stored user or role.
const RECORD_BYTES_MAX: usize = 4 << 20;

/// A row to set, or to delete if the value is `None`.
pub(crate) type Row = (Table, Bytes, Option<Vec<u8>>);

/// The next state and its differences from the stored one.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) state: State,
    /// Empty if the command had no effect.
    pub(super) rows: Vec<Row>,
}

impl Change {
    /// Applies `action`, whose caller is authorized.
    pub(super) fn of(state: &State, action: &Action) -> Result<Self, Error> {
        let mut change = Self {
            state: state.clone(),
            rows: Vec::new(),
        };
        change.apply(action)?;
        if change.rows.is_empty() {
            return Ok(change);
        }
        if !matches!(action, Action::Enable(_)) {
            change.state.revision = state.revision.saturating_add(1);
        }
        change.put_setting(REVISION_ROW, &change.state.revision.to_be_bytes());
        if !change.state.is_in_use() {
            change.set_enforced(false);
        }
        Ok(change)
    }

    fn apply(&mut self, action: &Action) -> Result<(), Error> {
        match action {
            Action::Enable(_) => self.enable(),
            Action::Disable(_) => {
                if self.state.is_enabled {
                    self.switch(false);
                }
                Ok(())
            }
            Action::UserAdd(user) => self.add_user(user),
            Action::UserDelete(request) => self.delete_user(&request.name),
            Action::UserChangePassword(user) => self.change_password(user),
            Action::UserGrantRole(request) => self.grant_role(&request.user, &request.role),
            Action::UserRevokeRole(request) => self.revoke_role(&request.name, &request.role),
            Action::RoleAdd(request) => self.add_role(&request.name),
            Action::RoleDelete(request) => self.delete_role(&request.role),
            Action::RoleGrantPermission(request) => {
                let permission = request.perm.as_ref().ok_or(Error::PermissionNotGiven)?;
                self.grant_permission(&request.name, permission)
            }
            Action::RoleRevokePermission(request) => self.revoke_permission(request),
            Action::Login(_) => Ok(()),
        }
    }

    fn enable(&mut self) -> Result<(), Error> {
        if self.state.is_enforced() {
            return Ok(());
        }
        let root = self.state.user(ROOT.as_bytes());
        if !holds(root.map_err(|_| Error::RootUserMissing)?, ROOT) {
            return Err(Error::RootRoleMissing);
        }
        self.switch(true);
        Ok(())
    }

    fn switch(&mut self, is_on: bool) {
        self.state.is_enabled = is_on;
        self.put_setting(ENABLED_ROW, &[u8::from(is_on)]);
        self.set_enforced(is_on);
    }

    fn set_enforced(&mut self, is_on: bool) {
        self.state.is_enforced = Some(is_on);
        self.put_setting(AUTH_ENFORCED_ROW, &[u8::from(is_on)]);
    }

    fn put_setting(&mut self, key: &'static [u8], value: &[u8]) {
        let row = (Table::Auth, Bytes::from_static(key), Some(value.to_vec()));
        self.rows.push(row);
    }

    fn add_user(&mut self, user: &User) -> Result<(), Error> {
        if user.name.is_empty() {
            return Err(Error::UserEmpty);
        }
        if self.state.users.contains_key(&user.name) {
            return Err(Error::UserExists);
        }
        limit("a name in bytes", user.name.len(), NAME_BYTES_MAX)?;
        let count = self.state.users.len() + 1;
        limit("the number of users", count, NAMES_COUNT_MAX)?;
        // Copied, because the command's bytes are a slice of a whole log entry.
        self.put_users([User {
            name: Bytes::copy_from_slice(&user.name),
            password: Bytes::copy_from_slice(&user.password),
            roles: Vec::new(),
            options: Some(user.options.unwrap_or_default()),
        }]);
        Ok(())
    }

    fn delete_user(&mut self, name: &str) -> Result<(), Error> {
        self.protect_root(name == ROOT)?;
        let removed = self.state.users.remove_entry(name.as_bytes());
        let (key, _) = removed.ok_or(Error::UserNotFound)?;
        self.rows.push((Table::AuthUsers, key, None));
        Ok(())
    }

    fn change_password(&mut self, new: &User) -> Result<(), Error> {
        let mut user = self.state.user(&new.name)?.clone();
        if has_password(&user) {
            user.password = Bytes::copy_from_slice(&new.password);
        }
        self.put_users([user]);
        Ok(())
    }

    fn grant_role(&mut self, name: &str, role: &str) -> Result<(), Error> {
        let mut user = self.state.user(name.as_bytes())?.clone();
        if role != ROOT {
            self.state.role(role)?;
        }
        if !holds(&user, role) {
            user.roles.push(role.to_owned());
            user.roles.sort_unstable();
            limit("a user in bytes", user.encoded_len(), RECORD_BYTES_MAX)?;
            self.put_users([user]);
        }
        Ok(())
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Result<(), Error> {
        self.protect_root(name == ROOT && role == ROOT)?;
        let user = self.state.user(name.as_bytes())?;
        if !holds(user, role) {
            return Err(Error::RoleNotGranted);
        }
        self.put_users([without_role(user, role)]);
        Ok(())
    }

    fn add_role(&mut self, name: &str) -> Result<(), Error> {
        if name.is_empty() {
            return Err(Error::RoleEmpty);
        }
        if self.state.role(name).is_ok() {
            return Err(Error::RoleExists);
        }
        limit("a name in bytes", name.len(), NAME_BYTES_MAX)?;
        let count = self.state.roles.len() + 1;
        limit("the number of roles", count, NAMES_COUNT_MAX)?;
        self.put_role(name, Vec::new());
        Ok(())
    }

    fn delete_role(&mut self, name: &str) -> Result<(), Error> {
        self.protect_root(name == ROOT)?;
        let removed = self.state.roles.remove_entry(name.as_bytes());
        let (key, _) = removed.ok_or(Error::RoleNotFound)?;
        self.rows.push((Table::AuthRoles, key, None));
        let holders = self.holders(name);
        self.put_users(holders.iter().map(|user| without_role(user, name)));
        Ok(())
    }

    fn grant_permission(&mut self, name: &str, new: &Permission) -> Result<(), Error> {
        let key = Bytes::copy_from_slice(&new.key);
        let range_end = Bytes::copy_from_slice(&new.range_end);
        if key.is_empty() || KeyRange::new(key.clone(), range_end.clone()).is_empty() {
            return Err(Error::InvalidManagement);
        }
        let role = self.state.role(name)?;
        let mut permissions = role.key_permission.clone();
        let mut is_replaced = false;
        // An imported role may hold a range twice.
        for held in &mut permissions {
            if held.key == key && held.range_end == range_end {
                held.perm_type = new.perm_type;
                is_replaced = true;
            }
        }
        if !is_replaced {
            let bytes = role.encoded_len() + new.encoded_len();
            limit("a role in bytes", bytes, RECORD_BYTES_MAX)?;
            let place = permissions.partition_point(|held| held.key <= key);
            let permission = Permission {
                perm_type: new.perm_type,
                key,
                range_end,
            };
            permissions.insert(place, permission);
        }
        self.put_role(name, permissions);
        Ok(())
    }

    fn revoke_permission(&mut self, old: &AuthRoleRevokePermissionRequest) -> Result<(), Error> {
        let held = &self.state.role(&old.role)?.key_permission;
        let mut kept = held.clone();
        kept.retain(|held| held.key != old.key || held.range_end != old.range_end);
        if kept.len() == held.len() {
            return Err(Error::PermissionNotGranted);
        }
        self.put_role(&old.role, kept);
        Ok(())
    }

    /// Refuses a change that would leave no administrator while etcd's switch is on.
    fn protect_root(&self, removes_root: bool) -> Result<(), Error> {
        if removes_root && self.state.is_enabled {
            return Err(Error::InvalidManagement);
        }
        Ok(())
    }

    fn holders(&self, role: &str) -> Vec<Arc<User>> {
        let users = self.state.users.values().map(|account| &account.user);
        users.filter(|user| holds(user, role)).cloned().collect()
    }

    fn put_users(&mut self, users: impl IntoIterator<Item = User>) {
        let users: Vec<_> = users.into_iter().map(Arc::new).collect();
        for user in &users {
            let value = Some(user.encode_to_vec());
            self.rows.push((Table::AuthUsers, user.name.clone(), value));
        }
        self.state.insert_users(users);
    }

    fn put_role(&mut self, name: &str, key_permission: Vec<Permission>) {
        let key = Bytes::copy_from_slice(name.as_bytes());
        let role = Role {
            name: key.clone(),
            key_permission,
        };
        let value = Some(role.encode_to_vec());
        self.rows.push((Table::AuthRoles, key.clone(), value));
        self.state.roles.insert(key, Arc::new(role));
        self.state.insert_users(self.holders(name));
    }
}

fn without_role(user: &User, role: &str) -> User {
    let mut user = user.clone();
    user.roles.retain(|held| held != role);
    user
}

fn limit(what: &'static str, value: usize, max: usize) -> Result<(), Error> {
    if value > max {
        return Err(Error::Limit { what, max });
    }
    Ok(())
}
