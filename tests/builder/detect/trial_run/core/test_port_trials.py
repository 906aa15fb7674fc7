"""How a program learns its port, by the port that opened."""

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


def test_every_variable_gets_a_number_of_its_own() -> None:
    """Not those of other services."""
    told = build_port_variables([CODE])
    assert {"SHOP_PORT", "LISTEN_ADDR", "PORT"} <= told.keys()
    assert not {"DB_PORT", "REPORT"} & told.keys()
    assert len({value.rpartition(":")[2] for value in told.values()}) == len(told)


def test_the_open_port_names_the_variable() -> None:
    told = build_port_variables([CODE])
    assert identify_port_variable(told, int(told["SHOP_PORT"]), 80) == Port(
        number=80, variable="SHOP_PORT"
    )
    address = int(told["LISTEN_ADDR"].rpartition(":")[2])
    assert identify_port_variable(told, address, 3000) == Port(
        number=3000, variable="LISTEN_ADDR", value="0.0.0.0:{port}"
    )
    assert identify_port_variable(told, 3000, 3000) is None
    assert identify_port_variable(told, None, 3000) is None


COBRA = """Usage:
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
CLAP = """Usage: shop [OPTIONS]

Commands:
  start  Run it
  help

Options:
  -p, --port <port>          Specify port to listen on [default: 5000]
      --metrics-port <port>  For Prometheus
"""
GO = """Usage of shop:
  -dir string
    \tdata
  -listen string
    \taddress (default ":8080")
"""


def test_the_help_of_a_program_names_the_command_that_serves() -> None:
    """Not that of a program without commands."""
    assert [find_serve_subcommand(text) for text in (COBRA, CLAP, GO, "run: failed\n")] == [
        "serve",
        "start",
        "",
        "",
    ]


def test_the_help_of_a_program_names_what_moves_its_port() -> None:
    """An address where one is expected; the usual options follow."""
    assert list_port_options(COBRA) == ("--http=0.0.0.0:{port}", *CONVENTIONAL_OPTIONS)
    assert list_port_options(CLAP) == CONVENTIONAL_OPTIONS
    assert list_port_options(GO) == ("-listen=0.0.0.0:{port}", *CONVENTIONAL_OPTIONS)
