"""The image and the permissions of the deployment."""
