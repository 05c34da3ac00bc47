//! The archive on a real S3 server, which is stopped for a minute on the way.

mod case;
mod seaweed;

pub use case::run;
