"""An entry point of the depot's EC2 user data. Another name would replace the depot's instance."""

import runpy

if __name__ == "__main__":
    runpy.run_module("supervisor.features.clouds.aws.depot_instance", run_name="__main__")
