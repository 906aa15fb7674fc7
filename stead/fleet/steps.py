"""The names under which secrets/ and implied/ still import the lines of a plan."""

from stead.fleet.plan_lines import PlanLine as Step
from stead.fleet.plan_lines import plan_risk
from stead.fleet.progress_log import ProgressLog as StepLog

__all__ = ["Step", "StepLog", "plan_risk"]
