"""Stand-ins for hosted services. Each rejects the requests that its documentation excludes."""

import json
import ssl
from datetime import datetime
from email.message import Message
from typing import ClassVar

from e2e.notify.servers import Recorder

ROUTING_KEY = "0123456789abcdef0123456789abcdef"


class Chat(Recorder):
    """An incoming webhook. Slack requires `text`, and Google Chat rejects unknown fields."""

    def respond(self, path: str, headers: Message, body: str) -> tuple[int, str]:
        message = json.loads(body)
        is_valid = (
            headers.get_content_type() == "application/json"
            and set(message) == {"text"}
            and isinstance(message["text"], str)
            and message["text"]
        )
        return (200, "ok") if is_valid else (400, "invalid_payload")


class Healthchecks(Recorder):
    """Knows the check `/known`, and responds with status 200 to any other too."""

    def respond(self, path: str, headers: Message, body: str) -> tuple[int, str]:
        return 200, "OK" if path == "/known" else "OK (not found)"


class PagerDuty(Recorder):
    """The Events API v2. `open` has the payload of each unresolved alert by its `dedup_key`."""

    EVENT: ClassVar[dict[str, type]] = {
        "routing_key": str,
        "event_action": str,
        "dedup_key": str,
        "payload": dict,
        "client": str,
        "client_url": str,
        "links": list,
        "images": list,
    }
    PAYLOAD: ClassVar[dict[str, type]] = {
        "summary": str,
        "severity": str,
        "source": str,
        "timestamp": str,
        "component": str,
        "group": str,
        "class": str,
        "custom_details": dict,
    }

    def __init__(self, tls: ssl.SSLContext | None, address: str = "127.0.0.1") -> None:
        self.open: dict[str, dict] = {}
        super().__init__(tls=tls, address=address)

    def respond(self, path: str, headers: Message, body: str) -> tuple[int, str]:
        try:
            assert path == "/v2/enqueue" and headers.get_content_type() == "application/json"
            self._apply(json.loads(body))
        except (AssertionError, KeyError, ValueError):
            return 400, json.dumps({"status": "invalid event", "message": "Event object is invalid", "errors": [body]})
        return 202, json.dumps({"status": "success", "message": "Event processed"})

    def _apply(self, event: dict) -> None:
        assert all(isinstance(value, self.EVENT[name]) for name, value in event.items())
        assert event["routing_key"] == ROUTING_KEY and len(event["dedup_key"]) <= 255
        if event["event_action"] == "resolve":
            self.open.pop(event["dedup_key"], None)
            return
        payload = event["payload"]
        assert event["event_action"] == "trigger"
        assert all(isinstance(value, self.PAYLOAD[name]) for name, value in payload.items())
        assert 0 < len(payload["summary"]) <= 1024 and payload["source"]
        assert payload["severity"] in ("critical", "error", "warning", "info")
        assert "timestamp" not in payload or datetime.fromisoformat(payload["timestamp"]).tzinfo
        self.open[event["dedup_key"]] = payload
