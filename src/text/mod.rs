//! Keys and values as text, in the forms that the command line and the HTTP port share.

pub mod escape;
pub mod number_keys;
pub mod object;
pub mod rows;
