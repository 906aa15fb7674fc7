"""Tests for discovering which variable or option sets a program's port.

A trial run gives each candidate variable a different port number and checks which port opens.
"""

from __future__ import annotations

from builder.detect.application import Port
from builder.detect.trial_run.core.port_trials import (
    CONVENTIONAL_OPTIONS,
    build_port_variables,
    find_serve_subcommand,
    identify_port_variable,
    list_port_options,
)

CODE = (
    "port = settings['SHOP_PORT']; db = env('DB_PORT'); listen(ENV.LISTEN_ADDR, REPORT, EXPORT_DIR)"
)


def test_each_candidate_variable_gets_a_unique_port() -> None:
    """Variables for other services, such as DB_PORT, are not candidates."""
    variables = build_port_variables([CODE])
    assert {"SHOP_PORT", "LISTEN_ADDR", "PORT"} <= variables.keys()
    assert not {"DB_PORT", "REPORT"} & variables.keys()
    assert len({value.rpartition(":")[2] for value in variables.values()}) == len(variables)


def test_open_port_identifies_the_variable() -> None:
    variables = build_port_variables([CODE])
    assert identify_port_variable(variables, int(variables["SHOP_PORT"]), default_port=80) == Port(
        number=80, variable="SHOP_PORT"
    )
    address = int(variables["LISTEN_ADDR"].rpartition(":")[2])
    assert identify_port_variable(variables, address, default_port=3000) == Port(
        number=3000, variable="LISTEN_ADDR", value="0.0.0.0:{port}"
    )
    assert identify_port_variable(variables, port=3000, default_port=3000) is None
    assert identify_port_variable(variables, port=None, default_port=3000) is None


COBRA_HELP = """Usage:
  shop [command]

Available Commands:
  migrate     Executes app DB migration scripts
  serve       Starts the web server (default to 127.0.0.1:8090 if no domain is specified)

Flags:
      --dir string    the data directory
      --http string   TCP address to listen for the HTTP server
                      (default "127.0.0.1:8090")
      --https string  TCP address to listen for the HTTPS server
  -h, --help          help for serve
"""
CLAP_HELP = """Usage: shop [OPTIONS]

Commands:
  start  Run it
  help

Options:
  -p, --port <port>          Specify port to listen on [default: 5000]
      --metrics-port <port>  For Prometheus
"""
GO_HELP = """Usage of shop:
  -dir string
    \tdata
  -listen string
    \taddress (default ":8080")
"""


def test_serve_subcommand_is_found_in_the_help_text() -> None:
    assert [
        find_serve_subcommand(text) for text in (COBRA_HELP, CLAP_HELP, GO_HELP, "run: failed\n")
    ] == [
        "serve",
        "start",
        "",
        "",
    ]


def test_port_options_are_found_in_the_help_text() -> None:
    """Address options get a host and a port, and are tried before the conventional options."""
    assert list_port_options(COBRA_HELP) == ("--http=0.0.0.0:{port}", *CONVENTIONAL_OPTIONS)
    assert list_port_options(CLAP_HELP) == CONVENTIONAL_OPTIONS
    assert list_port_options(GO_HELP) == ("-listen=0.0.0.0:{port}", *CONVENTIONAL_OPTIONS)
