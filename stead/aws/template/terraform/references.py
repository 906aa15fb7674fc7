"""Translate CloudFormation functions and references into Terraform expressions.

A reference without a Terraform equivalent raises KeyError.
"""

from __future__ import annotations

import re
from typing import Any, Final

from stead.aws.template.elements import Template
from stead.aws.template.terraform.hcl import Block, Call, Expression, Text
from stead.aws.template.terraform.resource_mappings import RESOURCE_MAPPINGS, to_snake_case

PSEUDO_PARAMETERS: Final = {
    "AWS::AccountId": "data.aws_caller_identity.current.account_id",
    "AWS::Partition": "data.aws_partition.current.partition",
    "AWS::Region": "data.aws_region.current.name",
    "AWS::URLSuffix": "data.aws_partition.current.dns_suffix",
}
ZONES: Final = "data.aws_availability_zones.available.names"
# A placeholder of Fn::Sub, such as `${AWS::Region}` or `${Balancer.DNSName}`.
PLACEHOLDER: Final = re.compile(r"\$\{([\w.:]+)\}")


class References:
    """A resolver for the references in one template."""

    def __init__(self, template: Template) -> None:
        self._parameters = template["Parameters"]
        self._conditions = template.get("Conditions", {})
        types = {
            name: resource["Type"].removeprefix("AWS::")
            for name, resource in template["Resources"].items()
        }
        self._resource_mappings = {
            name: RESOURCE_MAPPINGS[kind]
            for name, kind in types.items()
            if kind in RESOURCE_MAPPINGS
        }

    def resolve(self, value: Any) -> Any:
        """Return the value with intrinsic functions replaced by Terraform expressions."""
        match value:
            case {"Ref": str(name)}:
                return Expression(self.translate_reference(name))
            case {"Fn::GetAtt": [str(name), str(attribute)]}:
                return Expression(self.translate_reference(f"{name}.{attribute}"))
            case {"Fn::Sub": str(text)}:
                return self.translate_sub(text)
            case {"Fn::Base64": text}:
                return Call("base64encode", self.resolve(text))
            case {"Fn::Select": [int(number), {"Fn::GetAZs": ""}]}:
                return Expression(f"{ZONES}[{number}]")
            case {"Fn::If": [str(condition), if_true, if_false]}:
                return Expression(
                    f"{self.translate_condition(condition)} ? {self.render_operand(if_true)} : "
                    f"{self.render_operand(if_false)}"
                )
            case Call(function, argument):
                return Call(function, self.resolve(argument))
            case Block():
                return Block({key: self.resolve(item) for key, item in value.items()})
            case dict():
                return {key: self.resolve(item) for key, item in value.items()}
            case list():
                return [self.resolve(item) for item in value]
            case _:
                return value

    def translate_reference(self, name: str) -> str:
        """Return the Terraform expression for ${NAME} or ${NAME.ATTRIBUTE}."""
        if name in PSEUDO_PARAMETERS:
            return PSEUDO_PARAMETERS[name]
        if name in self._parameters:
            return f"var.{to_snake_case(name)}"
        resource, _, attribute = name.partition(".")
        mapping = self._resource_mappings[resource]
        # A name without an attribute is a Ref, whose meaning depends on the resource type.
        terraform_attribute = (
            mapping.attributes.get(attribute) or to_snake_case(attribute) or mapping.ref_attribute
        )
        return f"{mapping.type}.{to_snake_case(resource)}.{terraform_attribute}"

    def translate_sub(self, text: str) -> Text | Expression:
        """Translate the placeholders of an Fn::Sub string. ${!NAME} is an escaped literal."""
        parts: list[str | Expression] = []
        # The split alternates between literal text and the contents of placeholders.
        for index, piece in enumerate(PLACEHOLDER.split(text)):
            if index % 2:
                parts.append(Expression(self.translate_reference(piece)))
            elif piece:
                parts.append(piece.replace("${!", "${"))
        if len(parts) == 1 and isinstance(parts[0], Expression):
            return parts[0]
        return Text(tuple(parts))

    def translate_condition(self, name: str) -> str:
        left, right = self._conditions[name]["Fn::Equals"]
        return f"{self.render_operand(left)} == {self.render_operand(right)}"

    def render_operand(self, value: Any) -> str:
        """Render a value for use inside another expression."""
        resolved = self.resolve(value)
        return resolved.text if isinstance(resolved, Expression) else str(resolved)
