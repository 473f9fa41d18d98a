"""The simulated controllers, one module each, which imitate the corresponding Kubernetes controllers.

They run in the API server's process and see every change at once, so an effect follows its cause within milliseconds.
The real controllers are a little slower but otherwise behave the same, which tests/lab/simulation verifies.

Little-known behaviour of the real controllers: a PodDisruptionBudget does not notice a new scale until one of its pods
changes; a node without any condition loses its initial taint, and is schedulable until it reports that it is not ready;
if no node is ready, no pod is evicted.
"""

from lab.control_plane.simulated.cluster import Cluster
from lab.control_plane.simulated.controllers.base import Controller
from lab.control_plane.simulated.controllers.custom_resources import CustomResourceController
from lab.control_plane.simulated.controllers.disruption import DisruptionController
from lab.control_plane.simulated.controllers.garbage_collector import GarbageCollector
from lab.control_plane.simulated.controllers.namespaces import NamespaceController
from lab.control_plane.simulated.controllers.node_lifecycle import NodeLifecycleController
from lab.control_plane.simulated.controllers.scheduler import Scheduler
from lab.control_plane.simulated.controllers.stateful_set import StatefulSetController
from lab.control_plane.simulated.controllers.taint_eviction import TaintEvictionController
from lab.control_plane.simulated.controllers.volumes import VolumeBinder, VolumeProtection


def all_controllers(cluster: Cluster, *, node_grace: float) -> list[Controller]:
    """Build every controller; `node_grace` is how long a node may be silent before it is NotReady."""
    return [
        CustomResourceController(cluster),
        NamespaceController(cluster),
        GarbageCollector(cluster),
        StatefulSetController(cluster),
        DisruptionController(cluster),
        VolumeBinder(cluster),
        VolumeProtection(cluster),
        Scheduler(cluster),
        NodeLifecycleController(cluster, node_grace),
        TaintEvictionController(cluster),
    ]
