"""HTTP requests with retries and failover. Every request sent through this module is idempotent."""

import copy
import itertools
import random
import ssl
import time
from collections.abc import Mapping, Sequence

import urllib3

_RETRYABLE_STATUSES = {408, 502, 503, 504}
# After a split, a cell with an outdated map names a cell that refers the client again.
_REFERRALS_MAX = 3


class TollgateError(Exception):
    """The base class of this package's errors."""


class RequestError(TollgateError):
    """An error response. `code` is listed in the HTTP API reference, and `parameter` names a bad field."""

    def __init__(self, status: int, code: str, message: str, parameter: str | None = None) -> None:
        super().__init__(status, code, message, parameter)
        self.status, self.code, self.message, self.parameter = status, code, message, parameter

    def __str__(self) -> str:
        field = f"{self.parameter}: " if self.parameter else ""
        return f"{field}{self.message} ({self.status} {self.code})"


class WrongCellError(RequestError):
    """The key belongs to another cell. `cell` is its name, and `urls` lists its nodes."""

    def __init__(self, message: str, cell: str, urls: Sequence[str]) -> None:
        super().__init__(421, "wrong_cell", message)
        self.args = (message, cell, urls)
        self.cell, self.urls = cell, tuple(urls)


class UnavailableError(TollgateError):
    """No node answered in time. The request may have committed.

    To retry a decision safely, pass `idempotency_key` to `Client.decide`.
    """

    def __init__(self, message: str, idempotency_key: str | None = None) -> None:
        super().__init__(message)
        self.idempotency_key = idempotency_key


def _error(response: urllib3.BaseHTTPResponse) -> RequestError:
    try:
        error = response.json()["error"]
        if error["code"] == "wrong_cell":
            return WrongCellError(error["message"], error["cell"]["name"], error["cell"]["urls"])
        return RequestError(response.status, error["code"], error["message"], error.get("parameter"))
    except (ValueError, KeyError, TypeError):
        # A proxy can answer with anything.
        return RequestError(response.status, "unknown", response.data[:200].decode(errors="replace"))


def _is_encrypted(urls: Sequence[str]) -> bool:
    return all(url.startswith("https://") for url in urls)


class Transport:
    """A connection pool that stays with one node until that node fails."""

    def __init__(
        self,
        urls: Sequence[str],
        headers: Mapping[str, str],
        tls: ssl.SSLContext | None,
        timeout: float,
        retry_for: float,
    ) -> None:
        if not urls or not all(url.startswith(("http://", "https://")) for url in urls):
            raise ValueError(f"expected URLs such as http://127.0.0.1:8080, but got {urls!r}")
        self._urls = [url.rstrip("/") for url in urls]
        self._headers = {"Content-Type": "application/json", "Accept": "application/json", **headers}
        self._pool = urllib3.PoolManager(num_pools=256, maxsize=32, retries=False, ssl_context=tls)
        self._timeout, self._retry_for = timeout, retry_for
        self._preferred = 0
        self._cells: dict[tuple[str, ...], Transport] = {}

    def close(self) -> None:
        self._pool.clear()

    def request_owner(self, path: str, body: bytes, headers: Mapping[str, str]) -> urllib3.BaseHTTPResponse:
        """Sends a request about one key, and follows referrals to the cell that owns it."""
        transport = self
        for _ in range(_REFERRALS_MAX):
            try:
                return transport.request(path, body, headers)
            except WrongCellError as error:
                # Credentials that were sent encrypted must not be sent again in plaintext.
                if _is_encrypted(transport._urls) and not _is_encrypted(error.urls):
                    raise
                transport = self._cell(error.urls)
        return transport.request(path, body, headers)

    def _cell(self, urls: tuple[str, ...]) -> Transport:
        """Returns the transport for another cell, which shares the connection pool."""
        if urls not in self._cells:
            other = copy.copy(self)
            other._urls, other._preferred = list(urls), 0
            self._cells[urls] = other
        return self._cells[urls]

    def request(
        self,
        path: str,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        min_read_timeout: float = 0,
    ) -> urllib3.BaseHTTPResponse:
        """Sends a POST request, or a GET request if there is no body, and returns a successful response."""
        method, headers = "GET" if body is None else "POST", {**self._headers, **(headers or {})}
        timeout = urllib3.Timeout(connect=self._timeout, read=max(self._timeout, min_read_timeout))
        deadline, first = time.monotonic() + self._retry_for, self._preferred
        failures: dict[str, Exception] = {}
        for attempt in itertools.count():
            node = (first + attempt) % len(self._urls)
            url = self._urls[node]
            try:
                response = self._pool.request(method, url + path, body=body, headers=headers, timeout=timeout)
            except urllib3.exceptions.HTTPError as error:
                failures[url] = error
            else:
                if response.status < 300:
                    self._preferred = node
                    return response
                if response.status not in _RETRYABLE_STATUSES:
                    raise _error(response)
                failures[url] = _error(response)
            rounds, position = divmod(attempt + 1, len(self._urls))
            remaining = deadline - time.monotonic()
            if rounds > 0 and remaining <= 0:
                break
            if position == 0:
                time.sleep(min(remaining, random.uniform(0.5, 1) * 0.03 * 2 ** min(rounds, 5)))
        details = "; ".join(f"{url}: {error}" for url, error in failures.items())
        raise UnavailableError(f"no node completed the request: {details}", headers.get("Idempotency-Key"))
