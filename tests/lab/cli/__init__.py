"""The command line and the worker with an admin cluster behind them."""
