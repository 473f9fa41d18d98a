"""Single activities."""
