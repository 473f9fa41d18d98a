"""What single procedures need to plan and to act. `workflows/recovery/procedures.py` has the table of all."""
