"""The client and its result types."""

import base64
import io
import itertools
import os
import ssl
import uuid
import warnings
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Any, NamedTuple, Self
from urllib.parse import quote

from ._training import TrainingSet, read_training_set
from ._transport import RequestError, Transport
from ._values import batches, encode, plain

if TYPE_CHECKING:
    import pandas

# Seconds to wait for the response to a query or batch, and for the next bytes of an export.
_BATCH_TIMEOUT = 30
_EXPORT_TIMEOUT = 600


@dataclass(frozen=True)
class Decision:
    """A policy's response. Read custom response fields by name, as in `decision["risk"]`."""

    fields: dict[str, Any]
    is_fallback: bool = False
    """Whether the deadline expired, in which case the fields hold the policy's fallback values."""
    idempotency_key: str | None = None
    """The key with which you can request this decision again."""

    def __getitem__(self, name: str) -> Any:
        if name not in self.fields:
            raise KeyError(f"the response has no field {name!r}; its fields are {', '.join(self.fields)}")
        return self.fields[name]

    @property
    def action(self) -> str:
        return str(self["action"])

    @property
    def score(self) -> int:
        return int(self["score"])

    @property
    def reasons(self) -> list[str]:
        return list(self["reasons"])


class Label(NamedTuple):
    """The eventual result of an event. A `label` of None removes the event's label."""

    id: str | int | uuid.UUID
    label: str | int | bool | None
    known_at: datetime | str | None = None
    """The time at which the label became known. Defaults to now."""
    entity: str | int | uuid.UUID | None = None
    """The key of the policy's first entity, which is needed only if several entities share the ID."""


@dataclass
class LabelResult:
    """The number of labeled events, and the IDs that match no event or several."""

    labeled: int = 0
    unknown: list[str] = field(default_factory=list)
    ambiguous: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class ImportResult:
    """The row counts of an import."""

    imported: int
    adopted: int
    """Rows that were already in the table, but without a decision."""
    duplicates: int
    expired: int
    """Rows that were rejected because they are older than the table's TTL."""
    labeled: int
    rejected: pandas.DataFrame
    """The invalid rows, with the reason in the column `tollgate_error`."""


