"""Two members bring together what they know otherwise."""
