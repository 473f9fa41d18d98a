"""What a worker needs to serve a team for months: its process, the upkeep of its namespace, and its monitoring."""
