//! An archive in an S3-compatible bucket, through `object_store`. For operators: docs/buckets.md.

mod activity;
mod bucket;
mod checksum;
mod client;
mod download;
mod driver;
mod failure;
mod keys;
mod profile;
mod refusal;
mod retry;
mod settings;
#[cfg(test)]
mod tests;
mod transport;
mod upload;

pub(super) use bucket::Bucket;
