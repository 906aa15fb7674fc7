"""Generate values for any declared setting, and pass them to a host as the product does."""

from contextlib import suppress

from hypothesis import strategies as st

from hart.toml import dumps, loads
from steadlib.errors import InputError
from steadlib.messages import from_plain, to_plain
from supervisor.model.messages.service import LoadOptions
from supervisor.model.spec.durations import encode_durations
from supervisor.model.spec.spec import ServiceSpec

# Values as a file has them. Each setting is tested with those that it accepts.
CANDIDATES = [
    *(True, False, 0, 3, 17, 0.25, 45.5),
    *("blue", "/", "acme/shop", "90s", "4m", "2h", "25%", "1.5GiB", "latency", "each-host"),
    *("0 4 * * *", "Europe/Berlin", "skip-after 20m up to 2", "errors_total@9100"),
    "arn:aws:iam::123456789012:role/team=shop",
    *(["db", "cache"], ["db:redis.default"], ["10.0.0.0/8"], ["shop.example.org"]),
    *(["aws-target-group:web,port=80"], ["mon-fri 09:00-17:00 UTC"]),
    *({"init": 5, "post-run": 0}, {"memory": 5_000_001, "cpu": 0.5}, {"worker": ["web1", "web2"]}),
]


def list_accepted(is_accepted, choices=()):
    values = []
    for value in choices or CANDIDATES:
        with suppress(InputError):
            if is_accepted(value):
                values.append(value)
    return values


def sample_accepted(is_accepted, choices=()):
    values = list_accepted(is_accepted, choices)
    assert values, "no value has an effect; if the setting has a new syntax, extend CANDIDATES"
    return st.sampled_from(values)


def store(spec: ServiceSpec) -> ServiceSpec:
    text = dumps(encode_durations(loads(spec.render(), thing="spec")))
    return ServiceSpec.parse(text, thing="spec")


def send_options(spec: ServiceSpec, options: LoadOptions) -> ServiceSpec:
    return store(from_plain(to_plain(options), LoadOptions, thing="request").apply_to(spec))
