//! Has no code. Its manifest gives every build of the tests the same features.
