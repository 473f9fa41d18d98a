"""What was released keeps working: the surface, interrupted runs and upgrades."""
