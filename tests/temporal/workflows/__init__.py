"""The order of the steps on Temporal's time-skipping server, with scripted activities."""
