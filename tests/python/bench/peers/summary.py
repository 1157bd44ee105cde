"""Turns results into the benchmark's figures and into a Markdown table."""

from collections.abc import Callable, Iterator, Mapping

from bench.harness import Figure
from bench.peers.results import OURS, Entry, Result, Statistic

REFERENCE = "Alluxio"
MEMORY_TARGET = 0.25


def figures(result: Result) -> Iterator[Figure]:
    for name, entry in result.entries.items():
        measured = f"not run: {entry.not_run}" if entry.not_run else "; ".join(_measurements(entry))
        yield Figure(f"{result.title}, {name}", f"{measured} ({entry.caveat})" if entry.caveat else measured)
    if best := result.best_equal_peer():
        peer, speedup = best
        yield Figure(f"{result.title}, best equal peer", f"{speedup:.2f}× the speed of {peer}", "≥ 1×", speedup >= 1)
    if result.cpu_target and (ratio := result.cpu_advantage(REFERENCE)):
        what, target = f"{result.title}, calls per server CPU-second", result.cpu_target
        yield Figure(what, f"{ratio:.1f}× {REFERENCE}", f"≥ {target:g}×", ratio >= target)


def memory_figures(results: Mapping[str, Result]) -> Iterator[Figure]:
    if shares := _memory_shares(results):
        title, share = max(shares.items(), key=lambda row: row[1])
        measured = f"at most {share:.1%} of {REFERENCE}'s ({title})"
        yield Figure("Peak server memory", measured, f"≤ {MEMORY_TARGET:.0%}", share <= MEMORY_TARGET)


def _memory_shares(results: Mapping[str, Result]) -> dict[str, float]:
    return {
        result.title: result.entries[OURS].peak_bytes.median / result.entries[REFERENCE].peak_bytes.median
        for result in results.values()
        if REFERENCE in result.speedups()
    }


def table(results: Mapping[str, Result]) -> str:
    """Returns one line per row and one column per system, followed by a legend and the numbered notes."""
    systems = list(dict.fromkeys(name for result in results.values() for name in result.entries))
    notes: dict[str, int] = {}

    def cell(name: str, entry: Entry | None) -> str:
        if entry is None:
            return ""
        text = f"was not run: {entry.not_run}" if entry.not_run else entry.caveat
        mark = f" <sup>{notes.setdefault(f'{name} {text}', len(notes) + 1)}</sup>" if text else ""
        if entry.not_run:
            return f"not run{mark}"
        server, client, requests = (
            entry.per_call(field).median for field in ("server_cpu_seconds", "client_cpu_seconds", "store_requests")
        )
        time = f"**{_with_spread(entry.per_call('seconds'), duration)}**{mark}"
        cpu = f"CPU {duration(server)} + {duration(client)}"
        return f"{time}<br>{cpu}<br>{_mebibytes(entry.peak_bytes.median)}, {_count(requests)} req."

    header = ["Work", *systems, "Speed against the best equal peer"]
    lines = [header, ["---"] * len(header)]
    for result in results.values():
        lines.append([result.title, *(cell(name, result.entries.get(name)) for name in systems), _verdict(result)])
    legend = (
        "Each cell has medians per call: wall time (± half the range), server + client CPU, the servers' peak memory,\n"
        "and store requests. An empty cell means that the system has no comparable operation.\n"
        "A peer is equal unless a note says that its durability, consistency or checksum guarantee is weaker."
    )
    rows = "\n".join(f"| {' | '.join(line)} |" for line in lines)
    return "\n\n".join([rows, legend, "".join(f"{number}. {note}.\n" for note, number in notes.items())])


def _verdict(result: Result) -> str:
    best = result.best_equal_peer()
    verdict = f"{best[1]:.2f}× {best[0]}{'' if best[1] >= 1 else ': **slower**'}" if best else "no equal peer"
    if result.cpu_target and (ratio := result.cpu_advantage(REFERENCE)):
        verdict += f"<br>{ratio:.1f}× {REFERENCE} per server CPU-second"
    return verdict


def _measurements(entry: Entry) -> list[str]:
    return [
        _with_spread(entry.per_call("seconds"), duration),
        f"server CPU {_with_spread(entry.per_call('server_cpu_seconds'), duration)}",
        f"client CPU {_with_spread(entry.per_call('client_cpu_seconds'), duration)}",
        _with_spread(entry.peak_bytes, _mebibytes),
        f"store requests {_with_spread(entry.per_call('store_requests'), _count)}",
    ]


def _with_spread(statistic: Statistic, show: Callable[[float], str]) -> str:
    return show(statistic.median) + (f" ±{statistic.spread:.0%}" if statistic.spread else "")


def duration(seconds: float) -> str:
    for unit, size in (("s", 1), ("ms", 1e-3), ("µs", 1e-6)):
        if seconds >= size:
            return f"{_count(seconds / size)} {unit}"
    return f"{seconds * 1e9:.0f} ns" if seconds else "0"


def _count(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{round(value, 3):.3g}"


def _mebibytes(size: float) -> str:
    return f"{size / (1 << 20):,.0f} MiB"
