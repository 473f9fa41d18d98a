"""`make mutants`: mutmut breaks the decisions that can cost data or the quorum, and their tables have to notice."""
