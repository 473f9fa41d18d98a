"""The workflows decide which activity runs when. Temporal replays them, so they are deterministic and do no I/O."""
