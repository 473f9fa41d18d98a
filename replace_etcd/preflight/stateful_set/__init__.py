"""Checks of the StatefulSet: its template, its rollout, its controllers and its PodDisruptionBudget."""
