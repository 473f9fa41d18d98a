"""The worker's monitoring: metrics for Prometheus, and traces for OpenTelemetry."""
