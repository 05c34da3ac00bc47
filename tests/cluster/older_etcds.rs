//! Adoption and import of directories recorded from etcd 3.4, 3.5 and 3.6.
