//! Keys, values and dates as text, in the forms that the command line and the HTTP port share.

pub mod date;
pub mod escape;
pub mod number_keys;
pub mod object;
pub mod rows;
