"""Servers that receive notifications, on loopback: rsyslog, aiosmtpd and Alertmanager, from
`tests/setup notify`, and an HTTP server that records requests."""

import email
import email.message
import email.policy
import http.server
import json
import platform
import re
import ssl
import threading
import urllib.request
from pathlib import Path

from framework import paths
from framework.certificates import Identity
from framework.ports import free_port
from framework.prerequisites import require_namespaces, require_programs, require_success
from framework.process import Process, await_that

TOOLS = paths.VENVS.parent / "tools/notify"
LIBRARIES = TOOLS / f"usr/lib/{platform.machine()}-linux-gnu"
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

    def __init__(self, folder, **settings):
        self.port = free_port()
        self.messages = folder / "messages"
        (folder / "rsyslog.conf").write_text(self.CONFIG.format(folder=folder, port=self.port, **settings))
        argv = [TOOLS / "usr/sbin/rsyslogd", "-n", "-i", "NONE", "-f", folder / "rsyslog.conf",
                "-M", LIBRARIES / "rsyslog"]
        require_programs(argv[0])
        self.process = Process(argv, folder / "rsyslog.log", env={"LD_LIBRARY_PATH": str(LIBRARIES)})
        await_that(lambda: is_open(self.port), LIMIT_S, "rsyslog")

    def lines(self):
        return self.messages.read_text(errors="replace").splitlines() if self.messages.exists() else []


class TlsRsyslog(Rsyslog):
    """Accepts only TLS and, with `verifies_clients`, only clients with a certificate of `ca`."""

    CONFIG = """
global(workDirectory="{folder}" DefaultNetstreamDriverCAFile="{ca}"
       DefaultNetstreamDriverCertFile="{identity.cert}" DefaultNetstreamDriverKeyFile="{identity.key}")
module(load="imtcp" StreamDriver.Name="ossl" StreamDriver.Mode="1" StreamDriver.AuthMode="{mode}")
input(type="imtcp" address="127.0.0.1" port="{port}")
template(name="parts" type="string" string="%syslogseverity-text%|%app-name%|%msgid%|%msg%\\n")
if $inputname == "imtcp" then action(type="omfile" file="{folder}/messages" template="parts")
"""

    def __init__(self, folder: Path, identity: Identity, ca: Path, verifies_clients: bool = False) -> None:
        super().__init__(folder, identity=identity, ca=ca, mode="x509/certvalid" if verifies_clients else "anon")


def python_with_aiosmtpd() -> list[str]:
    python = ["env", f"PYTHONPATH={paths.UNPACKED}/usr/lib/python3/dist-packages", "/usr/bin/python3"]
    require_success("aiosmtpd is not installed", *python, "-c", "import aiosmtpd")
    return python


class Smtp:
    """Keeps mails in a Maildir, by this handler of aiosmtpd."""

    def __init__(self, folder, handler="aiosmtpd.handlers.Mailbox"):
        self.port = free_port()
        self.folder = folder / "mails"
        argv = [*python_with_aiosmtpd(), "-m", "aiosmtpd", "-n", "-l", f"127.0.0.1:{self.port}",
                "-c", handler, self.folder]
        self.process = Process(argv, folder / "smtp.log", cwd=paths.ROOT / "tests/e2e/notify")
        await_that(lambda: is_open(self.port), LIMIT_S, "aiosmtpd")

    def mails(self):
        files = (self.folder / "new").glob("*")
        return [email.message_from_bytes(file.read_bytes(), policy=email.policy.default) for file in files]


class Submission(Smtp):
    """A provider's server, see `submission.py`. `commands()` returns what its clients have sent."""

    def __init__(self, folder: Path, tls: str, identity: Identity, login: str = "", mechanism: str = "PLAIN") -> None:
        self.port = free_port()
        self.folder = folder / "mails"
        argv = [*python_with_aiosmtpd(), Path(__file__).with_name("submission.py"), self.port, self.folder, tls, *identity,
                login, mechanism]
        self.process = Process(argv, folder / "smtp.log")
        await_that(lambda: is_open(self.port), LIMIT_S, self.process.log.read_text)

    def commands(self) -> list[str]:
        return re.findall(r">> b'(\w+)", self.process.log.read_text())


class Alertmanager:
    """`alerts()` returns the active alerts. With `identity` it serves https. With `webhook` it notifies that URL."""

    def __init__(self, folder, identity=None, webhook=None):
        require_namespaces()
        self.port = free_port()
        config = folder / "alertmanager.yml"
        route = {"receiver": "all", "group_by": ["alertname"], "group_wait": "0s", "group_interval": "1s"}
        receiver = {"name": "all", "webhook_configs": [{"url": webhook}] if webhook else []}
        config.write_text(json.dumps({"route": route, "receivers": [receiver]}))
        # It reads its templates from /usr/share only.
        argv = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /usr/share && exec "$@"', TOOLS / "usr/share",
                TOOLS / "usr/bin/prometheus-alertmanager", f"--config.file={config}", "--cluster.listen-address=",
                f"--storage.path={folder}/alertmanager", f"--web.listen-address=127.0.0.1:{self.port}"]
        if identity:
            web = {"tls_server_config": {"cert_file": str(identity.cert), "key_file": str(identity.key)}}
            (folder / "web.yml").write_text(json.dumps(web))
            argv.append(f"--web.config.file={folder}/web.yml")
        self.url = f"{'https' if identity else 'http'}://127.0.0.1:{self.port}/api/v2/alerts"
        self._argv, self._log = argv, folder / "alertmanager.log"
        self.start()

    def start(self) -> None:
        self.process = Process(self._argv, self._log)
        await_that(lambda: is_open(self.port), LIMIT_S, self._log.read_text)

    def alerts(self):
        unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
        with urllib.request.urlopen(self.url, timeout=5, context=unverified) as answer:
            return json.load(answer)


class Recorder:
    """An HTTP server that records each request: method, path, headers and body. With `tls` it serves https."""

    def __init__(self, port=None, tls=None, address="127.0.0.1"):
        self.requests = requests = []
        respond = self.respond

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
                requests.append((self.command, self.path, self.headers, body))
                code, text = respond(self.path, self.headers, body)
                self.send_response(code)
                self.end_headers()
                self.wfile.write(text.encode())

            do_GET = do_POST

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer((address, port or 0), Handler)
        self.port = self.server.server_port
        if tls:
            self.server.socket = tls.wrap_socket(self.server.socket, server_side=True)
        threading.Thread(target=self.server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True).start()

    def respond(self, path: str, headers: email.message.Message, body: str) -> tuple[int, str]:
        """Returns the status code and the body of the response."""
        return 200, "thanks\n"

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
