"""The demo and the tests contact no other machine."""
