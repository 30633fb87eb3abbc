"""The modules of the scripts in bench/. bench/README.md has the method of each measurement."""
