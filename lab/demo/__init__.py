"""What `replace-etcd demo` plays. Unlike the rest of the lab, the demo drives the product, and so imports it."""
