"""An unpacked image follows its service's user to another ID, such as that of a share."""

import os
import tarfile

import pytest

from hart.image.owners import get_range_start
from hart.image.store import MAIN_PROCESS, ImageStore, LayerRecord

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
OLD, NEW = (896, 896), (3614, 3614)
RECORD = LayerRecord(root_digest="digest", process=MAIN_PROCESS, instance="a", inputs="")


@pytest.mark.parametrize("has_data", [False, True])
def test_the_image_and_its_layers_belong_to_the_new_id(tmp_path, has_data):
    archive, store = tmp_path / "root.tar", ImageStore(tmp_path)
    with tarfile.open(archive, "w") as tar:
        tar.addfile(tarfile.TarInfo("seed").replace(uid=33, gid=33))
    store.unpack(archive, "digest", OLD, ())
    with store.use_layer(RECORD) as layer:
        (layer.files / "data").mkdir(parents=True)
        layer.mark_started()
        if has_data:
            (layer.files / "data/orders.db").write_bytes(b"SQLite format 3\0".ljust(512))
        for path in (layer.files, *layer.files.rglob("*")):
            os.chown(path, *OLD)

    store.unpack(archive, "digest", NEW, ())

    assert (store.get_root("digest") / "seed").stat().st_uid == get_range_start(NEW[0]) + 33
    assert store.list_data() == (["/data/orders.db"] if has_data else [])
    assert all(
        path.stat().st_uid == NEW[0]
        for layer in store.list_layers()
        for path in (layer.files, *layer.files.rglob("*"))
    )
