"""What runs the tests: tiers, needs, shards, the ledger, and the plugins of pytest."""