class Client:
    """A thread-safe connection pool for one server or cluster.

    A request that fails because of the network or an unavailable node is retried on the next URL. `timeout`
    limits each attempt, in seconds. Retries stop once every URL was tried and `retry_for` seconds have
    passed. `urls`, `api_key` and `tls` default to TOLLGATE_URL, TOLLGATE_API_KEY and TOLLGATE_CA_FILE.

    Methods raise `RequestError` if the server rejects a request, and `UnavailableError` if retries run out.
    """

    def __init__(
        self,
        urls: str | Sequence[str] | None = None,
        *,
        api_key: str | None = None,
        auth: tuple[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
        timeout: float = 2.0,
        retry_for: float = 15.0,
    ) -> None:
        if urls is None:
            urls = os.environ.get("TOLLGATE_URL", "http://127.0.0.1:8080")
        if tls is None and (ca_file := os.environ.get("TOLLGATE_CA_FILE")):
            tls = ssl.create_default_context(cafile=ca_file)
        headers = {}
        if auth:
            headers["Authorization"] = "Basic " + base64.b64encode(":".join(auth).encode()).decode()
        elif api_key := api_key or os.environ.get("TOLLGATE_API_KEY"):
            headers["Authorization"] = f"Bearer {api_key}"
        self._transport = Transport(
            [urls] if isinstance(urls, str) else urls, headers, tls, timeout, retry_for
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the idle connections."""
        self._transport.close()

    def decide(
        self,
        path: str,
        event: Mapping[str, Any],
        *,
        idempotency_key: str | None = None,
        deadline_ms: int | None = None,
        dry_run: bool = False,
    ) -> Decision:
        """Submits an event to a policy's HTTP path. The event counts once, however often it is retried.

        A dry run stores nothing, and adds the field `features` to the decision. If another cell owns the
        event's key, the request is sent there.
        """
        if not path.startswith("/"):
            raise ValueError(f"expected the `path` from the policy's [http] section, but got {path!r}")
        key = None if dry_run else idempotency_key or uuid.uuid4().hex
        headers = {"Idempotency-Key": key} if key else {}
        if deadline_ms is not None:
            headers["Deadline-Ms"] = str(deadline_ms)
        query = "?dry_run=true" if dry_run else ""
        response = self._transport.request_owner(path + query, encode(dict(event)), headers)
        _warn(response.headers.getlist("Tollgate-Warning"))
        return Decision(response.json(), response.status == 202, key)

    def decide_frame(self, path: str, events: pandas.DataFrame, *, dry_run: bool = False) -> pandas.DataFrame:
        """Submits each row in order, and returns the response fields with the index of `events`.

        If a row fails, the earlier rows remain committed. If events have IDs, you can resend them all.
        """
        import pandas

        responses = []
        for index, event in zip(events.index, events.to_dict("records")):
            try:
                responses.append(self.decide(path, event, dry_run=dry_run).fields)
            except RequestError as error:
                error.message += f" in row {index!r}"
                raise
        return pandas.json_normalize(responses).set_axis(events.index)

    def explain(self, id: str | int | uuid.UUID) -> dict[str, Any]:
        """Returns the rules, features and model contributions for a decision ID or event ID."""
        # Escape every byte, because the ID `summary` would otherwise select another endpoint.
        escaped = "".join(f"%{byte:02X}" for byte in str(id).encode())
        return dict(self._transport.request(f"/api/v1/decisions/{escaped}").json())

    def label(
        self, policy: str, labels: Iterable[Label] | pandas.DataFrame, *, delay: str | None = None
    ) -> LabelResult:
        """Labels events of a policy, which is named `PACK.POLICY`.

        A DataFrame needs the fields of `Label` as its columns, in that order. With a `delay` such as "7d",
        labels without a time become known that long after their events.
        """
        rows = labels.itertuples(index=False, name=None) if hasattr(labels, "itertuples") else labels
        result = LabelResult()
        for batch in batches([_text(value) for value in Label(*row)] for row in rows):
            response = self._post_batch(policy, "labels", {"labels": batch, "delay": delay})
            result.labeled += response["labelled"]
            result.unknown += response["unknown"]
            result.ambiguous += response["ambiguous"]
        if skipped := result.unknown + result.ambiguous:
            _warn([f"{len(skipped)} IDs are unknown or ambiguous and were not labeled, such as {skipped[0]}"])
        return result

    def import_events(
        self,
        policy: str,
        events: pandas.DataFrame,
        *,
        label_column: str | None = None,
        label_time: str | None = None,
        label_delay: str | None = None,
        time_format: str | None = None,
        time_unit: str | None = None,
        number_format: str | None = None,
        nulls: Sequence[str] | None = None,
        columns: Mapping[str, str] | None = None,
    ) -> ImportResult:
        """Imports past events like `tollgate rules import`. After a failure, you can repeat the call.

        The options override the keys of the policy's `[import]` section.
        """
        options = {
            "label_column": label_column,
            "label_time": label_time,
            "label_delay": label_delay,
            "time_format": time_format,
            "time_unit": time_unit,
            "number_format": number_format,
            "nulls": nulls,
            "map": columns or {},
        }
        counts = dict.fromkeys(["imported", "adopted", "duplicates", "expired", "labeled"], 0)
        request = {"columns": [str(name) for name in events.columns], "rows": [], **options}
        event_columns = self._post_batch(policy, "import", request)["event_columns"]
        # Identical events without IDs are distinguished by the number of copies before them.
        copies: defaultdict[int, Iterator[int]] = defaultdict(itertools.count)
        errors, offset = {}, 0
        for batch in batches(events.itertuples(index=False, name=None)):
            occurrences = [next(copies[hash(repr([row[i] for i in event_columns]))]) for row in batch]
            body = {**request, "rows": batch, "first_row": offset + 1, "occurrences": occurrences}
            response = self._post_batch(policy, "import", body)
            counts = {name: count + response[name] for name, count in counts.items()}
            errors.update({offset + row["row"]: row["error"] for row in response["rejected"]})
            offset += len(batch)
        if errors:
            _warn([f"{len(errors)} rows were rejected; the first error is: {errors[min(errors)]}"])
        rejected = events.iloc[list(errors)].assign(tollgate_error=list(errors.values()))
        return ImportResult(**counts, rejected=rejected)

    def training_set(
        self, policy: str, *, since: datetime | str | None = None, until: datetime | str | None = None
    ) -> TrainingSet:
        """Exports the deployed policy's features for the stored events. `until` is exclusive."""
        pack, name = _split(policy)
        body = encode({"policy": name, "since": since, "until": until})
        response = self._transport.request(f"/api/v1/packs/{pack}/export", body, None, _EXPORT_TIMEOUT)
        return read_training_set(io.BytesIO(response.data))

    def query(self, sql: str, parameters: Sequence[Any] = ()) -> pandas.DataFrame:
        """Runs a read-only SQL query. `parameters` holds the values for `?` placeholders."""
        import pyarrow.ipc

        body = encode({"sql": sql, "parameters": parameters, "read_only": True})
        response = self._transport.request("/api/v1/sql?format=arrow", body, None, _BATCH_TIMEOUT)
        if cell := response.headers.get("Tollgate-Cell"):
            _warn([f"the result covers only cell {cell}"])
        return pyarrow.ipc.open_stream(response.data).read_pandas(integer_object_nulls=True)

    def _post_batch(self, policy: str, endpoint: str, body: Mapping[str, Any]) -> Any:
        pack, name = _split(policy)
        path = f"/api/v1/packs/{pack}/policies/{quote(name, safe='')}/{endpoint}"
        response = self._transport.request(path, encode(body), None, _BATCH_TIMEOUT).json()
        _warn(response.get("warnings", []), stacklevel=4)
        return response


def _split(policy: str) -> tuple[str, str]:
    """Returns the URL-escaped pack name and the policy name."""
    pack, _, name = policy.partition(".")
    if not pack or not name:
        raise ValueError(f"expected PACK.POLICY, such as shop.payments, but got {policy!r}")
    return quote(pack, safe=""), name


def _text(value: Any) -> str | None:
    value = plain(value)
    return value if value is None or isinstance(value, str) else encode(value).decode()


def _warn(messages: Iterable[str], stacklevel: int = 3) -> None:
    for message in messages:
        warnings.warn(message, stacklevel=stacklevel)
