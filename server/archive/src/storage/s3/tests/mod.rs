//! The bucket against a scripted server on the loopback address. The interop case has a real one.

mod access;
mod requests;
mod server;
mod settings;
mod transfers;
