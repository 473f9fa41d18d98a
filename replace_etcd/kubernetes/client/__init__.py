"""The client for the API server: kubeconfig, login, transport, watches and commands in pods.

The official client is not used for requests. It loses the exit code of an exec, ignores `proxy-url` and
`tls-server-name` there, and swallows the errors of a credential plugin.
"""
