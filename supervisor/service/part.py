"""The base class of the parts of a service that receive its lifecycle callbacks.

To add a part, subclass `ServicePart` in a new module and list it in `Service.parts` (instance.py).
"""


class ServicePart:
    """The base class for the components of a service.

    Each lifecycle callback does nothing by default. Subclasses override the ones they need.
    """

    def before_start(self) -> None:
        """Prepare for the service's process to be started."""

    def after_event(self) -> None:
        """React to a possible state change after the service has handled an event."""

    def on_trial_passed(self) -> None:
        """React to the service having served for its entire trial period."""

    def before_stop(self) -> None:
        """Clean up when the service is about to stop or its process has exited."""
