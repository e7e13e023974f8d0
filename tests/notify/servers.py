"""Servers that receive notifications, on loopback: rsyslog, aiosmtpd and Alertmanager, from
`tests/setup notify`, and an HTTP server that records requests."""

import email
import email.policy
import http.server
import json
import threading
import urllib.request

from rig import paths
from rig.ports import free_port
from rig.process import Process, await_that

TOOLS = paths.VENVS.parent / "tools/notify"
LIBRARIES = TOOLS / "usr/lib/x86_64-linux-gnu"
LIMIT_S = 20


class Rsyslog:
    """Listens on one port for UDP and TCP; `lines()` returns the parts of each message."""

    CONFIG = """
global(workDirectory="{folder}")
module(load="imudp")
module(load="imtcp")
input(type="imudp" address="127.0.0.1" port="{port}")
input(type="imtcp" address="127.0.0.1" port="{port}")
template(name="parts" type="string" string="%inputname%|%syslogseverity-text%|%app-name%|%msgid%|%msg%\\n")
action(type="omfile" file="{folder}/messages" template="parts")
"""

    def __init__(self, folder):
        self.port = free_port()
        self.messages = folder / "messages"
        (folder / "rsyslog.conf").write_text(self.CONFIG.format(folder=folder, port=self.port))
        argv = [TOOLS / "usr/sbin/rsyslogd", "-n", "-i", "NONE", "-f", folder / "rsyslog.conf",
                "-M", LIBRARIES / "rsyslog"]
        self.process = Process(argv, folder / "rsyslog.log", env={"LD_LIBRARY_PATH": str(LIBRARIES)})
        await_that(lambda: is_open(self.port), LIMIT_S, "rsyslog")

    def lines(self):
        return self.messages.read_text().splitlines() if self.messages.exists() else []


class Smtp:
    """Keeps mails in a Maildir, by this handler of aiosmtpd."""

    def __init__(self, folder, handler="aiosmtpd.handlers.Mailbox"):
        self.port = free_port()
        self.folder = folder / "mails"
        argv = ["/usr/bin/python3", "-m", "aiosmtpd", "-n", "-l", f"127.0.0.1:{self.port}",
                "-c", handler, self.folder]
        self.process = Process(argv, folder / "smtp.log", cwd=paths.ROOT / "tests/notify")
        await_that(lambda: is_open(self.port), LIMIT_S, "aiosmtpd")

    def mails(self):
        files = (self.folder / "new").glob("*")
        return [email.message_from_bytes(file.read_bytes(), policy=email.policy.default) for file in files]


class Alertmanager:
    """`alerts()` returns the active alerts."""

    def __init__(self, folder):
        self.port = free_port()
        config = folder / "alertmanager.yml"
        config.write_text(json.dumps({"route": {"receiver": "none"}, "receivers": [{"name": "none"}]}))
        # It reads its templates from /usr/share only.
        argv = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /usr/share && exec "$@"', TOOLS / "usr/share",
                TOOLS / "usr/bin/prometheus-alertmanager", f"--config.file={config}", "--cluster.listen-address=",
                f"--storage.path={folder}/alertmanager", f"--web.listen-address=127.0.0.1:{self.port}"]
        self.url = f"http://127.0.0.1:{self.port}/api/v2/alerts"
        self.process = Process(argv, folder / "alertmanager.log")
        await_that(lambda: is_open(self.port), LIMIT_S, "Alertmanager")

    def alerts(self):
        with urllib.request.urlopen(self.url, timeout=5) as answer:
            return json.load(answer)


class Recorder:
    """An HTTP server that records each request: method, path, headers and body."""

    def __init__(self, port=None):
        self.requests = requests = []

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
                requests.append((self.command, self.path, self.headers, body))
                self.send_response(200)
                self.end_headers()
                self.wfile.write(b"thanks\n")

            do_GET = do_POST

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", port or 0), Handler)
        self.port = self.server.server_port
        threading.Thread(target=self.server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True).start()

    def notifications(self, path):
        """The JSON bodies that were posted to `path`."""
        return [json.loads(body) for method, where, _, body in list(self.requests)
                if (method, where) == ("POST", path)]

    def close(self):
        self.server.shutdown()
        self.server.server_close()


def is_open(port):
    """Whether a server listens on this TCP port of loopback. Does not connect to it."""
    with open("/proc/net/tcp") as table:
        return f"0100007F:{port:04X} 00000000:0000 0A" in table.read()
