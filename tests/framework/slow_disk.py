"""A disk whose syncs take seconds, like a worn card. strace delays them."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from .prerequisites import require_tracing
from .process import Process, await_that


@contextmanager
def slow_syncs(process: Process, sync_s: float) -> Iterator[Callable[[], int]]:
    """Delays each sync of `process` by `sync_s`. Yields a function that counts the delayed syncs."""
    require_tracing(process.pid)
    log = process.log.with_name("strace")
    log.unlink(missing_ok=True)
    strace = Process(["strace", "-f", "-p", process.pid, "-e", "trace=fdatasync,syncfs",
                      "-e", f"inject=fdatasync,syncfs:delay_exit={round(sync_s * 1e6)}"], log)
    try:
        await_that(lambda: "attached" in log.read_text(), 10, log.read_text)
        yield lambda: log.read_text().count("DELAYED")
    finally:
        strace.terminate()
