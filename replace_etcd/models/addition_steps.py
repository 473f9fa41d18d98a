"""The inputs of the steps that let one pod join as a learner."""

from replace_etcd.models.recovery_steps import RecoveryInput


class LearnerInput(RecoveryInput):
    """The pod that joins."""

    pod: str


class PromotionInput(LearnerInput):
    """The pod that joins, and for how long its learner may make no progress."""

    patience_seconds: float
