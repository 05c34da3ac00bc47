//! An archive in an S3-compatible bucket, through `object_store`. For operators: docs/buckets.md.

mod bucket;
mod client;
mod download;
mod driver;
mod failure;
mod profile;
mod settings;
#[cfg(test)]
mod settings_tests;
#[cfg(test)]
mod tests;
mod transport;
mod upload;

pub(super) use bucket::Bucket;
