"""The activities that only read (workflows/inspections.py).

etcd_clusters   `discover` and `survey`
doctor          `doctor`
"""

from activities.inspections.doctor import DoctorActivities
from activities.inspections.etcd_clusters import DiscoveryActivities, SurveyActivities

ACTIVITIES = (
    SurveyActivities,
    DiscoveryActivities,
    DoctorActivities,
)
