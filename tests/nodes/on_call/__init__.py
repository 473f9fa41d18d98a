"""An explorer that is on call: does a person who types only what the product prints end with a healthy etcd?

A seed draws an installation and its incidents. The person knows neither; the judge knows both, and looks at the end.
"""
