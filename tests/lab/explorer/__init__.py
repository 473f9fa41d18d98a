"""The explorer: seeded random schedules of faults against the whole product, judged by what no fault excuses."""
