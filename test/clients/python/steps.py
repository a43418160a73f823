"""Steps, reported in the format that the Go test reads."""
import os
import traceback
from collections.abc import Iterable

PATIENCE = 300  # seconds for whatever should happen at once, also on a very busy machine


def values(n):
    """Returns n values, always the same ones: of different lengths, one of them empty, not all text."""
    return [b"" if i == 7 else b"value-%d-" % i + bytes([i % 256]) * (i * 13 % 400) for i in range(n)]


def compacted() -> list[str]:
    """Returns the records of the topic PREFIX-compacted, as KEY:SIZE. The size of a tombstone is -1."""
    return os.environ["COMPACTED"].split()


def check_compacted(records: Iterable[tuple[bytes, bytes | None]]) -> None:
    """Fails unless these are the keys and values of that topic."""
    got = [f"{key.decode()}:{-1 if value is None else len(value)}" for key, value in records]
    assert got == compacted(), got


class Steps:
    def __init__(self):
        self.failed = 0

    def step(self, name):
        def run(f):
            try:
                f()
                print(f"ok {name}", flush=True)
            except BaseException as e:  # some clients raise exceptions outside of Exception
                self.failed += 1
                where = traceback.extract_tb(e.__traceback__)[-1]
                print(f"not ok {name}: {type(e).__name__}: {e} ({where.filename.rsplit('/', 1)[-1]}:{where.lineno})".replace("\n", " "), flush=True)
            return f

        return run

    def done(self):
        return 1 if self.failed else 0
