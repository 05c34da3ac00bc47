//! Archives of a real store, restored and verified: whole, damaged and wrong.

mod damage;
mod restore;
mod source;
mod wrong;
