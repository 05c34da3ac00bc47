//! `Debug` for the messages that carry a password or a token: it leaves those fields out.

use std::fmt;

use crate::authpb::User;
use crate::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthenticateRequest, AuthenticateResponse,
};

macro_rules! debug_only {
    ($message:ident: $($field:ident),+) => {
        impl fmt::Debug for $message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message))
                    $(.field(stringify!($field), &self.$field))+
                    .finish_non_exhaustive()
            }
        }
    };
}

debug_only!(User: name, roles, options);
debug_only!(AuthenticateRequest: name);
debug_only!(AuthenticateResponse: header);
debug_only!(AuthUserAddRequest: name, options);
debug_only!(AuthUserChangePasswordRequest: name);
