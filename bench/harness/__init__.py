"""The modules of the scripts in bench/. docs/performance.md has the method of each measurement."""
