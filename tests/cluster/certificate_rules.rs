//! Certificate verification, revocation and identity on real members.
