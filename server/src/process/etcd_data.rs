//! The data directory of an etcd, on which somebody has started this binary in its place.
//!
//! None of its files has a name that a member here looks at, so that it would found an
//! empty cluster beside them, and clients would find everything gone.

use quoin_base::config::ServerConfig;
use quoin_store::etcd_file::etcd_file_in;

/// The data directory is an etcd's.
#[derive(Debug, thiserror::Error)]
#[error(
    "{path} is of an etcd, whose data quoin does not take over by itself; for a cluster of one \
     member add --adopt-etcd-data, otherwise make a new data directory from it with \
     `quoinctl import --from-etcd`, or start with another --data-dir; if its volume is not \
     mounted, mount it first"
)]
pub struct EtcdDataError {
    /// What tells it.
    path: String,
}

/// Refuses the data directory of an etcd, before anything is written to it.
///
/// # Errors
/// It is one, and no member has been started on it before.
pub fn refuse_etcd_data(config: &ServerConfig) -> Result<(), EtcdDataError> {
    match etcd_file_in(&config.member_directory(), &config.wal_directory) {
        Some(path) => Err(EtcdDataError {
            path: path.display().to_string(),
        }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::refuse_etcd_data;

    #[test]
    fn the_data_of_an_etcd_is_refused_unless_a_member_is_there_too() {
        let root = tempfile::tempdir().unwrap();
        let flags = [format!("--data-dir={}", root.path().display())];
        let config = quoin_base::config::load(&flags, &[]).unwrap().config;
        refuse_etcd_data(&config).unwrap();
        let member = root.path().join("member");
        for file in ["snap/db", "wal/0000000000000000-0000000000000000.wal"] {
            let path = member.join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, "").unwrap();
            let error = refuse_etcd_data(&config).unwrap_err().to_string();
            assert!(error.starts_with(path.to_str().unwrap()), "{error}");
            fs::create_dir(member.join("backend")).unwrap();
            refuse_etcd_data(&config).unwrap();
            fs::remove_dir_all(&member).unwrap();
        }
        fs::create_dir_all(member.join("wal")).unwrap();
        fs::write(member.join("wal/0000000000000001.wal"), "").unwrap();
        refuse_etcd_data(&config).unwrap();
    }
}
