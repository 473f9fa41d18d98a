"""The logs that real members wrote, by release and scenario; `capture_etcd_logs.py` records them."""

import json
import lzma
from pathlib import Path

LOGS = json.loads(lzma.decompress((Path(__file__).parent / "etcd_logs.json.xz").read_bytes()))
RELEASES = sorted(LOGS)
