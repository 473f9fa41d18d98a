"""The audit: who requested and approved each replacement, what was done, and how it ended.

The audit database keeps this for years, while Temporal keeps its histories for days. Events are only appended, and are
chained by hashes; the state of a replacement is computed from its events. docs/team/audit.md is the guide.
"""
