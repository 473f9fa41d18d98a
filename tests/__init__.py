"""The first folder says what a test needs: `unit` nothing, `temporal` a server, `lab` a lab, `nodes` kubelets."""
