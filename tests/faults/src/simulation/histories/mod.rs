//! The oracle of runs whose history forks. It does not use the product's epochs.
//!
//! The `tree` has all writes, and the `census` knows which of them each volume holds. A `site`
//! connects the members of one network to both, and to the `bucket` that all sites share.

mod bucket;
mod census;
mod site;
mod tree;

pub(super) use bucket::{Bucket, Client};
pub(super) use census::{Census, Holding, VolumeId};
pub(super) use site::Site;
pub(super) use tree::{WriteId, id_of, key_of};
