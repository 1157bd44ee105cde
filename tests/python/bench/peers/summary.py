"""Turns results into the benchmark's figures and into a Markdown table."""

from collections.abc import Callable, Iterator, Mapping

from bench.harness import Figure
from bench.peers.results import OURS, Entry, Result, Statistic, label

REFERENCE = "Alluxio"
MEMORY_TARGET = 0.25
LEGEND = """\
Cells are median times per call; an empty cell has no comparable operation. The speed-up is over the fastest equal peer,
which is one without a note. **Bold** marks a loss, ≈ a difference from GooseFS within the noise, and † a JVM that was
still compiling, which overstates its time."""


def figures(result: Result) -> Iterator[Figure]:
    for name, entry in result.entries.items():
        measured = f"not run: {entry.not_run}" if entry.not_run else "; ".join(_measurements(entry))
        yield Figure(f"{result.title}, {label(name)}", f"{measured} ({entry.caveat})" if entry.caveat else measured)
    if best := result.best_equal_peer():
        peer, speedup = best
        measured = f"{speedup:.2f}× the speed of {label(peer)}"
        yield Figure(f"{result.title}, best equal peer", measured, "≥ 1×, or within the noise", not result.is_lost())
    if result.cpu_target and (ratio := result.cpu_advantage(REFERENCE)):
        what, target = f"{result.title}, calls per server CPU-second", result.cpu_target
        yield Figure(what, f"{ratio:.1f}× {REFERENCE}", f"≥ {target:g}×", ratio >= target)


def totals(results: Mapping[str, Result]) -> Iterator[Figure]:
    compared = {name: result for name, result in results.items() if result.best_equal_peer()}
    lost = [name for name, result in compared.items() if result.is_lost()]
    yield Figure(f"Rows behind an equal peer, of {len(compared)}", ", ".join(lost) or "none", "none", not lost)
    cold = [name for name, result in results.items() if not all(entry.is_warm for entry in result.entries.values())]
    yield Figure("Rows with a JVM that was still compiling", ", ".join(cold) or "none", "none", not cold)
    yield from memory_figures(results)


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
    """Returns one line per row and one column per system, followed by a legend and the notes."""
    systems = list(dict.fromkeys(name for result in results.values() for name in result.entries))
    notes: dict[str, str] = {}

    def cell(name: str, result: Result) -> str:
        if not (entry := result.entries.get(name)):
            return ""
        note = f"not run: {entry.not_run}" if entry.not_run else entry.caveat
        mark = f"<sup>{notes.setdefault(note, chr(ord('a') + len(notes)))}</sup>" if note else ""
        if entry.not_run:
            return f"not run{mark}"
        return f"{'≈' if result.is_level(name) else ''}{duration(entry.seconds)}{'' if entry.is_warm else '†'}{mark}"

    lines = [["Work", *map(label, systems), "Speed-up"], ["---", *["--:"] * (len(systems) + 1)]]
    lines += [[row.title, *(cell(name, row) for name in systems), _speedup(row)] for row in results.values()]
    rows = "\n".join(f"| {' | '.join(line)} |" for line in lines)
    listed = "".join(f"- <sup>{mark}</sup> {note[0].upper()}{note[1:]}.\n" for note, mark in notes.items())
    return "\n\n".join([rows, LEGEND, listed])


def _speedup(result: Result) -> str:
    if not (best := result.best_equal_peer()):
        return ""
    peer, speedup = best
    return f"**{speedup:.2f}×**" if result.is_lost() else f"{'≈' if result.is_level(peer) else ''}{speedup:.2f}×"


def _measurements(entry: Entry) -> list[str]:
    return [
        _with_spread(entry.per_call("seconds"), duration),
        f"server CPU {_with_spread(entry.per_call('server_cpu_seconds'), duration)}",
        f"client CPU {_with_spread(entry.per_call('client_cpu_seconds'), duration)}",
        _with_spread(entry.peak_bytes, _mebibytes),
        f"store requests {_with_spread(entry.per_call('store_requests'), _count)}",
        *([] if entry.is_warm else [f"a JVM compiled for {entry.compiler_share:.0%} of the time"]),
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
