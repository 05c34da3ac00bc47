//! Exports for older releases of etcd, and their command lines.
