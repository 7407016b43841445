"""Module paths that earlier versions documented. Each file only re-exports."""
