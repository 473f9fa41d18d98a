"""Our pages in a browser, from an alert to a replaced member."""
