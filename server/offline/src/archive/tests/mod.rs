//! Archives of a real store, restored and verified: whole, damaged and wrong.

mod damage;
mod histories;
mod restore;
mod source;
mod wrong;
