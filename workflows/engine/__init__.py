"""What the workflows share: running steps, compensations, questions to people, progress reports and the audit."""
