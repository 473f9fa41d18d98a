"""Turns findings and repairs into what a person reads: the account, the remedy, and the cautions."""
