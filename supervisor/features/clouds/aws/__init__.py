"""The AWS integration, used only when an option, hook or setting names an AWS resource."""
