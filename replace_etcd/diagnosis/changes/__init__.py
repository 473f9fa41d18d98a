"""The edits of the pod template that cure a cause, and whether members may restart with the edited template."""
