"""A real Argo CD beside a lab, and a team that follows what a run prints about it."""
