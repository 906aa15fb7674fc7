"""When the certificate of a fleet's depot is replaced."""

import pytest

from stead.agent.depot_certificate import ensure_certificate, read_authority
from steadlib.server.tls import TlsFiles

NOW, YEAR_S = 1_800_000_000, 365 * 86_400


@pytest.mark.parametrize(
    ("address", "years", "is_kept"),
    [("10.0.0.1", 4, True), ("10.0.0.1", 6, False), ("10.0.0.1", -1, False), ("fd00::1", 0, False)],
)
def test_a_certificate_is_kept_while_it_fits_the_address_and_the_time(
    tmp_path, address, years, is_kept
):
    path = tmp_path / "tls.pem"
    path.write_text("damaged")
    ensure_certificate(path, "10.0.0.1", NOW)
    authority = read_authority(path)
    ensure_certificate(path, address, NOW + years * YEAR_S)
    assert (read_authority(path) == authority) is is_kept
    assert "PRIVATE" not in authority
    assert not path.stat().st_mode & 0o007
    TlsFiles(certificate=path, key=path).create_context()
