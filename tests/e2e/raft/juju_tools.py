"""Stand-ins for Juju's hook tools and for systemctl, selected by the name of the link that runs this file.

The model is the JSON file that MODEL names. A call that Juju would refuse fails."""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

SERVICE = Path("/var/lib/service")


def take(flag: str) -> bool:
    if flag in arguments:
        arguments.remove(flag)
        return True
    return False


def relation() -> dict:
    """Returns the relation that -r names; most hooks have no default relation."""
    at = arguments.index("-r")
    _, name = arguments.pop(at), arguments.pop(at)
    if model["relations"][name].get("unreadable"):
        sys.exit("ERROR permission denied")
    return model["relations"][name]


def relation_get() -> dict:
    found = relation()
    assert take("--app") and arguments[0] == "-", arguments
    if arguments[1] == found["application"]:
        return found["remote"]
    assert arguments[1] == "witness" and model["leader"], arguments
    return found["app"]


def relation_set() -> None:
    found, is_app = relation(), take("--app")
    assert model["leader"] or not is_app
    found["app" if is_app else "unit"].update(pair.split("=", 1) for pair in arguments)


def secret_get() -> dict:
    """Returns the revision that the unit read first, until it asks for --refresh."""
    refresh = take("--refresh")
    (name,) = arguments
    if name not in model["secrets"]:
        sys.exit(f"ERROR secret {name} not found")
    if refresh or name not in model["tracked"]:
        model["tracked"][name] = model["secrets"][name]
    return model["tracked"][name]


def is_running(pid: str) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


def systemctl() -> None:
    """Acts as image/systemd/pg-witness.service does: a reload only sends SIGHUP."""
    verb, unit = arguments
    assert unit == "pg-witness" and verb in ("stop", "reload-or-restart"), arguments
    if model.get("systemctl-fails"):
        sys.exit("Failed to connect to bus")
    file = SERVICE / "pid"
    if file.exists() and is_running(pid := file.read_text()):
        os.kill(int(pid), signal.SIGTERM if verb == "stop" else signal.SIGHUP)
        while verb == "stop" and is_running(pid):
            time.sleep(0.02)
    elif verb != "stop":
        with (SERVICE / "log").open("a") as log:
            service = subprocess.Popen(
                ["pg-witness", "run", "/etc/pg-witness/config"],
                user="pg-witness",
                cwd="/var/lib/pg-witness",
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        file.write_text(str(service.pid))


tool, arguments = Path(sys.argv[0]).name, sys.argv[1:]
model_file = Path(os.environ["MODEL"])
model = json.loads(model_file.read_text())
as_json = take("--format=json")
answer = {
    "is-leader": lambda: model["leader"],
    "juju-log": lambda: model["log"].append(" ".join(arguments)),
    "network-get": lambda: {"watcher --bind-address": model["address"]}[" ".join(arguments)],
    "relation-get": relation_get,
    "relation-ids": lambda: [name for name in model["relations"] if [name.partition(":")[0]] == arguments],
    "relation-list": lambda: relation()["application"] if take("--app") else ["postgresql/0"],
    "relation-set": relation_set,
    "secret-get": secret_get,
    "status-set": lambda: model.update(status=arguments),
    "systemctl": systemctl,
}[tool]()
model_file.write_text(json.dumps(model))
if answer is not None:
    print(json.dumps(answer) if as_json else answer)
