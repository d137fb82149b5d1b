"""Pipes Arrow batches through `tollgate rules task`, on the driver or on an executor."""

import contextlib
import itertools
import json
import os
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO, Any

import pyarrow

# The executable refuses requests with another version than its own.
VERSION = "0.1.0"

BLOCKS = pyarrow.schema([("bucket", pyarrow.int32()), ("block", pyarrow.binary())])


class TaskError(RuntimeError):
    """The `tollgate` executable is missing, or has reported an error."""


def find_executable() -> str:
    """Returns the executable that `TOLLGATE` names, or else the one in this package or on the `PATH`."""
    named = os.environ.get("TOLLGATE")
    candidates = [named] if named else [str(Path(__file__).parents[1] / "bin" / "tollgate"), "tollgate"]
    for candidate in candidates:
        if found := shutil.which(candidate):
            return found

    raise TaskError(
        f"cannot find the tollgate executable on {os.uname().nodename} (tried {', '.join(candidates)}); "
        "put it on the PATH, or set TOLLGATE on the driver and spark.executorEnv.TOLLGATE for the executors"
    )


def _feed(stdin: IO[bytes], request: dict[str, Any], batches: Iterable[Any], errors: list[Exception]) -> None:
    try:
        # A process that stops reading reports the reason itself.
        with contextlib.suppress(BrokenPipeError), stdin:
            stdin.write(json.dumps(request | {"version": VERSION}).encode() + b"\n")
            batches = iter(batches)
            first = next(batches, pyarrow.RecordBatch.from_pylist([], BLOCKS))

            with pyarrow.ipc.new_stream(stdin, first.schema) as writer:
                for batch in itertools.chain([first], batches):
                    writer.write_batch(batch)
    except Exception as error:  # noqa: BLE001
        errors.append(error)


def pipe(pack: Path, request: dict[str, Any], batches: Iterable[Any]) -> Iterator[Any]:
    """Yields the output of a task. Raises an error unless it has processed all of its input."""
    command = [find_executable(), "rules", "task", str(pack)]
    errors: list[Exception] = []
    environment = dict(os.environ)
    if directories := os.environ.get("SPARK_LOCAL_DIRS"):
        environment["TMPDIR"] = directories.split(",")[0]

    with tempfile.TemporaryFile() as log:
        pipes = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipes, stdout=pipes, stderr=log, env=environment) as process:
            feeder = threading.Thread(target=_feed, args=(process.stdin, request, batches, errors))
            feeder.start()
            try:
                yield from pyarrow.ipc.open_stream(process.stdout)
                process.wait()
            except (pyarrow.ArrowInvalid, OSError) as error:
                errors.append(error)
                # The output ends shortly before a failed process writes its message.
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(10)
            finally:
                process.kill()
                feeder.join()

        log.seek(0)
        message = log.read().decode(errors="replace").strip().removeprefix("error: ")

    if process.returncode != 0:
        usage = f"; install version {VERSION} of {command[0]}" if "unrecognized subcommand" in message else ""
        reason = (message.splitlines()[0] + usage if usage else message) or f"exit code {process.returncode}"
        raise TaskError(reason) from next(iter(errors), None)
    if errors:
        raise errors[0]


def run_on_driver(pack: Path, request: dict[str, Any], blocks: Iterable[bytes] = ()) -> Any:
    """Returns the result of a task whose output is JSON."""
    batch = pyarrow.RecordBatch.from_pylist([{"bucket": 0, "block": block} for block in blocks], BLOCKS)
    (output,) = pipe(pack, request, [batch])
    return json.loads(output["block"][0].as_py())


def run_on_executor(
    name: str, files: dict[str, bytes], request: dict[str, Any], batches: Iterable[Any]
) -> Iterator[Any]:
    """Yields the output of a task for a pack that is given by its name and files."""
    batches = iter(batches)
    first = next(batches, None)
    if first is None:
        return

    with tempfile.TemporaryDirectory() as directory:
        pack = Path(directory, name)
        pack.mkdir()
        for file, content in files.items():
            (pack / file).write_bytes(content)

        yield from pipe(pack, request, itertools.chain([first], batches))
