"""The two procedures as the preflight sees them, and the choice between them."""
