"""A stand-in for the Hugging Face Hub that serves one encoder's folder on the loopback interface.

python stand_in_hub.py FOLDER PORT
"""

import hashlib
import json
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

FOLDER = Path(sys.argv[1])
COMMIT = FOLDER.name
FILES = {path.name: path.read_bytes() for path in FOLDER.iterdir() if path.is_file()}
DIGESTS = {name: hashlib.sha1(content).hexdigest() for name, content in FILES.items()}
PIECE_BYTES = 2**22


class Handler(BaseHTTPRequestHandler):
    def do_HEAD(self):
        path = urlsplit(self.path).path
        name = path.rpartition("/")[2]
        if "/resolve/" in path:
            content = FILES[name]
        elif "/tree/" in path:
            entries = [
                {"type": "file", "path": file, "size": len(FILES[file]), "oid": DIGESTS[file]}
                for file in FILES
            ]
            content = json.dumps(entries).encode()
        else:
            siblings = [{"rfilename": file} for file in FILES]
            content = json.dumps({"id": "encoder", "sha": COMMIT, "siblings": siblings}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(content)))
        self.send_header("ETag", f'"{DIGESTS.get(name, COMMIT)}"')
        self.send_header("X-Repo-Commit", COMMIT)
        self.end_headers()
        return content

    def do_GET(self):
        content = self.do_HEAD()
        for start in range(0, len(content), PIECE_BYTES):
            self.wfile.write(content[start : start + PIECE_BYTES])
            time.sleep(0.15)  # The page should have some progress to show.


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
