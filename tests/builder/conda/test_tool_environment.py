"""Tests for the variables of conda-forge's programs that download a build's sources."""

from builder.conda.tools import adapt_environ


def test_the_hosts_authorities_do_not_override_those_of_pip(tmp_path):
    environ = adapt_environ({"SSL_CERT_FILE": __file__, "PIP_CERT": "company.pem"}, tmp_path, {})
    assert "REQUESTS_CA_BUNDLE" not in environ
    assert adapt_environ({"REQUESTS_CA_BUNDLE": "a"}, tmp_path, {})["REQUESTS_CA_BUNDLE"] == "a"
