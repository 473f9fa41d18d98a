"""Objects and behaviour of an admin cluster, for tests of single activities."""
