"""The custom resources of other products."""

from replace_etcd.kubernetes.objects.resource import Reference, Resource
from replace_etcd.kubernetes.objects.view import flag, many, optional, text


class UserCluster(Resource):
    """An OnPremUserCluster of GKE on-prem."""

    version = text("spec.gkeOnPremVersion")
    has_control_plane_v2 = flag("spec.enableControlplaneV2")
    observed_generation = optional(int, "status.observedGeneration")


class ArgoApplication(Resource):
    """An Application of Argo CD. Automated sync is off if `automated_sync` is None, and on if it is `{}`."""

    automated_sync = optional(dict[str, bool], "spec.syncPolicy.automated")
    is_syncing = flag("operation")
    resources = many(Reference, "status.resources")
