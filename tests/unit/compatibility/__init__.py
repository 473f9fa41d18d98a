"""What a release has stored still opens and replays."""
