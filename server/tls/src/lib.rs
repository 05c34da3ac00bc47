//! Certificate files and their verification, for the server and its clients.
