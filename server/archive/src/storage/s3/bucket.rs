//! The operations of a [`Storage`] as S3 requests.

use std::{fmt, io, ops::ControlFlow, sync::Arc};

use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::{ListResult, ObjectStore, ObjectStoreExt, path::Path};
use quoin_base::config::BucketLocation;

use super::{client, download::ObjectDownload, upload::ObjectUpload};
use super::{driver::Driver, failure::Kind, retry::Limits};
use crate::storage::{Storage, Upload};

/// A quarter of S3's limit, so that a server which deletes one by one answers within the timeout.
const DELETED_AT_ONCE: usize = 250;

/// At 1,000 keys a page, this is six years of segments at the default interval.
const PAGES_MAX: usize = 20_000;

/// Per listing. A versioned bucket may return empty pages while it skips delete markers.
const EMPTY_PAGES_MAX: usize = 1000;

pub(in crate::storage) struct Bucket {
    driver: Arc<Driver>,
    /// Empty, or ends with a slash.
    prefix: String,
}

impl Bucket {
    pub(in crate::storage) fn open(
        location: &BucketLocation,
        variables: &[(String, String)],
    ) -> io::Result<Self> {
        Self::with_limits(location, variables, Limits::default())
    }

    pub(super) fn with_limits(
        location: &BucketLocation,
        variables: &[(String, String)],
        limits: Limits,
    ) -> io::Result<Self> {
        let (client, keys) = client::build(location, variables)?;
        let slash = if location.prefix.is_empty() { "" } else { "/" };
        Ok(Self {
            driver: Arc::new(Driver::new(client, keys, limits)),
            prefix: location.prefix.clone() + slash,
        })
    }

    fn key(&self, name: &str) -> io::Result<Path> {
        Path::parse(self.prefix.clone() + name).map_err(io::Error::other)
    }

    /// Lists the keys with the prefix `start`, page by page, beginning after `start` + `after`.
    /// A gateway may list nothing for a moment, and readers conclude much from an empty folder, so
    /// that answer must come twice.
    fn pages(
        &self,
        start: &str,
        after: &str,
        visit: &mut dyn FnMut(ListResult) -> ControlFlow<()>,
    ) -> io::Result<()> {
        if !self.pages_once(start, after, visit)? {
            self.pages_once(start, after, visit)?;
        }
        Ok(())
    }

    /// Returns whether there was a key.
    fn pages_once(
        &self,
        start: &str,
        after: &str,
        visit: &mut dyn FnMut(ListResult) -> ControlFlow<()>,
    ) -> io::Result<bool> {
        let prefix = self.prefix.clone() + start;
        let mut offset = (!after.is_empty()).then(|| prefix.clone() + after);
        let (mut token, mut highest, mut empty_count) = (None, String::new(), 0);
        for _ in 0..PAGES_MAX {
            let options = PaginatedListOptions {
                offset: offset.take(),
                delimiter: Some("/".into()),
                page_token: token.take(),
                ..PaginatedListOptions::default()
            };
            let input = (prefix.clone(), options);
            let page = self
                .driver
                .call(&input, |s3, (prefix, options)| async move {
                    s3.list_paginated(Some(&prefix), options).await
                })?;
            match highest_key(&page.result) {
                Some(key) if key > highest => highest = key,
                Some(_) => return Err(io::Error::other("S3 repeats keys, or lists them unsorted")),
                None if empty_count < EMPTY_PAGES_MAX => empty_count += 1,
                None => {
                    return Err(io::Error::other(format!(
                        "S3's listing has over {EMPTY_PAGES_MAX} empty pages; check the endpoint, \
                         or expire the bucket's delete markers"
                    )));
                }
            }
            token = page.page_token.filter(|next| !next.is_empty());
            if visit(page.result).is_break() || token.is_none() {
                return Ok(!highest.is_empty());
            }
        }
        Err(io::Error::other(format!(
            "S3's listing has over {PAGES_MAX} pages; check the endpoint, or delete old objects"
        )))
    }
}

/// S3 sorts a folder with its trailing slash, which `Path` strips.
fn highest_key(page: &ListResult) -> Option<String> {
    let object = page.objects.iter().map(|it| it.location.as_ref()).max();
    let folders = page.common_prefixes.iter().map(|it| format!("{it}/"));
    folders.chain(object.map(str::to_owned)).max()
}

impl Storage for Bucket {
    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>> {
        let driver = Arc::clone(&self.driver);
        Ok(Box::new(ObjectUpload::new(driver, self.key(name)?)))
    }

    fn open(&self, name: &str, offset: u64) -> io::Result<Box<dyn io::Read + Send>> {
        let (driver, key) = (Arc::clone(&self.driver), self.key(name)?);
        Ok(Box::new(ObjectDownload::open(driver, key, offset)?))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        let key = self.key(name)?;
        match self
            .driver
            .call(&key, |s3, key| async move { s3.head(&key).await })
        {
            Ok(_) => return Ok(true),
            // A refused HEAD has no body that tells a missing key from a missing bucket.
            Err(failure) if failure.kind == Kind::Final => {}
            Err(failure) => return Err(failure.into()),
        }
        match self.open(name, 0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            opened => opened.map(|_| true),
        }
    }

    fn list(
        &self,
        folder: &str,
        (after, before): (&str, &str),
        visit: &mut dyn FnMut(&str, u64),
    ) -> io::Result<()> {
        let folder = match folder {
            "" => String::new(),
            name => format!("{name}/"),
        };
        let start = format!("{}{folder}", self.prefix);
        self.pages(&folder, after, &mut |page| {
            let mut flow = ControlFlow::Continue(());
            for object in page.objects {
                // This skips a folder marker, the object `FOLDER/`, whose slash `Path` strips.
                match object.location.as_ref().strip_prefix(&start) {
                    Some(name) if name >= before => flow = ControlFlow::Break(()),
                    Some(name) if name > after => visit(name, object.size),
                    _ => {}
                }
            }
            flow
        })
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        let mut folders = Vec::new();
        self.pages("", "", &mut |page| {
            let names = page.common_prefixes.iter().filter_map(Path::filename);
            folders.extend(names.map(str::to_owned));
            ControlFlow::Continue(())
        })?;
        Ok(folders)
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        names.chunks(DELETED_AT_ONCE).try_for_each(|names| {
            let keys: io::Result<Vec<_>> = names.iter().map(|name| self.key(name)).collect();
            Ok(self.driver.call(&keys?, |s3, keys| {
                let keys = stream::iter(keys).map(Ok).boxed();
                s3.delete_stream(keys).map_ok(drop).try_collect::<()>()
            })?)
        })
    }
}

/// Leaves out the client, which holds credentials.
impl fmt::Debug for Bucket {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Bucket").field(&self.prefix).finish()
    }
}
