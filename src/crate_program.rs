//! Joins the node and the command line into one program.

#![forbid(unsafe_code)]

use quoral::*;
use quoral_cli::cli;

pub mod program;
