//! Observes the public names of the Python client with `python_names.py`. It needs the packages that `crate::python` names.

use std::process::Command;

use super::{ROOT, assert_still_offered};
use crate::cluster::said;

#[test]
fn names_of_the_python_client_stay() {
    let Some(python) = crate::python::python() else { return };
    let output = Command::new(python)
        .args(["-B", "tests/process/offered/python_names.py"])
        .current_dir(ROOT)
        .env("PYTHONPATH", "clients/python/src")
        .output()
        .expect("Python starts");
    assert!(output.status.success(), "{}", said(&output));
    let facts = String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect();
    assert_still_offered("python-client", &facts);
}
