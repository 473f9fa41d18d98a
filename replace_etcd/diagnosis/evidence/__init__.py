"""What logs, Events, pods and records show about a member, before any cause is named."""
