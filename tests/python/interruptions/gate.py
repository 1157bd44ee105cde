"""Records the store requests below one prefix, and stops them at a chosen point."""

import collections
import dataclasses
import threading
from collections.abc import Callable
from email.message import Message

from stores.proxy import Proxy, Request

Response = tuple[int, list[tuple[str, str]], bytes]


@dataclasses.dataclass(frozen=True, order=True)
class Step:
    """Identifies a request among those of one operation, in whatever order its parallel requests arrive."""

    operation: str
    # Relative to the gate's prefix. For a listing, this is its prefix.
    keys: tuple[str, ...]
    # The number of equal requests before this one.
    repetition: int

    @property
    def is_read(self) -> bool:
        return self.operation.startswith(("Head", "Get", "List"))

    def __str__(self) -> str:
        return f"{self.operation}({' '.join(self.keys)})" + "'" * self.repetition


@dataclasses.dataclass(frozen=True)
class Point:
    step: Step
    # Whether the store has executed the request, so that only its response is outstanding.
    is_executed: bool

    def __str__(self) -> str:
        return f"{'after' if self.is_executed else 'before'} {self.step}"


@dataclasses.dataclass(frozen=True)
class Executed:
    """A request that the store has executed."""

    step: Step
    status: int
    # The number of crashes before the request was sent.
    crashes: int


class Gate:
    """Passes one request at a time, so that `log` has the store's order. Nothing passes while it stands at `point`."""

    def __init__(self, proxy: "GatedProxy", prefix: str, point: Point | None) -> None:
        self.log: list[Executed] = []
        self.has_stopped = False
        self._proxy = proxy
        self._prefix = prefix
        self._point = point
        self._lock = threading.Lock()
        self._counts: collections.Counter[Step] = collections.Counter()
        self._opened = threading.Event()
        self._cuts_connection = False

    def open(self, cuts_connection: bool = False) -> None:
        """Lets the requests continue, and stops no later one."""
        self._cuts_connection = cuts_connection
        self._opened.set()

    def relay(self, request: Request, execute: Callable[[], Response]) -> Response:
        crashes = self._proxy.crashes
        first = Step(request.operation, tuple(sorted(key.removeprefix(self._prefix) for key in request.keys)), 0)
        with self._lock:
            step = dataclasses.replace(first, repetition=self._counts[first])
            self._counts[first] += 1
            self._stop_at(Point(step, is_executed=False))
            if crashes != self._proxy.crashes:
                raise ConnectionAbortedError("a host discards the requests of a dead server")
            response = execute()
            self.log.append(Executed(step, response[0], crashes))
            self._stop_at(Point(step, is_executed=True))
            return response

    def _stop_at(self, point: Point) -> None:
        if point == self._point and not self._opened.is_set():
            self.has_stopped = True
            self._opened.wait()
            if self._cuts_connection:
                raise ConnectionAbortedError("the test cuts the connection")


class GatedProxy(Proxy):
    """Sends each request through the gate of its top directory, if that has one."""

    def __init__(self, upstream_port: int) -> None:
        super().__init__(upstream_port)
        self.crashes = 0
        self._gates: dict[str, Gate] = {}

    def add_gate(self, directory: str, point: Point | None) -> Gate:
        self._gates[directory] = Gate(self, f"{directory}/", point)
        return self._gates[directory]

    def exchange(self, method: str, target: str, headers: Message, body: bytes) -> Response:
        def execute() -> Response:
            response: Response = Proxy.exchange(self, method, target, headers, body)
            return response

        request = Request(method, target, headers, body)
        gate = self._gates.get(request.keys[0].partition("/")[0])
        return gate.relay(request, execute) if gate else execute()

    def __exit__(self, *_: object) -> None:
        for gate in self._gates.values():
            gate.open(cuts_connection=True)
        super().__exit__()
