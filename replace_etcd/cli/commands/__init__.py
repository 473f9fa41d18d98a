"""The commands, each with its options and its body. `app.py` imports a module only when its command is used."""
